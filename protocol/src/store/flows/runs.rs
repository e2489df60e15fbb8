//! The runs of a flow, and the requests that begin a new one.
//!
//! A flow begins in run 1. [`Continue`] and [`Rewind`] each discard steps and raise the number by one,
//! so that work which runs again gets new ids.

use std::sync::Arc;

use super::steps::StepRecord;
use crate::id::JobId;
use crate::job::{Claim, JobState};
use crate::store::jobs::retry::RetryRefusal;
use crate::store::request::Request;

/// Reads the current run of a flow, with all its steps.
#[derive(Clone, Debug)]
pub struct ReadFlow {
    /// The job.
    pub job: JobId,
}

impl Request for ReadFlow {
    /// The flow, or the default value if the job is unknown.
    type Response = StoredFlow;
}

/// The current run of a flow.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredFlow {
    /// The number of the run, starting at 1.
    pub run: u32,
    /// The latest run that began with an empty journal. It is lower than `run` after a rewind.
    pub fresh_run: u32,
    /// The [version](crate::store::SaveStep::version) of the handler that began `fresh_run`, or 0.
    /// Until that run has begun, it is the version of the previous run.
    pub version: u32,
    /// Whether a compensation is registered and not yet enqueued.
    pub has_compensations: bool,
    /// Whether the job is running, and has been cancelled.
    pub is_cancelled: bool,
    /// Whether any run has stored output.
    pub has_output: bool,
    /// The steps, in the order in which they were stored.
    pub steps: Vec<StepRecord>,
}

impl Default for StoredFlow {
    fn default() -> Self {
        let (has_compensations, is_cancelled) = (false, false);
        Self {
            run: 1,
            fresh_run: 1,
            version: 0,
            has_compensations,
            is_cancelled,
            has_output: false,
            steps: vec![],
        }
    }
}

/// Ends the attempt of a running flow, and makes its next run due at once.
///
/// The flow gets the new arguments, and loses its steps and progress. Its counts of
/// attempts, crashes and lease expiries are reset. Its compensations are dropped, and its children
/// become independent jobs.
///
/// The flow keeps its id, its parent and its unread signals. It keeps all its keys, and its
/// position among the jobs that share those keys. It also keeps the ids of the newest
/// [`UNREAD_SIGNALS_MAX`](super::signals::UNREAD_SIGNALS_MAX) received signals, so that duplicates
/// are recognised. Its version stays until the next run raises it, so that no older handler gets
/// the new arguments.
#[derive(Clone, Debug)]
pub struct Continue {
    /// The claim under which the flow runs.
    pub claim: Claim,
    /// The run that ends. If the flow is in a later one, the request is a repeat and changes nothing.
    pub run: u32,
    /// The arguments of the next run, as JSON text.
    pub arguments: Arc<str>,
    /// The waits whose answers the handler has not seen. Their signals become unread again.
    pub unseen: Vec<Arc<str>>,
}

impl Continue {
    /// Returns the response if the request must change nothing, or `None` if it applies. `run` is
    /// the flow's current run.
    pub fn refusal(&self, run: u32, is_owner: bool, is_cancelled: bool) -> Option<Continued> {
        if run > self.run {
            Some(Continued::Done)
        } else if run < self.run || !is_owner {
            Some(Continued::NotOwner)
        } else {
            is_cancelled.then_some(Continued::Cancelled)
        }
    }
}

impl Request for Continue {
    type Response = Continued;
}

/// The result of a [`Continue`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Continued {
    /// The flow is in a later run.
    Done,
    /// Nothing has changed, because the flow has been cancelled.
    Cancelled,
    /// Nothing has changed, because the flow no longer runs under the claim.
    NotOwner,
}

/// Adds a batch of [notes](crate::flow::notes) to a flow that is dead, cancelled or failed, for an
/// operator.
#[derive(Clone, Debug)]
pub struct AddNotes {
    /// The flow.
    pub job: JobId,
    /// The run that the caller has seen.
    pub run: u32,
    /// The name of the batch.
    pub name: Arc<str>,
    /// The notes, as JSON text.
    pub notes: Arc<str>,
}

impl Request for AddNotes {
    /// `false` if the flow has no step, is in another run or state, or has a step of that name.
    type Response = bool;
}

/// Discards a step and all steps that were stored after it. The flow becomes due at once, in a new
/// run.
///
/// A dead or cancelled flow is requeued as by a [`Replay`](crate::store::RetryJobs). An unfinished
/// flow loses its unstarted claim and its error, and its counts of attempts, crashes and lease
/// expiries are reset. The flow keeps its arguments and version.
///
/// - Signals that the discarded waits had received become unread again, in their original order.
///   This includes signals received by waits that a discarded step had
///   [deleted](crate::store::SaveStep::forgets).
/// - Attached children of the discarded steps are cancelled with their descendants, and can never be
///   retried. Detached ones go on. Neither kind is the flow's child any longer.
/// - Compensations of the discarded steps stay registered, because the steps' effects have
///   happened. A step may run again and register a compensation with the same handler and
///   arguments. The new compensation then replaces the step's earlier compensation.
#[derive(Clone, Debug)]
pub struct Rewind {
    /// The flow.
    pub job: JobId,
    /// The run that the caller has seen.
    pub run: u32,
    /// The name of the first step to discard.
    pub from: Arc<str>,
}

impl Rewind {
    /// Returns the response if the flow's `run` or `state` rules the request out.
    pub fn refusal(&self, run: u32, state: JobState) -> Option<Rewound> {
        match state {
            _ if run != self.run => Some(Rewound::OtherRun),
            JobState::Succeeded => Some(Rewound::Succeeded),
            JobState::Running => Some(Rewound::Running),
            _ => None,
        }
    }
}

impl Request for Rewind {
    type Response = Rewound;
}

/// The result of a [`Rewind`]. The flow has changed only if the result is `Done`. If several
/// refusals apply, the one listed first here is returned.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rewound {
    /// The flow is due.
    Done,
    /// The store has no such job.
    Unknown,
    /// The flow is no longer in the run that the caller has seen.
    OtherRun,
    /// The flow has succeeded.
    Succeeded,
    /// An attempt of the flow has started.
    Running,
    /// The flow has no such step.
    NoSuchStep,
    /// Either the flow is a dead or cancelled job that cannot be retried, or a step cannot be
    /// discarded because one of its descendants is still running or unwinding.
    Refused(RetryRefusal),
}
