//! The requests that store and read the steps of a job.
//!
//! A step is a named checkpoint: the result of a part of a handler, the deadline of a sleep, or a
//! [wait](super::mailbox). A job's steps outlive its attempts and an operator's retry, and are
//! deleted with the job.

use std::sync::Arc;
use std::time::Duration;

use super::mailbox::{ChildKind, MailSource};
use crate::id::{JobId, Owner};
use crate::job::Claim;
use crate::store::jobs::insert::{Insert, Inserted, NewJob, insert_units};
use crate::store::request::Request;

/// The maximum number of steps of one job. A resumed attempt reads them all in one request.
pub const STEPS_MAX: usize = 1_024;

/// Stores a step of a running job. From then on, the job's claims have
/// [`has_steps`](crate::job::ClaimedJob::has_steps) set.
///
/// The request is idempotent: a step that the job already has is left unchanged, except that an
/// unanswered wait is polled again. It needs no live lease, because the fencing token is checked.
#[derive(Clone, Debug)]
pub struct SaveStep {
    /// The claim under which the job runs.
    pub claim: Claim,
    /// The name of the step.
    pub name: Arc<str>,
    /// The content of the step.
    pub value: StepValue,
    /// The children or the compensation that are stored together with a new step.
    pub jobs: Vec<NewJob>,
    /// The relation of `jobs` to the flow.
    pub child_kind: ChildKind,
    /// The node that [claims](NewJob::claim) the children, as in an [`Insert`]. The children stay
    /// unclaimed if the node has no lease, or the step [cannot claim](Self::may_claim). A store is
    /// also free to leave them unclaimed.
    pub owner: Option<Owner>,
    /// Whether to reset the job's attempt count, so that the running attempt counts as its first, and
    /// its counts of crashes and lease expiries.
    pub renews_attempts: bool,
    /// The handler's version. If the step is new, this is stored as the flow's version.
    pub version: Option<u32>,
    /// The names of steps to delete if this step is new. Their received signals then count as
    /// received by this step, so a rewind that discards this step restores the signals.
    pub forgets: Vec<Arc<str>>,
    /// The names of sleeps and waits that the handler has dropped, which are deleted if this step
    /// is new. A signal that such a wait has received becomes unread again, at its original
    /// position in the mailbox. All quiet waits are then [roused](super::resume), so that they poll
    /// again.
    pub withdraws: Vec<Arc<str>>,
    /// How long the step's work ran, for operators.
    pub ran_ms: Option<u64>,
}

impl SaveStep {
    /// Returns a request that only stores `value`.
    pub fn new(claim: Claim, name: &str, value: StepValue) -> Self {
        let (name, jobs, child_kind, forgets) =
            (name.into(), Vec::new(), ChildKind::default(), Vec::new());
        let (owner, version) = (None, None);
        Self {
            claim,
            name,
            value,
            jobs,
            child_kind,
            owner,
            renews_attempts: false,
            version,
            forgets,
            withdraws: Vec::new(),
            ran_ms: None,
        }
    }

    /// Returns `true` if the step has children, and none has a serial key. Whether a child with a
    /// serial key may bypass a [hold](super::compensation) is known only after it is inserted.
    pub fn may_claim(&self) -> bool {
        let is_serial = |job: &NewJob| job.spec.terms.serial.is_some();
        self.child_kind != ChildKind::Undo
            && !self.jobs.is_empty()
            && !self.jobs.iter().any(is_serial)
    }

    /// Returns `true` if the step registers a compensation.
    pub fn has_undo(&self) -> bool {
        self.child_kind == ChildKind::Undo && !self.jobs.is_empty()
    }

    /// Returns the node that should claim the children, provided that its lease is live.
    pub fn claimant(&self) -> Option<&Owner> {
        self.owner.as_ref().filter(|_| self.may_claim())
    }

    /// Returns the request that inserts the children. Pass the [claimant](Self::claimant) only if
    /// its lease is live.
    pub fn insert(&self, claimant: Option<&Owner>) -> Insert {
        let unclaimed = |job: &NewJob| NewJob { claim: false, start: false, ..job.clone() };
        match claimant {
            Some(owner) => Insert { owner: owner.clone(), jobs: self.jobs.clone() },
            None => Insert::by_store(self.jobs.iter().map(unclaimed).collect()),
        }
    }

    /// Returns `true` if a cancelled job gets [`Saved::Cancelled`] for this step.
    pub fn is_refused_if_cancelled(&self, is_new: bool) -> bool {
        let starts_children = is_new && !self.jobs.is_empty() && self.child_kind != ChildKind::Undo;
        starts_children || matches!(self.value, StepValue::Wait { .. })
    }

    /// Returns `true` if the job [holds](super::compensation) its serial key from this step on,
    /// which is the case if the step adds jobs or is a wait. A wait counts because a retried job
    /// may still have children from its earlier attempts.
    pub fn takes_hold(&self) -> bool {
        !self.jobs.is_empty() || matches!(self.value, StepValue::Wait { .. })
    }

    /// Returns the size of the request, in the [units](crate::store::bounds::BATCH_UNITS_MAX) of a commit.
    pub fn size(&self) -> usize {
        let jobs: usize = self.jobs.iter().map(|job| insert_units(&job.spec)).sum();
        1 + self.value.result().map_or(0, str::len) / 1_024 + jobs
    }
}

impl Request for SaveStep {
    type Response = Saved;
}

/// The outcome of a [`SaveStep`].
#[derive(Clone, Debug, PartialEq, Eq, serde::Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Saved {
    /// The result or the sleep is stored.
    Stored,
    /// This request has stored the step, and has claimed at least one child. The list has the
    /// result of inserting each child.
    Claimed(Vec<Inserted>),
    /// The result or the sleep is stored, but the job has been cancelled and must begin no further step.
    Last,
    /// The wait is not answered yet. If it has a timeout, this many milliseconds remain.
    Waiting(Option<u64>),
    /// The wait has this result: an [arrival](super::mailbox::Arrival) or a [timeout](super::mailbox::TIMED_OUT).
    Answered(Arc<str>),
    /// The wait has a ready source or has timed out, but stays unanswered because it has no `room`.
    Ready,
    /// The wait stays unanswered, because the values of its ready mailbox source exceed the wait's
    /// `room` in bytes.
    TooLarge,
    /// Nothing was stored, because a cancelled job starts no children and polls no wait.
    Cancelled,
    /// Nothing was stored, because the job no longer runs under the claim.
    NotOwner,
}

impl Saved {
    /// Returns the response for a stored step whose request has inserted these children.
    pub fn of_children(children: Vec<Inserted>) -> Self {
        let has_claims = children.iter().any(|child| child.claim().is_some());
        if has_claims { Self::Claimed(children) } else { Self::Stored }
    }

    /// Returns how each of the first `count` children was inserted, or `None` if the step was
    /// refused.
    pub fn children(&self, count: usize) -> Option<Vec<Inserted>> {
        match self {
            Self::Claimed(children) => Some(children.iter().copied().take(count).collect()),
            Self::Stored | Self::Last => Some(vec![Inserted::Unclaimed; count]),
            _ => None,
        }
    }
}

/// The content of a new step.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StepValue {
    /// The result of the step, as JSON text.
    Result(Arc<str>),
    /// A sleep that ends this many milliseconds from now, by the store's monotonic clock.
    SleepMs(u64),
    /// The sleep between two tries of a step. No other step has both a result and a deadline.
    Backoff {
        /// The length of the sleep.
        ms: u64,
        /// The state of the step's retries, as JSON text.
        state: Arc<str>,
    },
    /// A wait for the first of several mailbox sources to become ready.
    Wait {
        /// The sources.
        sources: Vec<MailSource>,
        /// The timeout, which counts from the first poll.
        timeout_ms: Option<u64>,
        /// The maximum size of the values that answer the wait, in bytes. The outcomes of children
        /// that did not succeed are not counted. With `None`, the wait is stored but never answered.
        room: Option<usize>,
    },
}

impl StepValue {
    /// Returns the result, unless this is a sleep or a wait.
    pub fn result(&self) -> Option<&str> {
        match self {
            Self::Result(result) | Self::Backoff { state: result, .. } => Some(result),
            Self::SleepMs(_) | Self::Wait { .. } => None,
        }
    }

    /// Returns the length of a sleep or the timeout of a wait, in milliseconds.
    pub fn sleep_ms(&self) -> Option<u64> {
        match self {
            Self::Result(_) => None,
            Self::SleepMs(ms) | Self::Backoff { ms, .. } => Some(*ms),
            Self::Wait { timeout_ms, .. } => *timeout_ms,
        }
    }
}

/// Reads the steps of a job.
#[derive(Clone, Debug)]
pub struct ReadSteps {
    /// The job.
    pub job: JobId,
    /// The name of the only step to read.
    pub only: Option<Arc<str>>,
}

impl ReadSteps {
    /// Reads all steps of `job`.
    pub fn all(job: JobId) -> Self {
        Self { job, only: None }
    }
}

impl Request for ReadSteps {
    /// The steps in the order in which they were stored. An unknown job has none.
    type Response = Vec<StepRecord>;
}

/// A step that a job has finished, or a durable sleep or wait that it has begun.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct StepRecord {
    /// The name that the handler gave the step.
    pub name: Arc<str>,
    /// The number of the attempt that stored the step, starting at 1.
    pub attempt: u32,
    /// The time at which the step was stored, in milliseconds since the Unix epoch.
    pub at_ms: u64,
    /// The result of the step as JSON text, or `None` if the step is a sleep or an open wait.
    pub result: Option<Arc<str>>,
    /// The remaining time of a sleep, a backoff or an open wait's timeout. Zero once that time has
    /// passed.
    pub wakes_in: Option<Duration>,
    /// The signals and children that an open wait is waiting for, each as `signal NAME` or
    /// `children STEP`. Empty for other steps.
    pub awaits: Vec<String>,
    /// The reason why the step has no result. The step has failed, or waits for its next try, or has
    /// a compensation and was started but not finished.
    pub error: Option<String>,
}

impl StepRecord {
    /// Creates a record from a store's columns.
    #[doc(hidden)]
    pub fn new(
        name: Arc<str>,
        attempt: u32,
        at_ms: u64,
        result: Option<Arc<str>>,
        wakes_in_ms: Option<u64>,
    ) -> Self {
        Self {
            name,
            attempt,
            at_ms,
            result,
            wakes_in: wakes_in_ms.map(Duration::from_millis),
            awaits: Vec::new(),
            error: None,
        }
    }

    /// Adds the sources of an open wait, from a store's column.
    #[doc(hidden)]
    #[must_use]
    pub fn awaiting(self, sources: Option<&str>) -> Self {
        Self { awaits: sources.unwrap_or_default().lines().map(Into::into).collect(), ..self }
    }
}
