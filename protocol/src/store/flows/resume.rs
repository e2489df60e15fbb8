//! The requests with which an attempt of a flow reads only what has changed since an earlier
//! attempt.
//!
//! Each step carries the fencing token that its job had when the step last changed. If a node has
//! [cached](crate::flow::cache) the steps as of some token, it needs only the steps with that token
//! or a higher one.
//!
//! An unanswered wait becomes *quiet* when a later attempt polls it and finds nothing ready.
//! Further attempts need not poll a quiet wait before its deadline. When one of the wait's mailbox
//! sources becomes ready, the store *rouses* the wait. A roused wait is no longer quiet, and counts
//! as polled under the job's current token, so it [wakes](super::mailbox) the job. A wait that the
//! handler no longer reaches wakes the job at most once. After a rewind no wait is quiet.

use std::sync::Arc;

use super::mailbox::MailSource;
use super::runs::StoredFlow;
use crate::id::{FencingToken, JobId};
use crate::store::request::Request;

/// Reads what an attempt needs to resume a flow.
#[derive(Clone, Debug)]
pub struct ResumeFlow {
    /// The job.
    pub job: JobId,
    /// The run whose steps the caller has cached, and the token under which the caller read those
    /// steps.
    pub known: Option<(u32, FencingToken)>,
}

impl ResumeFlow {
    /// Returns the lowest fencing token of the steps that must be read, given the flow's current
    /// `run`. Returns `None` if all steps must be read.
    pub fn since(&self, run: u32) -> Option<FencingToken> {
        self.known.filter(|(known, _)| *known == run).map(|(_, token)| token)
    }
}

impl Request for ResumeFlow {
    /// The changes, or the default value if the job is unknown.
    type Response = FlowChanges;
}

/// The response to a [`ResumeFlow`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FlowChanges {
    /// The flow.
    pub flow: StoredFlow,
    /// Whether `flow` has only the changed steps. A store that may have lost commits returns all
    /// steps.
    pub is_partial: bool,
    /// The current time on the store's monotonic clock. The steps' remaining wait times are
    /// relative to it.
    pub now_ms: u64,
    /// The names of the quiet waits among the steps of `flow`, in any order.
    pub quiet: Vec<Arc<str>>,
}

/// Reads when the events of a flow happened, so that a late attempt can deliver them in their
/// original order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReadEvents {
    /// The job.
    pub job: JobId,
    /// The mailbox sources whose arrival times to read, without duplicates.
    pub sources: Vec<MailSource>,
    /// The names of the sleeps and unanswered waits whose deadlines to read, without duplicates.
    pub steps: Vec<Arc<str>>,
}

impl Request for ReadEvents {
    /// The events, or the default value if the job is unknown.
    type Response = FlowEventTimes;
}

/// The response to a [`ReadEvents`].
///
/// Times are in milliseconds since the Unix epoch. Each is the store's current wall-clock time
/// minus the event's age on the monotonic clock.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FlowEventTimes {
    /// The arrival time of each unread signal, and the time at which the last child of each ready
    /// source finished. They are ordered by time, and then by the insertion of their (last) mailbox
    /// entries.
    pub arrivals: Vec<(MailSource, u64)>,
    /// The deadlines that have passed, in the order of the request.
    pub deadlines: Vec<(Arc<str>, u64)>,
}
