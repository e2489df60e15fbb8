//! The messages that the parts of a simulated node send to each other and to the store.
//!
//! A part corresponds to one production actor: its state machine and the code around it. Messages
//! from one part to another are delayed but stay in order.

use std::sync::Arc;

use crate::dispatch::audit::Audit;
use crate::dispatch::deque::{self, InsertBatch};
use crate::dispatch::executor::{self, FinishReceipt, Serial};
use crate::dispatch::{lease, outcomes, steal};
use crate::durable::host;
use crate::id::{JobId, Owner};
use crate::job::JobSpec;
use crate::member::links::LinkObservation;
use crate::member::load::Load;
use crate::membership::MembershipEvent;
use crate::schedule;
use crate::store::actors::turns::CloseTurn;
use crate::store::flows::resume::{FlowEventTimes, ReadEvents};
use crate::store::flows::runs::{Continue, Continued, ReadFlow, StoredFlow};
use crate::store::jobs::affinity::{Claimed, Route};
use crate::store::jobs::output::{AppendOutput, Appended, OutputChunk, ReadOutput};
use crate::store::{
    Cancel, ClaimDue, ClaimsOf, Finish, HandlersOf, Holdings, Insert, Inserted, Leases, Lookup,
    NextDue, Readopt, Reap, Register, Release, Renew, Retake, Retire, SaveStep, Saved, Start,
    StoreResult, Transfer, Transferred, Unserved, Unstart,
};
use crate::time::Instant;
use crate::wire::datagram::{Datagram, DatagramBody};

/// A part of a simulated node that sends and receives messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum NodePart {
    /// The member table, and the processes that use the node.
    Outside,
    /// `DequeOwner`, with the hash ring that places jobs.
    Deque,
    /// `Stealer`.
    Stealer,
    /// `TenantExecutor`.
    Executor,
    /// `LeaseKeeper`.
    Leases,
    /// `ResultCollector`.
    Outcomes,
    /// The scheduler's task.
    Schedules,
    /// `ActorHost`.
    Actors,
}

/// A message to a part of a node.
#[derive(Clone, Debug)]
pub enum Message {
    /// A message for the deque.
    Deque(ToDeque),
    /// A message for the stealer.
    Stealer(ToStealer),
    /// An input for the executor.
    Executor(executor::Input),
    /// Several inputs that reach the executor in one message.
    ExecutorBatch(Vec<executor::Input>),
    /// A store response for a handler.
    Handler(Serial, ToHandler),
    /// Notifies a running flow that an awaited signal or child may be ready. The `u32` is a hash of
    /// the mailbox source.
    Hint(JobId, u32),
    /// An audit of the node's claims, on its way from the deque to the executor.
    AuditExecutor(Audit),
    /// An input for the lease keeper.
    Leases(lease::Input),
    /// The unstarted claims of a dead member, which the lease keeper releases.
    ClaimsOfDead(Release),
    /// An input for the result collector.
    Outcomes(outcomes::Input),
    /// A message for the actor host.
    Actors(ToActors),
    /// An input for the scheduler.
    Schedules(schedule::messages::Input),
}

impl Message {
    /// Returns the part that receives this message.
    pub fn part(&self) -> NodePart {
        match self {
            Self::Deque(_) => NodePart::Deque,
            Self::Stealer(_) => NodePart::Stealer,
            Self::Executor(_)
            | Self::ExecutorBatch(_)
            | Self::AuditExecutor(_)
            | Self::Hint(..)
            | Self::Handler(..) => NodePart::Executor,
            Self::Leases(_) | Self::ClaimsOfDead(_) => NodePart::Leases,
            Self::Outcomes(_) => NodePart::Outcomes,
            Self::Schedules(_) => NodePart::Schedules,
            Self::Actors(_) => NodePart::Actors,
        }
    }
}

/// A message for the actor host.
#[derive(Clone, Debug)]
pub enum ToActors {
    /// A client calls an actor.
    CallActor(Box<JobSpec>),
    /// An input for the host's state machine.
    Input(Box<host::Input>),
    /// Dispatches the effects of a complete batch of inputs.
    Flush,
    /// An input for the lease keeper that passes through the actor host on its way from the
    /// executor: an audit of claims, or the cancellation of all handlers.
    Leases(lease::Input),
    /// The node begins to drain.
    Drain,
}

/// A message for the deque.
#[derive(Clone, Debug)]
pub enum ToDeque {
    /// Accept a job. Answered by [`Output::Accepted`](super::Output::Accepted).
    Enqueue(JobSpec),
    /// Sends the accepted jobs to the store at the end of an iteration.
    FlushInserts,
    /// The store's response to an insert.
    Inserted(InsertBatch<JobId>, StoreResult<Vec<Inserted>>),
    /// An input for the deque's state machine.
    Input(deque::Input),
    /// The store's response to a claim.
    Claimed(StoreResult<Claimed>),
    /// The application has sent a signal through this node.
    Signalled,
    /// The stealer requests deque space.
    AcquirePermits,
    /// A steal request from a thief.
    Surrender(Surrender),
    /// An audit of the claims that the store has listed.
    Audit(Audit),
    /// A member changed.
    Membership(MembershipEvent),
    /// The unlinked nodes have changed.
    Links,
}

/// The store's response to a handler.
#[derive(Clone, Debug)]
pub enum ToHandler {
    /// The response to the flow's request with this number.
    Saved(usize, StoreResult<FlowReply>),
}

/// The store's response to a flow.
#[derive(Clone, Debug)]
pub enum FlowReply {
    /// The flow's stored steps.
    Flow(StoredFlow),
    /// The events that the flow has missed.
    Events(FlowEventTimes),
    /// The result of saving a step.
    Saved(Saved),
    /// The result of continuing in a new run.
    Continued(Continued),
    /// The flow's stored output.
    Chunks(Vec<OutputChunk>),
    /// The result of appending output.
    Appended(Vec<Appended>),
}

/// A step that a flow has started to execute, as opposed to replaying it.
#[derive(Clone, Debug)]
pub struct StepBegan {
    /// The flow.
    pub job: JobId,
    /// The flow's run number.
    pub run: u32,
    /// The name of the step.
    pub step: String,
    /// The steps that the handler had passed before, in order, each with its result or handled failure.
    pub history: Vec<(String, Arc<str>)>,
}

/// The id of a steal request.
#[derive(Clone, Copy, Debug)]
pub struct RequestId(pub u64);

/// A steal request, as the victim's deque receives it.
#[derive(Clone, Debug)]
pub struct Surrender {
    /// The id of the request.
    pub request: RequestId,
    /// The thief.
    pub thief: Owner,
    /// The thief's number for the request.
    pub seq: u32,
    /// The maximum number of jobs to offer.
    pub max: usize,
    /// The thief's load.
    pub load: Load,
}

/// A message for the stealer.
#[derive(Clone, Debug)]
pub enum ToStealer {
    /// An input for the stealer's state machine.
    Input(steal::Input),
    /// Units of deque space to fill by stealing. Sent when the store has no jobs for them, or in
    /// reply to `AcquirePermits`.
    FindWork(usize),
    /// The outcome of a transfer.
    Transferred(Owner, u64, StoreResult<Vec<Transferred>>),
    /// The claims that the store lists for this node.
    ReadBack(Owner, u64, StoreResult<Holdings>),
}

/// A store request, with the context that its sender needs to handle the response.
#[derive(Clone, Debug)]
pub enum SimStoreCall {
    /// The deque inserts accepted jobs.
    Insert(InsertBatch<JobId>, Insert),
    /// The deque takes back the jobs that it had offered to a thief.
    Retake(u64, Retake),
    /// The deque claims due jobs.
    Claim(ClaimDue),
    /// The deque polls for the next due job.
    NextDue(NextDue),
    /// The deque routes jobs to their nodes.
    Route(Route),
    /// The stealer takes over the claims of the jobs that a victim has offered.
    Transfer(u64, Transfer),
    /// The stealer lists this node's claims, to learn whether a transfer from this victim took
    /// effect.
    ReadBack(Owner, u64, ClaimsOf),
    /// The executor starts jobs.
    Start(Vec<Serial>, Start),
    /// The executor stores the results of attempts.
    Finish(FinishReceipt, Finish),
    /// The executor undoes a start.
    Unstart(Serial, Unstart),
    /// A flow saves a step. The `usize` is its request number.
    Step(Serial, usize, SaveStep),
    /// A flow reads its stored steps. The `usize` is its request number.
    ReadFlow(Serial, usize, ReadFlow),
    /// A flow reads the events that it has missed. The `usize` is its request number.
    ReadEvents(Serial, usize, ReadEvents),
    /// A flow continues in a new run. The `usize` is its request number.
    Continue(Serial, usize, Continue),
    /// A flow reads its output. The `usize` is its request number.
    ReadOutput(Serial, usize, ReadOutput),
    /// A flow appends to its output. The `usize` is its request number.
    AppendOutput(Serial, usize, AppendOutput),
    /// Releases claims. The response is ignored.
    Release(Release),
    /// The deque reads a peer's handler set.
    HandlersOf(HandlersOf),
    /// The deque checks for unserved handlers.
    Unserved(Unserved),
    /// The lease keeper renews the lease.
    Renew(Instant, Renew),
    /// The lease keeper registers a new generation.
    Register(Register),
    /// The lease keeper lists all leases.
    Leases(Leases),
    /// The lease keeper reaps an expired lease.
    Reap(Reap),
    /// The lease keeper lists this node's claims for an audit.
    ListClaims(Instant, ClaimsOf),
    /// The lease keeper records interrupted attempts.
    Interrupt(Finish),
    /// The lease keeper recovers jobs that this node had claimed but was not tracking.
    Readopt(Readopt),
    /// The lease keeper lists a dead member's claims.
    ListClaimsOfDead(ClaimsOf),
    /// The lease keeper releases a dead member's unstarted claims.
    ReleaseOfDead(Release),
    /// A drained node gives up its lease.
    Retire(Retire),
    /// The result collector looks up outcomes.
    Lookup(Lookup),
    /// A client cancels jobs.
    Cancel(Cancel),
    /// A request from the actor host.
    Host(host::HostRequest),
}

impl SimStoreCall {
    /// Returns the part that sends this request.
    pub fn part(&self) -> NodePart {
        match self {
            Self::Insert(..)
            | Self::Retake(..)
            | Self::HandlersOf(_)
            | Self::Unserved(_)
            | Self::Claim(_)
            | Self::NextDue(_)
            | Self::Route(_) => NodePart::Deque,
            Self::Transfer(..) | Self::ReadBack(..) => NodePart::Stealer,
            Self::Start(..)
            | Self::Finish(..)
            | Self::Unstart(..)
            | Self::ReadFlow(..)
            | Self::ReadEvents(..)
            | Self::Continue(..)
            | Self::ReadOutput(..)
            | Self::AppendOutput(..)
            | Self::Step(..) => NodePart::Executor,
            Self::Release(_) => NodePart::Outside,
            Self::Renew(..)
            | Self::Register(_)
            | Self::Leases(_)
            | Self::Reap(_)
            | Self::ListClaims(..)
            | Self::Interrupt(_)
            | Self::ListClaimsOfDead(_)
            | Self::ReleaseOfDead(_)
            | Self::Readopt(_) => NodePart::Leases,
            Self::Retire(_) => NodePart::Outside,
            Self::Lookup(_) => NodePart::Outcomes,
            Self::Cancel(_) => NodePart::Outside,
            Self::Host(_) => NodePart::Actors,
        }
    }

    /// Returns the jobs that the request may insert, except those inserted by durable actors'
    /// turns.
    fn new_jobs(&self) -> &[crate::store::NewJob] {
        match self {
            Self::Insert(_, insert) | Self::Host(host::HostRequest::Insert(_, insert)) => {
                &insert.jobs
            }
            Self::Step(_, _, step) => &step.jobs,
            _ => &[],
        }
    }

    /// Returns the turns of actors that the request may commit.
    pub fn turns(&self) -> &[Arc<CloseTurn>] {
        match self {
            Self::Host(host::HostRequest::Close(request)) => &request.turns,
            _ => &[],
        }
    }

    /// Returns all jobs that the request may insert, in order.
    pub(crate) fn new_specs(&self) -> impl Iterator<Item = &Arc<JobSpec>> {
        let of_turns = self.turns().iter().flat_map(|turn| {
            let jobs = turn.fires.iter().map(|(_, message)| message).chain(&turn.jobs);
            turn.calls.iter().map(|(call, _)| call).chain(jobs.map(|job| &job.spec))
        });
        self.new_jobs().iter().map(|job| &job.spec).chain(of_turns)
    }

    /// Returns `true` if the sender can handle a lost response, which leaves the outcome unknown.
    pub(crate) fn tolerates_lost_response(&self) -> bool {
        match self {
            // A response that starts jobs must not be lost, because the executor must know of every
            // job that was started.
            Self::Insert(_, insert) => insert.jobs.iter().all(|job| !job.start),
            Self::Claim(claim) => claim.start == 0,
            Self::Transfer(..) | Self::ReadBack(..) | Self::Retake(..) | Self::Readopt(_) => true,
            _ => false,
        }
    }
}

/// Converts a hint datagram into a message for a part. Returns `None` for membership datagrams.
pub(in crate::sim) fn of_datagram(datagram: &Datagram) -> Option<Message> {
    Some(match &datagram.body {
        DatagramBody::Nudge(nudge) => Message::Deque(ToDeque::Input(deque::Input::Nudged(*nudge))),
        DatagramBody::SurplusHint { stealable } => {
            let (from, stealable) = (datagram.from.node.clone(), *stealable);
            Message::Stealer(ToStealer::Input(steal::Input::Hint { from, stealable }))
        }
        DatagramBody::Finished { jobs } => {
            Message::Outcomes(outcomes::Input::EndedElsewhere(jobs.clone()))
        }
        DatagramBody::Survey(survey) => {
            let survey = deque::Input::Survey(datagram.from.node.clone(), survey.clone());
            Message::Deque(ToDeque::Input(survey))
        }
        DatagramBody::Unlinked(report) => {
            let report = LinkObservation::Report(datagram.from.node.clone(), *report);
            Message::Leases(lease::Input::Link(report))
        }
        DatagramBody::Cancelled => Message::Leases(lease::Input::JobCancelled),
        _ => return None,
    })
}
