//! The inputs and effects of the executor.

use std::sync::Arc;
use std::time::Duration;

use super::chunks::Seat;
use super::report::{Assignment, Completions, Receipt, Report, Serial};
use crate::id::Generation;
use crate::job::{AttemptEnd, Claim, ClaimedJob, Recorded};
use crate::peers::Peers;
use crate::store::{StoreError, StoreResult};

/// What an executor is told.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Input {
    /// A job to run.
    Run(Assignment),
    /// Unstarted jobs to run in one slot. They spend one credit, which is that of the last job.
    RunChunk(Vec<Assignment>),
    /// The completions of a [`Report::Handover`] have to go alone: there is no claim, or it has failed.
    Record(Vec<Serial>),
    /// The answer to [`Report::Outlasted`]: this number of credits comes back unspent.
    Repaid(usize),
    /// The answer to [`Effect::Start`].
    StartAnswered {
        /// Which job.
        serial: Serial,
        /// Whether it is running now, by the store. False as well where the store never will start it.
        may_run: bool,
    },
    /// The store did not do what [`Effect::Start`] asks, and may later: it is asked again, unless the node's lease
    /// is about to end.
    StartFailed {
        /// Which job.
        serial: Serial,
    },
    /// A handler is about to be reported as failed, and has logged these events.
    Logged {
        /// Which job.
        serial: Serial,
        /// The events, as a JSON array.
        log: Arc<str>,
    },
    /// A handler that was begun has returned.
    Returned {
        /// Which job.
        serial: Serial,
        /// How the attempt ended.
        end: AttemptEnd,
    },
    /// A flow waits, and wants to stay in memory without its slot. [`Effect::Slot`] is the answer.
    Rest {
        /// Which job.
        serial: Serial,
    },
    /// A flow that rests needs a slot again. [`Effect::Slot`] follows when it has one.
    Resume {
        /// Which job.
        serial: Serial,
    },
    /// A handler that was begun was dropped, for the lease of its generation is over.
    LeaseRanOut {
        /// Which job.
        serial: Serial,
    },
    /// The answer to [`Effect::Finish`].
    FinishAnswered {
        /// Which job.
        serial: Serial,
        /// What the store did.
        outcome: FinishOutcome,
    },
    /// The answer to [`Effect::Recall`]: the handler had not begun, and will not. Those that had give none.
    Recalled {
        /// Which job.
        serial: Serial,
    },
    /// A handler keeps its shard from turning.
    Blocked {
        /// Which one, counted from 0.
        shard: usize,
        /// By which job.
        serial: Serial,
    },
    /// The shard turns again.
    Unblocked {
        /// Which one.
        shard: usize,
    },
    /// The other members have changed.
    Peers(Arc<Peers>),
    /// The lease is lost: no handler may be polled again.
    CancelAll,
    /// Somebody has cancelled the jobs of these claims. May be said again.
    Cancelled(Vec<Claim>),
    /// The store does not have these claims for this node, so their handlers should stop.
    Disowned(Vec<Claim>),
    /// The answer to [`Effect::Unstart`].
    Unstarted {
        /// Which job.
        serial: Serial,
        /// Whether the store has answered. Else it is asked again, unless the node's lease is about to end.
        is_done: bool,
    },
    /// Begin nothing more: what has not begun is the store's again. Somebody waits until no job is here,
    /// in whatever stage.
    AwaitIdle,
    /// Stops or resumes starting jobs. During a pause, the jobs that peers can run are released.
    Paused(bool),
    /// The answer to [`Effect::RequestFlush`]: the batched requests and credits can be sent.
    Flush,
}

impl Input {
    /// Translates the store's response to an [`Effect::Start`] into one input per job.
    pub fn of_starts(serials: &[Serial], answer: &StoreResult<Vec<bool>>) -> Vec<Self> {
        let input = |(nth, &serial): (usize, &Serial)| match answer {
            Ok(started) => Self::StartAnswered { serial, may_run: started.get(nth) == Some(&true) },
            Err(error) if error.is_retryable() => Self::StartFailed { serial },
            Err(_) => Self::StartAnswered { serial, may_run: false },
        };
        serials.iter().enumerate().map(input).collect()
    }

    /// Translates the store's response to an [`Effect::Unstart`].
    pub fn of_unstart(serial: Serial, answer: &StoreResult<usize>) -> Self {
        // What the store will never do ends with the lease.
        Self::Unstarted { serial, is_done: !answer.as_ref().is_err_and(StoreError::is_retryable) }
    }

    /// Translates the store's response to completions, whether they were sent alone or with a claim.
    pub fn of_ends(receipt: &Receipt, answer: &StoreResult<Vec<bool>>) -> Vec<Self> {
        let Receipt { serials, is_handed_over } = receipt;
        if *is_handed_over && answer.is_err() {
            // The fault may lie with the claim.
            return vec![Self::Record(serials.clone())];
        }
        let input = |(nth, &serial): (usize, &Serial)| {
            let outcome = match answer {
                Ok(recorded) if recorded.get(nth) == Some(&true) => FinishOutcome::Recorded,
                Ok(_) => FinishOutcome::TooLate,
                Err(error) if error.is_retryable() => FinishOutcome::NotYet,
                Err(StoreError::Unusable(_)) if serials.len() > 1 => FinishOutcome::BatchRejected,
                Err(StoreError::Unusable(reason)) => FinishOutcome::Rejected(reason.clone()),
                Err(_) => FinishOutcome::Never,
            };
            Self::FinishAnswered { serial, outcome }
        };
        serials.iter().enumerate().map(input).collect()
    }
}

/// What became of an attempt's end in the store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FinishOutcome {
    /// It is recorded.
    Recorded,
    /// The job has a new owner: this end counts no more.
    TooLate,
    /// The store did not take it, and may later.
    NotYet,
    /// The store has rejected its batch. The fault may lie with another completion.
    BatchRejected,
    /// The store has rejected this completion alone, for this reason.
    Rejected(String),
    /// The store is gone or has stopped, so the node is stopping.
    Never,
}

/// What an executor asks for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Effect {
    /// Send [`Input::Flush`] once the inputs that have already arrived are handled.
    RequestFlush,
    /// Answer a flow's [`Input::Rest`] or [`Input::Resume`].
    Slot {
        /// Which job.
        serial: Serial,
        /// Whether the request has taken effect.
        is_granted: bool,
    },
    /// Mark these jobs as started in the store. [`Input::of_starts`] translates the response.
    Start {
        /// The jobs, in the order of their claims.
        serials: Vec<Serial>,
        /// The generation that holds the claims.
        generation: Generation,
        /// The claims.
        claims: Vec<Claim>,
    },
    /// Begin the job's handler, and poll it while the generation's lease holds;
    /// [`Input::Returned`] or [`Input::LeaseRanOut`] is the answer.
    Begin {
        /// Which job.
        serial: Serial,
        /// The job.
        job: Arc<ClaimedJob>,
        /// The generation that holds the claim.
        generation: Generation,
        /// How long it was in the deque.
        waited: Duration,
        /// Whether it came from another node's deque.
        stolen: bool,
        /// The arbiter that it runs on, counted from 0.
        shard: usize,
        /// Its place in a chunk, whose jobs all begin together on that arbiter.
        seat: Option<Seat>,
    },
    /// Take the job's handler back if it has not begun; [`Input::Recalled`] is the answer then.
    Recall {
        /// Which job.
        serial: Serial,
    },
    /// Tell the job's handler that the job is cancelled, and drop it if it does not return soon;
    /// [`Input::Returned`] is the answer either way.
    Cancel {
        /// Which job.
        serial: Serial,
    },
    /// Drop the job's handler. It gives no answer any more.
    Abort {
        /// Which job.
        serial: Serial,
    },
    /// Record these completions in the store. [`Input::of_ends`] translates the response.
    Finish(Completions),
    /// Take back the start of a job that was never begun. [`Input::of_unstart`] translates the response.
    Unstart {
        /// Which job.
        serial: Serial,
        /// The generation that started it.
        generation: Generation,
        /// The claim that it was started by.
        claim: Claim,
        /// See [`Unstart::due_for`](crate::store::Unstart::due_for).
        due_for: Option<Duration>,
    },
    /// Send these to the dispatcher. This is the last effect of a turn.
    Reports(Vec<Report>),
    /// An attempt is over, and its end recorded.
    Ended {
        /// The job.
        job: Arc<ClaimedJob>,
        /// Whether it came from another node's deque.
        stolen: bool,
        /// How long its handler ran.
        ran: Duration,
        /// Its outcome; `None` when it is to be tried again.
        recorded: Option<Recorded>,
        /// How long it is until then.
        again_in: Option<Duration>,
        /// What failed, if anything did.
        error: Option<String>,
        /// Whether the handler has failed; one that snoozes or is cut off has not.
        failed: bool,
    },
    /// Give back a claim that was not started, and will not be started here.
    Release {
        /// The claim.
        claim: Claim,
        /// The generation that holds it.
        generation: Generation,
    },
    /// No job is here: to be told to all who have asked by [`Input::AwaitIdle`].
    Idle,
}
