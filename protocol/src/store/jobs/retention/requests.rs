//! The requests that delete old jobs and free their space.

use std::time::Duration;

use super::sweeps::PruneCandidate;
use crate::id::JobId;
use crate::job::JobState;
use crate::store::request::Request;

/// Deletes old finished jobs, in order of completion. Their ids can then be reused.
///
/// A prerequisite is kept until its dependants have finished. A succeeded message to an actor is
/// kept for at least [`MESSAGE_KEPT`](crate::store::actors::bounds::MESSAGE_KEPT).
///
/// Retention never breaks a retry, so it also keeps:
///
/// - a [named child](crate::job::Terms::named_by), until its parent succeeds or begins a new run;
/// - a child of a dead flow;
/// - a job that was cancelled because of a dead prerequisite, directly or through others;
/// - a dead compensation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Prune {
    /// The state of the jobs to delete. Nothing is deleted if the state is not final.
    pub state: JobState,
    /// The minimum time since completion, as measured by
    /// [`StoreTime::ended_ago`](crate::store::StoreTime::ended_ago).
    pub age: Duration,
    /// The maximum number of jobs to delete, capped at [`PRUNE_MAX`](crate::store::bounds::PRUNE_MAX).
    pub max: usize,
}

impl Request for Prune {
    /// The number of deleted jobs. It is below the maximum if no old jobs remain.
    type Response = usize;
}

/// Returns a bounded amount of unused disk space to the filesystem. Only SQLite needs this request.
#[derive(Clone, Copy, Debug)]
pub struct Shrink;

impl Request for Shrink {
    /// Whether another request would return more space.
    type Response = bool;
}

/// Lists the jobs that a [`Prune`] of this state and age would consider, oldest first.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ListEnded {
    /// A final state.
    pub state: JobState,
    /// The minimum time since completion.
    pub age: Duration,
    /// The earliest completion time. A time in the future means that the clock was set back, and is
    /// ignored.
    pub from_ms: u64,
    /// The number of jobs to list, at least 1. Jobs with the same completion time as the last one
    /// are listed in addition.
    pub max: usize,
}

impl ListEnded {
    /// Returns `true` if the response has no room for a job that finished at `next_ms`.
    pub fn is_full(&self, jobs: &[PruneCandidate], next_ms: u64) -> bool {
        jobs.len() >= self.max && jobs.last().is_some_and(|last| last.finished_ms != next_ms)
    }
}

impl Request for ListEnded {
    type Response = Vec<PruneCandidate>;
}

/// Deletes listed jobs, except those that are still needed, are [kept](super::sweeps::keeps_message) or have been retried since.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PruneListed {
    /// The state in which the jobs were listed.
    pub state: JobState,
    /// The completion time of the last listed job.
    pub until_ms: u64,
    /// At most [`PRUNE_MAX`](crate::store::bounds::PRUNE_MAX) jobs.
    pub jobs: Vec<JobId>,
}

impl Request for PruneListed {
    /// The deleted jobs.
    type Response = Vec<JobId>;
}
