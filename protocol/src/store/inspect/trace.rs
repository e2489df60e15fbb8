//! The requests that read when the parts of a flow began and ended. Only operators send them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::id::JobId;
use crate::job::JobState;
use crate::store::flows::mailbox::MailSource;
use crate::store::request::Request;

/// The maximum number of descendants that a trace checks before it offers a rewind. Each costs a
/// few lookups per refresh.
pub const TRACED_DESCENDANTS_MAX: usize = 2_000;

/// Reads the timing of a job's steps, which only traces need.
#[derive(Clone, Debug)]
pub struct ReadStepTimes {
    /// The job.
    pub job: JobId,
}

impl Request for ReadStepTimes {
    /// The times, by step name.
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
    /// Whether the step has registered a compensation. This stays set after the flow has succeeded,
    /// when the compensation's mailbox entry is dropped.
    pub has_undo: bool,
}

/// Reads the first [`TRACED_MAIL_MAX`](super::bounds::TRACED_MAIL_MAX) entries of a job's mailbox, with the
/// states of its children.
#[derive(Clone, Debug)]
pub struct ReadChildEntries {
    /// The job.
    pub job: JobId,
}

impl Request for ReadChildEntries {
    /// The entries, oldest first.
    type Response = Vec<ChildEntry>;
}

/// Finds the steps of a flow that have [busy](crate::store::flows::compensation) descendants. Only the nearest
/// [`TRACED_DESCENDANTS_MAX`] descendants are checked.
#[derive(Clone, Debug)]
pub struct FindBusySteps {
    /// The flow.
    pub job: JobId,
}

impl Request for FindBusySteps {
    /// The mailbox sources of those steps' children. These include the `adopted` sources, which
    /// keep the descendants of deleted children.
    type Response = BTreeSet<MailSource>;
}

/// Finds the flow that a job compensates.
///
/// A compensation's id has the same timestamp as its flow's id, so no extra index is needed. A
/// database checks at most [`TRACED_MAIL_MAX`](super::bounds::TRACED_MAIL_MAX) jobs with that
/// timestamp.
#[derive(Clone, Debug)]
pub struct FindCompensated {
    /// The job that may be a compensation.
    pub job: JobId,
}

impl FindCompensated {
    /// Returns the lowest and the highest id that the flow can have.
    pub fn bounds(&self) -> [JobId; 2] {
        const TIMESTAMP_BYTES: usize = 6;
        [0, u8::MAX].map(|filler| {
            let mut bytes = *self.job.as_bytes();
            bytes[TIMESTAMP_BYTES..].fill(filler);
            JobId::from_bytes(bytes)
        })
    }
}

impl Request for FindCompensated {
    type Response = Option<JobId>;
}

/// A mailbox entry in a trace: a signal, a child or a compensation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ChildEntry {
    /// The source that the entry belongs to.
    pub source: MailSource,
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
    /// The child's state. For a deleted child, it is derived from the stored outcome.
    pub state: Option<JobState>,
    /// Whether the child is a halted flow.
    pub is_halted: bool,
}

/// Returns the state of a child, given at least three characters of its
/// [outcome](crate::store::flows::mailbox::outcome_json).
pub fn state_of_outcome(start: &str) -> JobState {
    match start.as_bytes() {
        [b'{', _, b's', ..] => JobState::Succeeded,
        [b'{', ..] => JobState::Dead,
        _ => JobState::Cancelled,
    }
}
