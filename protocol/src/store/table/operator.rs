//! Implements the administrative requests for the in-memory table.

use std::time::Duration;

use super::{Apply, JobTable, TableRow};
use crate::id::{JobId, QueueName};
use crate::job::JobState;
use crate::store::attempts::{AttemptRecord, ReadAttempts};
use crate::store::bulk::Delete;
use crate::store::clock::{DueTime, StoreTime};
use crate::store::error::StoreResult;
use crate::store::limits::PRUNE_MAX;
use crate::store::operator::{JobRecord, JobSummary, Prune, ReadJob, Shrink};
use crate::store::retention_rules::{ListEnded, PruneCandidate, PruneListed, keeps_message};

impl TableRow {
    fn is_kept(&self, now: StoreTime) -> bool {
        self.spec.is_message() && keeps_message(now, self.state, self.finished_ms)
    }

    pub(super) fn summary(&self, now: StoreTime) -> JobSummary {
        let waits = matches!(self.state, JobState::Scheduled | JobState::Failed);
        let until = |due: DueTime| Duration::from_millis(now.until(due));
        JobSummary {
            id: self.spec.id,
            handler: self.spec.handler.clone(),
            tenant: self.spec.tenant.clone(),
            key: self.spec.key.clone(),
            priority: self.spec.priority,
            state: self.state,
            attempts: self.attempts,
            max_attempts: self.spec.max_attempts,
            accepted_ms: self.spec.enqueued_ms,
            due_in: waits.then(|| until(self.due)),
            finished_ms: self.state.is_final().then_some(self.finished_ms),
            owner: self.owner.clone(),
            error: self.failure(),
        }
    }
}

impl JobTable {
    /// Deletes a finished job or a timer.
    pub(super) fn remove(&mut self, seq: u64) {
        if let Some(row) = self.take(seq) {
            self.seqs.remove(&row.spec.id);
            self.unwindings.died.remove(&seq);
            self.edges.forget(seq, row.state);
            self.hand_over(&row);
        }
    }
}

impl Apply<ReadJob> for JobTable {
    fn apply(&mut self, now: StoreTime, m: &ReadJob) -> StoreResult<Option<JobRecord>> {
        let row = self.seqs.get(&m.job).and_then(|seq| self.rows.get(seq));
        Ok(row.map(|row| JobRecord {
            summary: row.summary(now),
            spec: row.spec.clone(),
            affinity: row.affinity.clone(),
            charges: row.charges,
            progress: row.progress.clone(),
            result: row.result.clone(),
            errors: row.errors.iter().map(|(error, _)| error.clone()).collect(),
            replaced_by: row.replaced_by,
        }))
    }
}

impl Apply<ReadAttempts> for JobTable {
    fn apply(&mut self, _: StoreTime, m: &ReadAttempts) -> StoreResult<Vec<AttemptRecord>> {
        use JobState::{Cancelled, Running, Succeeded};

        let Some(row) = self.seqs.get(&m.job).map(|seq| &self.rows[seq]) else {
            return Ok(Vec::new());
        };
        let has_run =
            matches!(row.state, Running | Succeeded | Cancelled) && row.replaced_by.is_none();
        let times = [row.started_ms, row.ran_ms, row.state.is_final().then_some(row.finished_ms)];
        let last = row.owner.clone().filter(|_| has_run);
        let last = last.map(|node| AttemptRecord::new(row.attempts, node, row.state, times, None));
        Ok(row.errors.iter().map(|(_, failed)| failed.clone()).chain(last).collect())
    }
}

impl JobTable {
    /// Iterates over the old jobs that no unfinished job awaits, oldest first.
    fn old(
        &self,
        now: StoreTime,
        state: JobState,
        age: Duration,
        from_ms: u64,
    ) -> impl Iterator<Item = u64> {
        let times = now.ended_from(from_ms, age).map(|ms| (*ms.start(), 0)..=(*ms.end(), u64::MAX));
        let old = times.flat_map(|times| self.finished.range(times)).map(|(_, seq)| *seq);
        old.filter(move |seq| self.rows.get(seq).is_some_and(|row| row.state == state))
    }
}

impl Apply<ListEnded> for JobTable {
    fn apply(&mut self, now: StoreTime, m: &ListEnded) -> StoreResult<Vec<PruneCandidate>> {
        let mut jobs = Vec::new();
        for seq in self.old(now, m.state, m.age, m.from_ms) {
            let TableRow { spec, finished_ms, .. } = &*self.rows[&seq];
            if m.is_full(&jobs, *finished_ms) {
                break;
            }
            let queue = spec.terms.queue.clone().unwrap_or_else(QueueName::default_queue);
            jobs.push(PruneCandidate {
                finished_ms: *finished_ms,
                id: spec.id,
                handler: spec.handler.clone(),
                queue,
            });
        }
        Ok(jobs)
    }
}

impl Apply<PruneListed> for JobTable {
    fn apply(&mut self, now: StoreTime, m: &PruneListed) -> StoreResult<Vec<JobId>> {
        let is_old = |row: &TableRow| {
            row.state == m.state && row.finished_ms <= m.until_ms && !row.is_kept(now)
        };
        let jobs = m
            .jobs
            .iter()
            .filter(|job| self.seqs.get(job).is_some_and(|seq| is_old(&self.rows[seq])));
        self.apply(now, &Delete { jobs: jobs.copied().collect() })
    }
}

impl Apply<Prune> for JobTable {
    fn apply(&mut self, now: StoreTime, m: &Prune) -> StoreResult<usize> {
        let old = self.old(now, m.state, m.age, 0).filter(|seq| !self.rows[seq].is_kept(now));
        let old: Vec<u64> = old.take(m.max.min(PRUNE_MAX)).collect();
        old.iter().for_each(|seq| self.remove(*seq));
        Ok(old.len())
    }
}

/// The table has no file.
impl Apply<Shrink> for JobTable {
    fn apply(&mut self, _: StoreTime, Shrink: &Shrink) -> StoreResult<bool> {
        Ok(false)
    }
}
