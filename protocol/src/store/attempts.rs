//! The start times and durations of a job's attempts, and the logs of the failed ones.
//!
//! A store records the time at which it starts a job. The node corrects the timing with a [`AttemptDetails`]
//! when the attempt finishes, because a started job may wait for a slot, and its completion may
//! wait for a batch. The current or final attempt is stored in the job's row, and a failed attempt
//! with its error, so attempts need no extra rows.

use std::sync::Arc;

use serde::{Serialize, Serializer};
use serde_json::value::RawValue;

pub use super::requests::AttemptDetails;
use super::requests::Request;
use crate::id::{JobId, NodeId};
use crate::job::JobState;

/// Reads the last failed attempts of a job, and its current or final one.
#[derive(Clone, Copy, Debug)]
pub struct ReadAttempts {
    /// The job.
    pub job: JobId,
}

impl Request for ReadAttempts {
    /// The attempts, oldest first.
    type Response = Vec<AttemptRecord>;
}

/// One attempt of a job. Times are in milliseconds since the Unix epoch, by the store's clock.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct AttemptRecord {
    /// The number of the attempt. An interrupted attempt can share it with the next.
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
