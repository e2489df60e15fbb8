//! The inputs and effects of the executor.

use std::sync::Arc;
use std::time::Duration;

use super::chunks::ChunkPosition;
use super::report::{Assignment, CompletionBatch, ExecutorReport, FinishReceipt, Serial};
use crate::id::Generation;
use crate::job::{AttemptEnd, Claim, ClaimedJob, Recorded};
use crate::routing::peers::Peers;
use crate::store::{StoreError, StoreResult};

/// An input to the executor.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Input {
    /// A job to run.
    Run(Assignment),
    /// Unstarted jobs to run in one slot. Together they spend one credit, which the last job holds.
    RunChunk(Vec<Assignment>),
    /// Makes the executor itself record the completions of a [`ExecutorReport::Handover`]. The
    /// dispatcher sends this if it has no claim to carry the completions, or if that claim has
    /// failed.
    Record(Vec<Serial>),
    /// The answer to [`ExecutorReport::Outlasted`]: the dispatcher returns this many unspent
    /// credits.
    Repaid(usize),
    /// The answer to [`Effect::Start`].
    StartAnswered {
        /// The job's serial number in this executor.
        serial: Serial,
        /// Whether the store has marked the job as running. Also `false` after a permanent store
        /// error.
        may_run: bool,
    },
    /// [`Effect::Start`] failed with a transient error. It is retried unless the node is shutting
    /// down.
    StartFailed {
        /// The job's serial number in this executor.
        serial: Serial,
    },
    /// A handler is about to be reported as failed, and has logged these events.
    Logged {
        /// The job's serial number in this executor.
        serial: Serial,
        /// The events, as a JSON array.
        log: Arc<str>,
    },
    /// A handler has returned.
    Returned {
        /// The job's serial number in this executor.
        serial: Serial,
        /// How the attempt ended.
        end: AttemptEnd,
    },
    /// A flow waits, and wants to stay in memory without its slot. [`Effect::Slot`] is the answer.
    Rest {
        /// The job's serial number in this executor.
        serial: Serial,
    },
    /// A resident flow needs a slot again. [`Effect::Slot`] follows when it has one.
    Resume {
        /// The job's serial number in this executor.
        serial: Serial,
    },
    /// A running handler was dropped because its generation's lease has expired.
    LeaseExpired {
        /// The job's serial number in this executor.
        serial: Serial,
    },
    /// The answer to [`Effect::Finish`].
    FinishAnswered {
        /// The job's serial number in this executor.
        serial: Serial,
        /// The store's response.
        outcome: FinishOutcome,
    },
    /// [`Effect::Recall`] succeeded before the handler's first poll. A failed recall has no reply.
    Recalled {
        /// The job's serial number in this executor.
        serial: Serial,
    },
    /// A handler is blocking its shard's thread.
    Blocked {
        /// The shard's index.
        shard: usize,
        /// The blocking job.
        serial: Serial,
    },
    /// A shard is no longer blocked.
    Unblocked {
        /// The shard's index.
        shard: usize,
    },
    /// A blocking handler keeps running although its attempt has stopped waiting for it, or has
    /// finally returned.
    Abandoned {
        /// The claim under which the handler began.
        claim: Claim,
        /// Whether the handler still runs.
        is_running: bool,
    },
    /// The other members have changed.
    Peers(Arc<Peers>),
    /// The lease is lost: no handler may be polled again.
    CancelAll,
    /// The jobs of these claims have been cancelled. Duplicates are ignored.
    Cancelled(Vec<Claim>),
    /// The store does not list these claims as this node's, so their handlers should stop.
    Disowned(Vec<Claim>),
    /// The answer to [`Effect::Unstart`].
    Unstarted {
        /// The job's serial number in this executor.
        serial: Serial,
        /// `false` after a transient error. The request is then retried unless the node is shutting
        /// down.
        is_done: bool,
    },
    /// Stops starting jobs, and releases those that are not running yet. [`Effect::Idle`] follows
    /// once no job remains.
    AwaitIdle,
    /// Pauses or resumes the starting of jobs. While paused, the executor releases the waiting jobs
    /// that peers can run.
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
        // A permanent error is not retried. The claim then remains until the lease ends.
        Self::Unstarted { serial, is_done: !answer.as_ref().is_err_and(StoreError::is_retryable) }
    }

    /// Translates the store's response to completions, whether they were sent alone or with a claim.
    pub fn of_ends(receipt: &FinishReceipt, answer: &StoreResult<Vec<bool>>) -> Vec<Self> {
        let FinishReceipt { serials, is_handed_over } = receipt;
        if *is_handed_over && answer.is_err() {
            // The claim in the same request may have caused the error, so send the completions
            // again without it.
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

/// The outcome of recording an attempt's result in the store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FinishOutcome {
    /// The result is recorded.
    Recorded,
    /// The job has a new owner, so the result is discarded.
    TooLate,
    /// The request failed with a transient error.
    NotYet,
    /// The store has rejected the whole batch, possibly because of another job's completion.
    BatchRejected,
    /// The store has rejected this completion although it was sent by itself. Contains the reason.
    Rejected(String),
    /// The store is gone or has stopped, so the node is stopping.
    Never,
}

/// An action that the executor requests from its driver.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Effect {
    /// Send [`Input::Flush`] once the inputs that have already arrived are handled.
    RequestFlush,
    /// Answer a flow's [`Input::Rest`] or [`Input::Resume`].
    Slot {
        /// The job's serial number in this executor.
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
    /// [`Input::Returned`] or [`Input::LeaseExpired`] is the answer.
    Begin {
        /// The job's serial number in this executor.
        serial: Serial,
        /// The job.
        job: Arc<ClaimedJob>,
        /// The generation that holds the claim.
        generation: Generation,
        /// How long the job was in the deque.
        waited: Duration,
        /// Whether the job was stolen from another node.
        stolen: bool,
        /// The index of the shard that runs the handler.
        shard: usize,
        /// The job's position in its chunk. All jobs of a chunk start together on one shard.
        chunk_position: Option<ChunkPosition>,
    },
    /// Withdraw the job's handler if it has not been polled yet. On success, [`Input::Recalled`] is
    /// the answer.
    Recall {
        /// The job's serial number in this executor.
        serial: Serial,
    },
    /// Notify the job's handler that the job is cancelled. Drop the handler if it does not return
    /// soon. [`Input::Returned`] is the answer either way.
    Cancel {
        /// The job's serial number in this executor.
        serial: Serial,
    },
    /// Drop the job's handler. There is no answer.
    Abort {
        /// The job's serial number in this executor.
        serial: Serial,
    },
    /// Record these completions in the store. [`Input::of_ends`] translates the response.
    Finish(CompletionBatch),
    /// Undo the recorded start of a job whose handler never ran. [`Input::of_unstart`] translates
    /// the response.
    Unstart {
        /// The job's serial number in this executor.
        serial: Serial,
        /// The generation that started the job.
        generation: Generation,
        /// The job's claim.
        claim: Claim,
        /// See [`Unstart::due_for`](crate::store::Unstart::due_for).
        due_for: Option<Duration>,
    },
    /// Send these reports to the dispatcher. This effect comes after all other pending effects.
    Reports(Vec<ExecutorReport>),
    /// An attempt has finished, and its result is recorded.
    Ended {
        /// The job.
        job: Arc<ClaimedJob>,
        /// Whether the job was stolen from another node.
        stolen: bool,
        /// How long the handler ran.
        ran: Duration,
        /// The job's outcome, or `None` if it will run again.
        recorded: Option<Recorded>,
        /// The delay until the job runs again.
        again_in: Option<Duration>,
        /// The error message, if any.
        error: Option<String>,
        /// Whether the handler failed. A snooze or an abort is not a failure.
        failed: bool,
        /// Whether a flow waits for the next try of a step.
        is_step_backoff: bool,
    },
    /// A run of a flow has succeeded, and the next one is due. [`Effect::Ended`] follows.
    Continued {
        /// The flow.
        job: Arc<ClaimedJob>,
        /// How long the handler ran.
        ran: Duration,
    },
    /// Release a claim whose job has not started, and will not start on this node.
    Release {
        /// The claim.
        claim: Claim,
        /// The generation that holds the claim.
        generation: Generation,
    },
    /// The executor holds no more jobs. Notify every sender of [`Input::AwaitIdle`].
    Idle,
}
