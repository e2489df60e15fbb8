//! Retries jobs together with the jobs that were cancelled because of them.

use std::collections::HashSet;

use indexmap::IndexMap;
use meshwork_protocol::id::JobId;
use meshwork_protocol::job::Recorded;
use meshwork_protocol::sort::IntoSorted;
use meshwork_protocol::store::inspect::bounds::LIST_MAX;
use meshwork_protocol::store::jobs::retry::RetryRefusal;
use meshwork_protocol::store::{BulkAction, CancelledDependants, JobQuery, JobStatus, StoreResult};

use super::Admin;
use super::changes::Skipped;

/// The jobs to retry.
#[derive(Debug)]
pub enum RetrySelection {
    /// Jobs by their ids.
    Jobs {
        /// The ids.
        jobs: Vec<JobId>,
        /// Whether to include the dependants that were cancelled because of the selected jobs.
        with_dependants: bool,
    },
    /// Dead jobs.
    Dead {
        /// Further conditions that the dead jobs must match.
        query: JobQuery,
        /// Whether to include the dependants that were cancelled because of the selected jobs.
        with_dependants: bool,
    },
    /// The halted flows that match a query.
    Halted(JobQuery),
    /// The jobs that match a query and were cancelled because a prerequisite failed.
    Dependants(JobQuery),
    /// The jobs that were cancelled because of one job.
    DependantsOf(JobId),
}

/// The progress of a retry.
#[derive(Debug, Default)]
pub struct Retried {
    /// The jobs that were requeued.
    pub queued: Vec<JobId>,
    /// The skipped jobs, each with the reason, or with `None` if the job is not in the store.
    pub left: Vec<(JobId, Option<Skipped>)>,
}

impl Admin<'_> {
    /// Requeues jobs, prerequisites before their dependants.
    ///
    /// `change` applies one batch, as [`apply`](Self::apply) does. `done` is updated after each
    /// batch, so it is valid even if a later batch fails.
    pub async fn retry(
        self,
        jobs: RetrySelection,
        done: &mut Retried,
        change: impl AsyncFn(Vec<JobId>) -> StoreResult<Vec<JobId>>,
    ) -> StoreResult<()> {
        for mut jobs in self.batches(jobs, &mut done.left).await? {
            let queued = change(jobs.clone()).await?;
            done.queued.extend(&queued);
            let queued: HashSet<JobId> = queued.into_iter().collect();
            jobs.retain(|job| !queued.contains(job));
            if !jobs.is_empty() {
                let skipped = self.explain(BulkAction::Retry, &jobs).await?;
                done.left.extend(jobs.into_iter().map(|job| (job, skipped.get(&job).cloned())));
            }
        }
        Ok(())
    }

    /// Returns up to `max` jobs that were cancelled because of `jobs`, directly or through other
    /// cancelled jobs.
    ///
    /// The oldest comes first, so retrying them in batches requeues each prerequisite no later than
    /// its dependants.
    pub async fn cancelled_because_of(self, jobs: &[JobId], max: usize) -> StoreResult<Vec<JobId>> {
        let (mut found, mut unvisited) = (IndexMap::new(), jobs.to_vec());
        while !unvisited.is_empty() && found.len() < max {
            let jobs = unvisited.split_off(unvisited.len().saturating_sub(LIST_MAX));
            for (seq, job) in self.store.call(CancelledDependants { jobs, max }).await? {
                if found.insert(seq, job).is_none() {
                    unvisited.push(job);
                }
            }
        }
        Ok(found.into_sorted().into_values().take(max).collect())
    }

    /// Returns the jobs to requeue, in batches. A prerequisite is never in a later batch than its
    /// dependants. Adds the jobs that only a retry by id repeats to `left`.
    pub async fn batches(
        self,
        jobs: RetrySelection,
        left: &mut Vec<(JobId, Option<Skipped>)>,
    ) -> StoreResult<Vec<Vec<JobId>>> {
        let with_roots = |batches: Vec<Vec<JobId>>, with_dependants| {
            (if with_dependants { batches.concat() } else { Vec::new() }, batches)
        };
        let (roots, mut batches) = match jobs {
            RetrySelection::Jobs { jobs, with_dependants } => {
                with_roots(vec![jobs], with_dependants)
            }
            RetrySelection::Dead { query, with_dependants } => {
                with_roots(self.failed(query, JobStatus::Dead, left).await?, with_dependants)
            }
            RetrySelection::Halted(mut query) => {
                query.halted = true;
                return self.failed(query, JobStatus::Retrying, left).await;
            }
            RetrySelection::Dependants(query) => {
                return self.failed(query, JobStatus::Cancelled, left).await;
            }
            RetrySelection::DependantsOf(job) => (vec![job], Vec::new()),
        };
        let mut dependants = self.cancelled_because_of(&roots, usize::MAX).await?;
        // A selected job may itself depend on one of the dependants, and must then be requeued
        // after that dependant.
        let found: HashSet<&JobId> = dependants.iter().collect();
        batches.iter_mut().for_each(|batch| batch.retain(|job| !found.contains(job)));
        if let Some(last) = batches.last_mut() {
            last.extend(dependants.drain(..dependants.len().min(LIST_MAX)));
        }
        batches.extend(dependants.chunks(LIST_MAX).map(<[JobId]>::to_vec));
        Ok(batches)
    }

    /// Lists the jobs with `status`, oldest page first. Cancelled jobs are listed only if a failed
    /// prerequisite caused the cancellation.
    async fn failed(
        self,
        mut query: JobQuery,
        status: JobStatus,
        left: &mut Vec<(JobId, Option<Skipped>)>,
    ) -> StoreResult<Vec<Vec<JobId>>> {
        query.statuses = vec![status];
        let (mut pages, mut batches) = (self.pages(query), Vec::new());
        while let Some(page) = pages.next(LIST_MAX).await? {
            let mut jobs = Vec::new();
            for job in page.into_iter().map(|job| job.summary) {
                if status == JobStatus::Dead && job.has_used_only_attempt() {
                    let (refusal, state) = (RetryRefusal::RunsOnce, job.state);
                    let (reason, refusal) = (refusal.to_string(), Some(refusal));
                    left.push((job.id, Some(Skipped { state, is_halted: false, refusal, reason })));
                } else {
                    jobs.push(job.id);
                }
            }
            if status == JobStatus::Cancelled {
                let mut rows = self.lookup(jobs).await?;
                rows.retain(|row| row.recorded == Some(Recorded::DependencyFailed));
                jobs = rows.into_iter().map(|row| row.id).collect();
            }
            batches.push(jobs);
        }
        batches.reverse();
        Ok(batches)
    }
}
