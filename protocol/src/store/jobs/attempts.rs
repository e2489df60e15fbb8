//! The requests that start and finish a job's attempts, and the record of an attempt.
//!
//! A store records the time at which it starts a job. But a started job may wait for a slot, and
//! its completion may wait for a batch. The node therefore corrects the timing with
//! [`AttemptDetails`] when the attempt finishes.
//!
//! Attempts need no extra rows. The current or final attempt is stored in the job's row, and a
//! failed attempt is stored in the row of its error.

use std::sync::Arc;
use std::time::Duration;

use serde::{Serialize, Serializer};
use serde_json::value::RawValue;

use crate::id::{JobId, NodeId, Owner};
use crate::job::progress::Progress;
use crate::job::{Claim, Disposition, JobState};
use crate::store::request::Request;

/// The number of most recent attempt errors that are kept per job.
pub const ATTEMPT_ERRORS_MAX: usize = 10;

/// One attempt of a job. Times are in milliseconds since the Unix epoch, by the store's clock.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct AttemptRecord {
    /// The number of the attempt. After an interrupted attempt, the next attempt may have the same
    /// number.
    pub attempt: u32,
    /// The node that ran the attempt.
    pub node: NodeId,
    /// `Running`, `Succeeded`, `Cancelled` or `Failed`.
    pub status: JobState,
    /// When the handler began, after its last snooze, sleep or wait. `None` if that was not recorded.
    pub started_ms: Option<u64>,
    /// How long the handler ran. `None` while it runs, or if its node was lost.
    pub duration_ms: Option<u64>,
    /// When the attempt's result was stored.
    pub ended_ms: Option<u64>,
    /// The last `tracing` events of a failed attempt, as the text of a JSON array.
    #[serde(serialize_with = "embedded")]
    pub log: Option<Arc<str>>,
}

impl AttemptRecord {
    /// Creates a record from a store's columns.
    #[doc(hidden)]
    pub fn new(
        attempt: u32,
        node: NodeId,
        status: JobState,
        [started_ms, ran_ms, ended_ms]: [Option<u64>; 3],
        log: Option<Arc<str>>,
    ) -> Self {
        // An attempt that commits its own result sends no `AttemptDetails`. Its completion is not delayed by
        // batching, so the stored times give its duration.
        let stored_ms = || ended_ms?.checked_sub(started_ms?).filter(|_| status.is_final());
        Self {
            attempt,
            node,
            status,
            started_ms,
            duration_ms: ran_ms.or_else(stored_ms),
            ended_ms,
            log,
        }
    }
}

#[allow(clippy::ref_option, reason = "serde passes a reference to the field")]
fn embedded<S: Serializer>(json: &Option<Arc<str>>, to: S) -> Result<S::Ok, S::Error> {
    json.as_deref().and_then(|json| serde_json::from_str::<&RawValue>(json).ok()).serialize(to)
}

/// Moves each validly claimed, unexpired job to the running state, and counts an attempt. If a
/// job's [queue is paused](crate::store::SetPaused), the job is requeued instead, and no attempt is
/// counted.
///
/// Fails with [`LeaseLost`](crate::store::StoreError::LeaseLost) if the owner's lease is gone.
#[derive(Clone, Debug)]
pub struct Start {
    /// The node that runs the jobs.
    pub owner: Owner,
    /// The claims.
    pub claims: Vec<Claim>,
}

impl Request for Start {
    /// For each claim, in order, whether its job may run.
    type Response = Vec<bool>;
}

/// Undoes the owner's starts of jobs whose handlers never ran, and requeues the jobs. The attempt
/// does not count, its rate tokens are refunded, and the job may expire again.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Unstart {
    /// The node that started the jobs.
    pub owner: Owner,
    /// The claims under which the jobs were started.
    pub claims: Vec<Claim>,
    /// A lower bound on how long the jobs had been due when they started, or `None` if no limit
    /// applied to them. The store uses it to compute how long their rate tokens were held.
    pub due_for: Option<Duration>,
}

impl Request for Unstart {
    /// The number of starts that were undone.
    type Response = usize;
}

/// A finished attempt and the claim under which it ran.
#[derive(Clone, Debug)]
pub struct FinishedAttempt {
    /// The claim.
    pub claim: Claim,
    /// The attempt's effect on the job.
    pub disposition: Disposition,
}

/// An attempt's timing and log, as observed by its node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AttemptDetails {
    /// The time between the store marking the job as running and the handler actually starting.
    pub ahead_ms: u32,
    /// How long the handler ran.
    pub ran_ms: u32,
    /// The `tracing` events of a failed attempt, as a JSON array.
    pub log: Option<Arc<str>>,
}

impl AttemptDetails {
    /// Converts a duration to milliseconds, saturating at about 24 days, the most that stores keep.
    pub fn millis(time: Duration) -> u32 {
        i32::try_from(time.as_millis()).unwrap_or(i32::MAX).cast_unsigned()
    }
}

/// Records finished attempts. The fencing tokens are checked, but no live lease is needed.
#[derive(Clone, Debug)]
pub struct Finish {
    /// The finished attempts.
    pub ended: Vec<FinishedAttempt>,
    /// New affinities for some of these jobs, so that another node runs their retry.
    pub reassigned: Vec<(Claim, NodeId)>,
    /// The timing and log of each entry of `ended`, in the same order. Empty if unknown.
    pub runs: Vec<AttemptDetails>,
}

impl Finish {
    /// Returns the jobs that this request has made dead. `finished` is its response.
    pub fn deaths(&self, finished: &[bool]) -> impl Iterator<Item = JobId> {
        let ended = self.ended.iter().zip(finished).filter(|(_, is_finished)| **is_finished);
        ended.filter_map(|(it, _)| {
            matches!(it.disposition, Disposition::Dead(_) | Disposition::Interrupted(_))
                .then_some(it.claim.job)
        })
    }

    /// Creates a request that changes no affinity.
    pub fn new(ended: Vec<FinishedAttempt>) -> Self {
        Self { ended, reassigned: Vec::new(), runs: Vec::new() }
    }
}

impl Request for Finish {
    /// Whether each attempt was recorded, in request order.
    type Response = Vec<bool>;
}

/// Records the progress of jobs that are running under these claims, and ignores other claims. The
/// latest report wins. No live lease is needed.
#[derive(Clone, Debug)]
pub struct NoteProgress {
    /// Each claim with the progress that its handler has reported.
    pub progress: Vec<(Claim, Progress)>,
}

impl Request for NoteProgress {
    /// The number of jobs whose progress was recorded.
    type Response = usize;
}
