//! The changes that an operator applies to many jobs at once, and the requests that run a job early
//! or delete it.

use std::time::Duration;

use serde::{Serialize, Serializer};

use crate::id::JobId;
use crate::sort::OrderBy;
use crate::store::inspect::status::JobStatus;
use crate::store::jobs::update::JobUpdate;
use crate::store::request::Request;

/// The maximum number of jobs that one batch of a bulk action changes, which takes about 10 ms.
pub const BULK_STEP_MAX: usize = 200;

/// The minimum pause between two batches of a bulk action.
const BULK_PAUSE_MIN: Duration = Duration::from_millis(2);

/// The maximum time by which a suspended flow's due time can lag behind the end of its next sleep.
/// It allows for slow commits.
pub const SUSPENSION_LAG_MAX_MS: u64 = 30_000;

/// A change to jobs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BulkAction<'a> {
    /// Requeues dead and cancelled jobs.
    Retry,
    /// Cancels unfinished jobs.
    Cancel,
    /// Deletes jobs that are not running. Unfinished jobs are cancelled first.
    Delete,
    /// Makes delayed, snoozed and retrying jobs due.
    RunNow,
    /// Changes the priority, queue or start time of waiting jobs.
    Update(&'a JobUpdate),
}

/// Serializes the name of the action.
impl Serialize for BulkAction<'_> {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.serialize_str(match self {
            Self::Retry => "retry",
            Self::Cancel => "cancel",
            Self::Delete => "delete",
            Self::RunNow => "run-now",
            Self::Update(_) => "update",
        })
    }
}

impl BulkAction<'_> {
    /// Returns the text with which the history marks this action on `jobs`. It omits the number of
    /// jobs, so that all batches of one request produce the same mark.
    pub fn mark(self, jobs: &[JobId]) -> String {
        let done = match self {
            Self::Retry => "retried",
            Self::Cancel => "cancelled",
            Self::RunNow => "made due",
            Self::Delete => "deleted",
            Self::Update(_) => "updated",
        };
        match jobs {
            [job] => format!("job {job} was {done}"),
            _ => format!("jobs were {done}"),
        }
    }

    /// Returns `true` if the action can change jobs with `status`.
    pub const fn applies_to(self, status: JobStatus) -> bool {
        match self {
            Self::Retry => matches!(status, JobStatus::Dead | JobStatus::Cancelled),
            Self::Cancel => !status.is_final(),
            Self::Delete => !matches!(status, JobStatus::Running),
            Self::RunNow => matches!(status, JobStatus::Scheduled | JobStatus::Retrying),
            Self::Update(_) => !status.is_final() && !matches!(status, JobStatus::Running),
        }
    }

    /// Deduplicates `jobs` and splits them into batches. Generated ids increase with time, so they
    /// order the jobs by age. A retry handles the oldest jobs first, and other actions handle the
    /// newest first. The order is the same as when a query selects the jobs.
    pub fn steps(self, mut jobs: Vec<JobId>) -> Vec<Vec<JobId>> {
        jobs.order_by(Ord::cmp);
        jobs.dedup();
        let mut steps: Vec<_> = jobs.chunks(BULK_STEP_MAX).map(<[JobId]>::to_vec).collect();
        if self != Self::Retry {
            steps.reverse();
        }
        steps
    }
}

/// Returns how long to pause after a batch of a bulk action that took `step`. The action then uses
/// at most half of the store's time, and slows down when the store is busy.
pub fn pause_after(step: Duration) -> Duration {
    step.max(BULK_PAUSE_MIN)
}

/// Returns how many milliseconds [`RunNow`] skips: every sleep with at most that much time left is
/// ended. The arguments are the remaining times of the job's unfinished sleeps and of its snooze.
///
/// A flow is due when its next sleep ends. A sleep that ends well before that time must have been
/// abandoned, for example because it lost a race. Such a sleep decides the result only if there is
/// no other sleep.
pub fn skipped_ms(sleeps_ms: &[u64], snooze_ms: u64) -> Option<u64> {
    let earliest_ms = snooze_ms.saturating_sub(SUSPENSION_LAG_MAX_MS);
    let next = sleeps_ms.iter().copied().filter(|ms| *ms >= earliest_ms).min();
    next.map(|ms| ms.max(snooze_ms)).or_else(|| sleeps_ms.iter().copied().min())
}

/// Ends the delay, snooze, backoff or quiet period of jobs. Their attempts, expiry and dependants
/// stay as they are, and limits and paused queues still apply.
///
/// Ending a job's backoff also ends the [backoffs](crate::store::StepValue::Backoff) of all its
/// steps.
///
/// If a job sleeps in a step, that sleep ends too, because the job would otherwise go back to
/// sleep. If the job has several sleeps, only [the next ones](skipped_ms) end. A job is left
/// unchanged if it waits for other jobs or is already due.
#[derive(Clone, Debug)]
pub struct RunNow {
    /// The ids of the jobs.
    pub jobs: Vec<JobId>,
    /// Whether only [halted](crate::job::encoding::Halted) jobs are changed.
    pub only_halted: bool,
}

impl Request for RunNow {
    /// The jobs that have become due, in the order of the request.
    type Response = Vec<JobId>;
}

/// Cancels jobs like [`Cancel`](crate::store::Cancel), but leaves running jobs alone.
#[derive(Clone, Debug)]
pub struct CancelUnstarted {
    /// The ids of the jobs.
    pub jobs: Vec<JobId>,
}

impl Request for CancelUnstarted {
    type Response = ();
}

/// Deletes finished jobs like [`Prune`](crate::store::Prune), whatever their age. A job is kept while an
/// unfinished job may need its outcome.
#[derive(Clone, Debug)]
pub struct Delete {
    /// The ids of the jobs.
    pub jobs: Vec<JobId>,
}

impl Request for Delete {
    /// The jobs that were deleted, in the order of the request.
    type Response = Vec<JobId>;
}
