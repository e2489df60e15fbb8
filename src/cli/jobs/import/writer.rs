//! Stores the batches of an import.
//!
//! Invariant: a job is inserted only if each of its prerequisites is in the store or earlier in the
//! same insert. The store would otherwise cancel the job, and a corrected input could not replace
//! it. A job with a missing prerequisite is held back in the [`ImportBacklog`], and is rejected if
//! the prerequisite is still missing when the input ends.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use actix_rt::time::{sleep, timeout};
use indicatif::ProgressBar;
use meshwork_actors::store::messages::{StoreHandle, StoreRequest};
use meshwork_protocol::job::Prerequisite;
use meshwork_protocol::store::jobs::prerequisites::PREREQUISITES_PAGE_MAX;
use meshwork_protocol::store::{
    Insert, Inserted, JobIdentity, Lookup, ReadIdentities, StoreError, StoreResult,
};
use meshwork_protocol::time::backoff::backoff;
use tokio::sync::mpsc::Receiver;

use super::backlog::ImportBacklog;
use super::batch::{INVALID_MAX, ImportBatch, ImportEntry};
use super::record::RecordLocation;
use super::report::{ImportReport, ImportStopped};
use crate::JobId;
use crate::cli::jobs::spec::JobFactory;
use crate::cli::output;
use crate::cli::signals::ShutdownSignals;

/// The backoff after the first failure of an unavailable store. It doubles with each further failure.
const BACKOFF: Duration = Duration::from_millis(50);
const BACKOFF_MAX: Duration = Duration::from_secs(1);
/// How long an interrupted import waits for the response to its last request.
const RESPONSE_LIMIT: Duration = Duration::from_secs(2);
/// The message prefix of the only [`StoreError::Unusable`] that is caused by a job and not by the
/// database.
const REJECTED_VALUE: &str = "PostgreSQL rejected a value";

pub(super) struct ImportWriter<'a> {
    pub(super) store: &'a StoreHandle,
    pub(super) maker: Arc<JobFactory>,
    pub(super) bar: ProgressBar,
    pub(super) signals: ShutdownSignals,
    /// An operating-system signal that arrived during a store request. It stops the import before
    /// the next request.
    pub(super) signal: Option<i32>,
    pub(super) backlog: ImportBacklog,
    /// The records that have left the backlog but are not stored yet, by position.
    pub(super) released: BTreeMap<u64, RecordLocation>,
    pub(super) report: ImportReport,
}

impl ImportWriter<'_> {
    /// Stores batches until the input ends.
    pub(super) async fn run(
        &mut self,
        mut batches: Receiver<io::Result<ImportBatch>>,
    ) -> Result<(), ImportStopped> {
        loop {
            let batch = tokio::select! {
                biased;
                signal = self.signals.next() => return Err(ImportStopped::Interrupted { signal }),
                batch = batches.recv() => batch,
            };
            let Some(batch) = batch else { return self.reject_held() };
            self.write(batch.map_err(ImportStopped::Unreadable)?).await?;
            if let Some(signal) = self.signal {
                return Err(ImportStopped::Interrupted { signal });
            }
            if self.report.skipped > INVALID_MAX {
                let what = if self.report.counts_items { "items" } else { "lines" };
                return Err(ImportStopped::Failed(format!(
                    "more than {INVALID_MAX} {what} are invalid"
                )));
            }
        }
    }

    /// Stores a batch, and then the held jobs that were waiting for it.
    async fn write(&mut self, batch: ImportBatch) -> Result<(), ImportStopped> {
        (self.report.begun, self.report.counts_items) = (batch.end, batch.counts_items);
        let mut entries = batch.entries;
        while !entries.is_empty() {
            self.insert(entries).await?;
            self.bar.set_message(format!("{} jobs", self.report.stored));
            entries = self.release()?;
        }
        for (location, error) in batch.invalid {
            self.skip(location, &error);
        }
        self.report.done = batch.end;
        Ok(())
    }

    /// Inserts the jobs whose prerequisites exist, and holds the others.
    async fn insert(&mut self, entries: Vec<ImportEntry>) -> Result<(), ImportStopped> {
        let mut parts = vec![entries];
        while let Some(part) = parts.pop() {
            let mut ready = self.hold_unready(part).await?;
            if ready.is_empty() {
                continue;
            }
            let jobs = ready.iter().map(|entry| entry.job.clone()).collect();
            match self.call(Insert { owner: self.maker.owner(), jobs }).await? {
                Ok(outcomes) => self.count(&ready, &outcomes).await?,
                // The error does not name the job, so the batch is halved until that job is alone.
                Err(StoreError::Unusable(error)) if error.starts_with(REJECTED_VALUE) => {
                    if let [entry] = &ready[..] {
                        self.skip(entry.location, &error);
                    } else {
                        parts.push(ready.split_off(ready.len() / 2));
                        parts.push(ready);
                    }
                }
                Err(error) => return Err(ImportStopped::Failed(error.to_string())),
            }
        }
        Ok(())
    }

    /// Holds back the jobs that have a missing prerequisite, and returns the others.
    async fn hold_unready(
        &mut self,
        mut entries: Vec<ImportEntry>,
    ) -> Result<Vec<ImportEntry>, ImportStopped> {
        let mut wanted = HashSet::new();
        for ImportEntry { job, .. } in &mut entries {
            if job.spec.terms.prerequisites().is_empty() {
                continue;
            }
            let after = job.spec.terms.prerequisites().iter();
            let after =
                after.map(|it| Ok(Prerequisite { job: self.backlog.resolve(it.job)?, ..*it }));
            let after: Vec<_> = after.collect::<rusqlite::Result<_>>()?;
            wanted.extend(after.iter().map(|it| it.job).chain([job.spec.id]));
            Arc::make_mut(&mut job.spec).terms.after = Some(after.into());
        }
        if wanted.is_empty() {
            return Ok(entries);
        }
        let mut known = self.stored_of(&Vec::from_iter(wanted)).await?;
        let mut ready = Vec::with_capacity(entries.len());
        for entry in entries {
            let spec = &entry.job.spec;
            let after = spec.terms.prerequisites().iter().map(|it| it.job);
            let missing: Vec<_> = after.filter(|id| !known.contains(id)).collect();
            // A job that is stored already is a duplicate, even if its prerequisites have been pruned.
            if missing.is_empty() || known.contains(&spec.id) {
                known.insert(spec.id);
                ready.push(entry);
            } else {
                self.backlog.hold(entry.location, &entry.json, &missing)?;
                self.released.remove(&entry.location.position());
            }
        }
        Ok(ready)
    }

    /// Returns those of `ids` that are in the store.
    async fn stored_of(&mut self, ids: &[JobId]) -> Result<HashSet<JobId>, ImportStopped> {
        let mut stored = HashSet::new();
        // Look the jobs up in chunks, because the response includes their results.
        for jobs in ids.chunks(PREREQUISITES_PAGE_MAX) {
            let rows = self.call(Lookup { jobs: jobs.to_vec() }).await?;
            let rows = rows.map_err(|error| ImportStopped::Failed(error.to_string()))?;
            stored.extend(rows.iter().map(|row| row.id));
        }
        Ok(stored)
    }

    /// Counts the outcomes of an insert. A job whose id belongs to a different job is invalid.
    async fn count(
        &mut self,
        entries: &[ImportEntry],
        outcomes: &[Inserted],
    ) -> Result<(), ImportStopped> {
        let exist = entries.iter().zip(outcomes).filter(|it| *it.1 == Inserted::Duplicate);
        let (jobs, mut stored) = (Vec::from_iter(exist.map(|it| it.0.job.spec.id)), HashMap::new());
        if !jobs.is_empty() {
            let found = self.call(ReadIdentities { jobs }).await?;
            let found = found.map_err(|error| ImportStopped::Failed(error.to_string()))?;
            stored.extend(found.into_iter().map(|it| (it.id, it)));
        }
        for (entry, outcome) in entries.iter().zip(outcomes) {
            self.released.remove(&entry.location.position());
            let checked = stored
                .get(&entry.job.spec.id)
                .map(|it| JobIdentity::of(&entry.job.spec).check_repeats(it));
            if let Some(Err(taken)) = checked {
                self.skip(entry.location, &taken.to_string());
                continue;
            }
            let holder = if let Inserted::Another(holder) = outcome { Some(*holder) } else { None };
            if holder.is_some() || *outcome == Inserted::Duplicate {
                self.report.duplicates += 1;
            } else {
                self.report.stored += 1;
            }
            self.backlog.set_holder(entry.job.spec.id, holder)?;
            self.backlog.supply(entry.job.spec.id)?;
        }
        Ok(())
    }

    /// Takes up to one batch of held jobs whose prerequisites have arrived.
    fn release(&mut self) -> Result<Vec<ImportEntry>, ImportStopped> {
        let mut batch = ImportBatch::default();
        while !batch.is_full()
            && let Some((location, json)) = self.backlog.pop_ready()?
        {
            self.released.insert(location.position(), location);
            let job = self.maker.of_line(&json).map_err(ImportStopped::Failed)?;
            // Mark the job as available before it is stored, so that a chain of dependent jobs can
            // share one insert. If the job is then rejected, its dependants are held back again.
            self.backlog.supply(job.spec.id)?;
            batch.push(ImportEntry { location, json, job });
        }
        Ok(batch.entries)
    }

    /// Reports the jobs whose prerequisites are still missing at the end of the input.
    fn reject_held(&mut self) -> Result<(), ImportStopped> {
        for (location, id) in self.backlog.first_held(INVALID_MAX)? {
            let error = format!(
                "after: job {id} is not in the database, and the input has no such job that could \
                 be stored first"
            );
            self.skip(location, &error);
        }
        let unnamed = self.backlog.held().saturating_sub(INVALID_MAX);
        if unnamed > 0 {
            self.report.skipped += unnamed;
            let text = format!("further jobs skipped because of a missing prerequisite: {unnamed}");
            self.bar.suspend(|| output::err(&text));
        }
        Ok(())
    }

    /// Reports the held-back jobs that remain unstored when the import stops early. All of them are
    /// listed, because a resumed import starts after their positions and would miss them.
    pub(super) fn abandon_held(&mut self) {
        let done = self.report.done;
        for location in std::mem::take(&mut self.released).into_values() {
            if location.position() <= done {
                self.skip(
                    location,
                    "the import stopped while storing this job; it may not be stored",
                );
            }
        }
        let listed = self.backlog.each_held(done, |location| {
            self.report.skipped += 1;
            output::err(&format!(
                "{location}: after: the import stopped while this job was held back"
            ));
        });
        if let Err(error) = listed {
            output::err(&format!("cannot list the skipped jobs that have prerequisites: {error}"));
        }
    }

    fn skip(&mut self, location: RecordLocation, error: &str) {
        self.released.remove(&location.position());
        self.report.skipped += 1;
        self.bar.suspend(|| output::err(&format!("{location}: {error}")));
    }

    /// Repeats a request for as long as the store is unavailable. Jobs have ids, so a repeated insert
    /// stores each of them once.
    async fn call<R>(&mut self, request: R) -> Result<StoreResult<R::Response>, ImportStopped>
    where
        R: StoreRequest + Clone,
        R::Response: Send,
    {
        if let Some(signal) = self.signal {
            return Err(ImportStopped::Interrupted { signal });
        }
        let mut failures = 0;
        loop {
            let mut call = pin!(self.store.call(request.clone()));
            let response = tokio::select! {
                biased;
                response = &mut call => response,
                signal = self.signals.next() => {
                    // Wait briefly for the response, so that the report can state exactly which
                    // jobs were stored.
                    self.signal = Some(signal);
                    return match timeout(RESPONSE_LIMIT, call).await {
                        Ok(Ok(response)) => Ok(Ok(response)),
                        _ => Err(ImportStopped::Interrupted { signal }),
                    };
                }
            };
            match response {
                Err(error) if error.is_retryable() && failures == 0 => {
                    let text = format!("{error}; retrying until the store is available");
                    self.bar.suspend(|| output::err(&text));
                }
                Err(error) if error.is_retryable() => {}
                response => return Ok(response),
            }
            tokio::select! {
                signal = self.signals.next() => return Err(ImportStopped::Interrupted { signal }),
                () = sleep(backoff(BACKOFF, failures, BACKOFF_MAX)) => {}
            }
            failures += 1;
        }
    }
}
