//! The inputs and effects of a host.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use crate::dispatch::host_event::HostEvent;
use crate::durable::frame::{HostFrame, Reply};
use crate::durable::turn::{TurnOutcome, TurnTask};
use crate::fair::StoredWeights;
use crate::id::{Generation, NodeId, Tenant};
use crate::job::{Claim, ClaimedJob, Disposition, JobSpec};
use crate::store::actors::state::StateKey;
use crate::store::actors::turns::{CloseOutcome, CloseTurns, OpenTurns, OpenedTurn};
use crate::store::flows::signals::PostSignal;
use crate::store::jobs::affinity::{Claimed, Route, Routed};
use crate::store::{
    ClaimDue, Finish, Insert, Inserted, JobRow, Lookup, NextDue, Release, Start, StoreError,
    StoreResult, Upcoming,
};
use crate::wire::nudge::Nudge;

/// An input of the host.
#[derive(Clone, Debug)]
#[allow(clippy::large_enum_variant, reason = "a box would cost every call an allocation")]
pub enum Input {
    /// A caller on this node awaits the result of a job. It gets one [`Effect::Reply`].
    Call {
        /// Identifies the caller.
        caller: u64,
        /// The job.
        job: JobSpec,
        /// Whether the caller is a handler or a singleton. A draining node still serves the calls
        /// of both.
        is_of_handler: bool,
    },
    /// A calling handler or singleton has stopped waiting. This follows every reply to such a
    /// caller except [`Reply::Done`].
    HandlerLeft(u64),
    /// Another node has sent a frame.
    Frame(NodeId, HostFrame),
    /// Frames to or from the given peer might have been lost.
    LinkLost(NodeId),
    /// The dispatcher has sent an event.
    HostEvent(HostEvent),
    /// The store has responded.
    Response(Response),
    /// The task with this number has ended.
    Ran(u64, TurnOutcome),
    /// This node holds a claim on a message or a timer.
    Claimed(ClaimedJob),
    /// The running jobs of these claims are cancelled.
    Cancelled(Vec<Claim>),
    /// The wall-clock time, in milliseconds since the Unix epoch.
    Time(u64),
    /// The stored weights of tenants have changed.
    Weights(StoredWeights),
    /// The node has a lease of this generation.
    Generation(Generation),
    /// The lease has ended. No turn runs before the next generation.
    CancelAll,
    /// The node is draining. It finishes the messages that it has, and then emits [`Effect::Idle`].
    Close,
}

/// A request to the store. Each gets the [`Response`] of the same name.
#[derive(Clone, Debug)]
#[allow(missing_docs, reason = "each has the name of its request")]
pub enum HostRequest {
    Lookup(Lookup),
    Open(OpenTurns),
    Close(CloseTurns),
    Start(Start),
    Finish(Finish),
    Release(Release),
    /// An insert, numbered because several can be in flight.
    Insert(u64, Insert),
    Claim(ClaimDue),
    NextDue(NextDue),
    Route(Route),
}

/// The response to a [`HostRequest`].
#[derive(Clone, Debug)]
#[allow(missing_docs, reason = "each has the name of its request")]
pub enum Response {
    Lookup(StoreResult<Vec<JobRow>>),
    Open(StoreResult<Vec<OpenedTurn>>),
    Close(StoreResult<Vec<CloseOutcome>>),
    Start(StoreResult<Vec<bool>>),
    Finish(StoreResult<Vec<bool>>),
    Release(StoreResult<usize>),
    Insert(u64, StoreResult<Vec<Inserted>>),
    Claim(StoreResult<Claimed>),
    NextDue(StoreResult<Upcoming>),
    Route(StoreResult<Routed>),
}

impl Response {
    /// Returns the error if the request has failed.
    pub fn error(&self) -> Option<&StoreError> {
        match self {
            Self::Lookup(it) => it.as_ref().err(),
            Self::Open(it) => it.as_ref().err(),
            Self::Close(it) => it.as_ref().err(),
            Self::Start(it) | Self::Finish(it) => it.as_ref().err(),
            Self::Release(it) => it.as_ref().err(),
            Self::Insert(_, it) => it.as_ref().err(),
            Self::Claim(it) => it.as_ref().err(),
            Self::NextDue(it) => it.as_ref().err(),
            Self::Route(it) => it.as_ref().err(),
        }
    }
}

/// An effect of the host.
#[derive(Clone, Debug)]
pub enum Effect {
    /// Send a request to the store.
    Store(HostRequest),
    /// Run a [turn](crate::durable::Turn), and answer with [`Input::Ran`].
    Run(TurnTask),
    /// Notify the first message of a task that the message is cancelled. The value is the task's
    /// number.
    Cancel(u64),
    /// Drop the task with this number. It needs no answer.
    Abort(u64),
    /// Try to decode an actor's record, and send the answer to `peer` as a [`HostFrame::Inspected`].
    Inspect {
        /// The node that asks.
        peer: NodeId,
        /// Identifies the peer's question.
        question: u64,
        /// The name of an actor type that this node hosts.
        actor: Arc<str>,
        /// The record.
        record: Arc<str>,
    },
    /// Send a frame to another node.
    Send(NodeId, HostFrame),
    /// Let the dispatcher nudge a node, which may be this one.
    Nudge(NodeId, Nudge),
    /// Make the dispatcher reject new messages of exactly these tenants. Each value is the waiting
    /// time of the tenant's stored messages.
    Shed(BTreeMap<Tenant, Duration>),
    /// Answer a caller on this node.
    Reply(u64, Reply),
    /// Report an event.
    Event(Event),
    /// The host is closed and has nothing left to do.
    Idle,
}

/// An event for logs, metrics and the callers that await stored messages.
#[derive(Clone, Debug)]
pub enum Event {
    /// A call has become a job in the store.
    Accepted(Arc<JobSpec>),
    /// An attempt has started. For a message without a claim, this is reported only after its
    /// commit.
    Began(Arc<ClaimedJob>),
    /// An attempt's outcome is committed.
    Ended {
        /// The attempt.
        job: Arc<ClaimedJob>,
        /// The outcome of the attempt.
        disposition: Disposition,
        /// How long the handler ran.
        ran: Duration,
        /// Whether the caller gets the result as a [`Reply`].
        is_answered: bool,
    },
    /// An actor's state was read from the store.
    Loaded(StateKey),
    /// Neither this node nor a peer can read an actor's state.
    Unreadable(StateKey),
    /// A repeating timer was delayed because its last message became a dead letter through node
    /// crashes. The values are the timer's new job and the delay.
    TimerDelayed(Arc<JobSpec>, Duration),
    /// The receiver of an actor's signal is unknown or has finished.
    Undelivered(StateKey, PostSignal),
}
