//! The requests that read when the parts of a flow began and ended. Only operators send them.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::mailbox::Source;
use super::requests::Request;
use crate::id::JobId;
use crate::job::JobState;

/// Reads the times of a job's steps that a replay does not need.
#[derive(Clone, Debug)]
pub struct ReadStepTimes {
    /// The job.
    pub job: JobId,
}

impl Request for ReadStepTimes {
    /// By the name of the step.
    type Response = BTreeMap<Arc<str>, StepTimes>;
}

/// The times of a step, on the wall clock.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StepTimes {
    /// How long the step's work ran before it was stored, if its node has reported that.
    pub ran_ms: Option<u64>,
    /// When a wait got its answer or timed out.
    pub answered_ms: Option<u64>,
    /// The deadline of a sleep or an open wait.
    pub wake_ms: Option<u64>,
    /// Whether the step has registered a compensation, whose entry is dropped if the flow succeeds.
    pub has_undo: bool,
}

/// Reads the first [`TRACED_MAIL_MAX`](super::limits::TRACED_MAIL_MAX) entries of a job's mailbox, with the
/// states of its children.
#[derive(Clone, Debug)]
pub struct ReadTies {
    /// The job.
    pub job: JobId,
}

impl Request for ReadTies {
    /// Oldest first.
    type Response = Vec<Tied>;
}

/// A signal, a child or a compensation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Tied {
    /// The source that the entry belongs to.
    pub source: Source,
    /// The id of the signal or the job.
    pub id: String,
    /// When the entry was added.
    pub at_ms: u64,
    /// When the signal arrived, the child finished or the compensation was enqueued, on the wall clock.
    pub ready_ms: Option<u64>,
    /// Whether this is a signal that has been received.
    pub is_read: bool,
    /// Whether this is an unfinished child that is cancelled with its parent.
    pub is_attached: bool,
    /// The state of a child. A deleted child has that of its outcome.
    pub state: Option<JobState>,
    /// Whether the child is a halted flow.
    pub is_halted: bool,
}

/// Returns the state of a child, given at least three characters of its
/// [outcome](super::mailbox::outcome_json).
pub fn state_of_outcome(start: &str) -> JobState {
    match start.as_bytes() {
        [b'{', _, b's', ..] => JobState::Succeeded,
        [b'{', ..] => JobState::Dead,
        _ => JobState::Cancelled,
    }
}
