//! The messages that the parts of a simulated node send to each other and to the store.
//!
//! A part corresponds to one production actor: its state machine and the code around it. Messages
//! from one part to another are delayed but stay in order.

use std::sync::Arc;

use crate::durable::host;
use crate::id::{JobId, Owner};
use crate::job::JobSpec;
use crate::jobs::audit::Audit;
use crate::jobs::deque::InsertBatch;
use crate::jobs::executor::{self, Receipt, Serial};
use crate::jobs::nudge::Nudge;
use crate::jobs::{deque, lease, outcomes, steal};
use crate::links::Observation;
use crate::load::Load;
use crate::membership::MembershipEvent;
use crate::schedule;
use crate::store::actors::CloseTurn;
use crate::store::affinity::{Claimed, Route};
use crate::store::output::{AppendOutput, Appended, Chunk, ReadOutput};
use crate::store::resume::{Events, ReadEvents};
use crate::store::runs::{Continue, Continued, ReadFlow, StoredFlow};
use crate::store::{
    Cancel, ClaimDue, ClaimsOf, Finish, HandlersOf, Holdings, Insert, Inserted, Leases, Lookup,
    NextDue, Readopt, Reap, Register, Release, Renew, Retake, Retire, SaveStep, Saved, Start,
    StoreResult, Transfer, Transferred, Unserved, Unstart,
};
use crate::time::Instant;
use crate::wire::datagram::{Body, Datagram};

/// Who receives a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Part {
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
    /// To the deque.
    Deque(ToDeque),
    /// To the stealer.
    Stealer(ToStealer),
    /// To the executor.
    Executor(executor::Input),
    /// Several inputs that reach the executor in one message.
    ExecutorBatch(Vec<executor::Input>),
    /// To a handler.
    Handler(Serial, ToHandler),
    /// To a running flow: the source with this digest may be ready.
    Hint(JobId, u32),
    /// An audit on its way from the deque to the executor.
    AuditExecutor(Audit),
    /// To the keeper of leases.
    Leases(lease::Input),
    /// The unstarted claims of a dead member, which the keeper of leases releases.
    ClaimsOfDead(Release),
    /// To the collector of outcomes.
    Outcomes(outcomes::Input),
    /// To the host of actors.
    Actors(ToActors),
    /// To the scheduler.
    Schedules(schedule::messages::Input),
}

impl Message {
    /// Who receives it.
    pub fn part(&self) -> Part {
        match self {
            Self::Deque(_) => Part::Deque,
            Self::Stealer(_) => Part::Stealer,
            Self::Executor(_)
            | Self::ExecutorBatch(_)
            | Self::AuditExecutor(_)
            | Self::Hint(..)
            | Self::Handler(..) => Part::Executor,
            Self::Leases(_) | Self::ClaimsOfDead(_) => Part::Leases,
            Self::Outcomes(_) => Part::Outcomes,
            Self::Schedules(_) => Part::Schedules,
            Self::Actors(_) => Part::Actors,
        }
    }
}

/// To the host of actors.
#[derive(Clone, Debug)]
pub enum ToActors {
    /// A client calls an actor.
    Call(Box<JobSpec>),
    /// An input of its machine.
    Input(Box<host::Input>),
    /// The inputs of a batch are in, so their effects are carried out.
    Flush,
    /// An audit, or the cancellation of all handlers, on its way from the executor to the keeper of leases.
    Leases(lease::Input),
    /// The node begins to drain.
    Drain,
}

/// To the deque.
#[derive(Clone, Debug)]
pub enum ToDeque {
    /// Accept a job. Answered by [`Output::Accepted`](super::Output::Accepted).
    Enqueue(JobSpec),
    /// The turn has ended, so the accepted jobs are sent to the store.
    FlushInserts,
    /// The store's response to an insert.
    Inserted(InsertBatch<JobId>, StoreResult<Vec<Inserted>>),
    /// An input of its machine.
    Input(deque::Input),
    /// The store's response to a claim.
    Claimed(StoreResult<Claimed>),
    /// The stealer requests capacity permits.
    AcquirePermits,
    /// A thief asks.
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
    /// To the request of a flow with this number.
    Saved(usize, StoreResult<Reply>),
}

/// The store's response to a flow.
#[derive(Clone, Debug)]
pub enum Reply {
    /// To the read of its steps.
    Flow(StoredFlow),
    /// To the read of the events that it has missed.
    Events(Events),
    /// To a step.
    Saved(Saved),
    /// To the end of its run.
    Continued(Continued),
    /// To the read of its output.
    Chunks(Vec<Chunk>),
    /// To a chunk of its output.
    Appended(Vec<Appended>),
}

/// A step that a flow has begun, and not only replayed.
#[derive(Clone, Debug)]
pub struct StepBegan {
    /// The flow.
    pub job: JobId,
    /// The number of its run.
    pub run: u32,
    /// The name of the step.
    pub step: String,
    /// The steps that the handler had passed before, in order, each with its result or handled failure.
    pub history: Vec<(String, Arc<str>)>,
}

/// A thief's request.
#[derive(Clone, Copy, Debug)]
pub struct RequestId(pub u64);

/// What a thief asks of a victim.
#[derive(Clone, Debug)]
pub struct Surrender {
    /// The request.
    pub request: RequestId,
    /// The thief.
    pub thief: Owner,
    /// The thief's number for the request.
    pub seq: u32,
    /// The most jobs to offer.
    pub max: usize,
    /// The thief's load.
    pub load: Load,
}

/// To the stealer.
#[derive(Clone, Debug)]
pub enum ToStealer {
    /// An input of its machine.
    Input(steal::Input),
    /// The store has nothing for these capacity permits; or they are those that were asked for.
    FindWork(usize),
    /// What became of a transfer.
    Transferred(Owner, u64, StoreResult<Vec<Transferred>>),
    /// The claims that the store lists for this node.
    ReadBack(Owner, u64, StoreResult<Holdings>),
}

/// A request to the store, with what the part that asks needs to know of it when it is answered.
#[derive(Clone, Debug)]
pub enum Call {
    /// By the deque.
    Insert(InsertBatch<JobId>, Insert),
    /// By the deque.
    Retake(u64, Retake),
    /// By the deque.
    Claim(ClaimDue),
    /// By the deque.
    NextDue(NextDue),
    /// By the deque.
    Route(Route),
    /// By the stealer.
    Transfer(u64, Transfer),
    /// By the stealer, of a transfer from this victim.
    ReadBack(Owner, u64, ClaimsOf),
    /// By the executor.
    Start(Vec<Serial>, Start),
    /// By the executor.
    Finish(Receipt, Finish),
    /// By the executor.
    Unstart(Serial, Unstart),
    /// By a flow, as its request with this number.
    Step(Serial, usize, SaveStep),
    /// By a flow, as its request with this number.
    ReadFlow(Serial, usize, ReadFlow),
    /// By a flow, as its request with this number.
    ReadEvents(Serial, usize, ReadEvents),
    /// By a flow, as its request with this number.
    Continue(Serial, usize, Continue),
    /// By a flow, as its request with this number.
    ReadOutput(Serial, usize, ReadOutput),
    /// By a flow, as its request with this number.
    AppendOutput(Serial, usize, AppendOutput),
    /// By nobody who awaits the answer.
    Release(Release),
    /// By the deque.
    HandlersOf(HandlersOf),
    /// By the deque.
    Unserved(Unserved),
    /// By the keeper of leases.
    Renew(Instant, Renew),
    /// By the keeper of leases.
    Register(Register),
    /// By the keeper of leases.
    Leases(Leases),
    /// By the keeper of leases.
    Reap(Reap),
    /// By the keeper of leases.
    ListClaims(Instant, ClaimsOf),
    /// By the keeper of leases.
    Interrupt(Finish),
    /// By the keeper of leases.
    Readopt(Readopt),
    /// By the keeper of leases, for a dead member.
    ListClaimsOfDead(ClaimsOf),
    /// By the keeper of leases, for a dead member.
    ReleaseOfDead(Release),
    /// By the drain.
    Retire(Retire),
    /// By the collector of outcomes.
    Lookup(Lookup),
    /// By a process that uses the node.
    Cancel(Cancel),
    /// By the host of actors.
    Host(host::Request),
}

impl Call {
    /// Who asks.
    pub fn part(&self) -> Part {
        match self {
            Self::Insert(..)
            | Self::Retake(..)
            | Self::HandlersOf(_)
            | Self::Unserved(_)
            | Self::Claim(_)
            | Self::NextDue(_)
            | Self::Route(_) => Part::Deque,
            Self::Transfer(..) | Self::ReadBack(..) => Part::Stealer,
            Self::Start(..)
            | Self::Finish(..)
            | Self::Unstart(..)
            | Self::ReadFlow(..)
            | Self::ReadEvents(..)
            | Self::Continue(..)
            | Self::ReadOutput(..)
            | Self::AppendOutput(..)
            | Self::Step(..) => Part::Executor,
            Self::Release(_) => Part::Outside,
            Self::Renew(..)
            | Self::Register(_)
            | Self::Leases(_)
            | Self::Reap(_)
            | Self::ListClaims(..)
            | Self::Interrupt(_)
            | Self::ListClaimsOfDead(_)
            | Self::ReleaseOfDead(_)
            | Self::Readopt(_) => Part::Leases,
            Self::Retire(_) => Part::Outside,
            Self::Lookup(_) => Part::Outcomes,
            Self::Cancel(_) => Part::Outside,
            Self::Host(_) => Part::Actors,
        }
    }

    /// Returns the jobs that the request may insert outside turns.
    fn new_jobs(&self) -> &[crate::store::NewJob] {
        match self {
            Self::Insert(_, insert) | Self::Host(host::Request::Insert(_, insert)) => &insert.jobs,
            Self::Step(_, _, step) => &step.jobs,
            _ => &[],
        }
    }

    /// Returns the turns of actors that the request may commit.
    pub fn turns(&self) -> &[Arc<CloseTurn>] {
        match self {
            Self::Host(host::Request::Close(request)) => &request.turns,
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

    /// Whether the caller is built for an answer that says neither yes nor no.
    pub(crate) fn bears_doubt(&self) -> bool {
        match self {
            // The executor must know of every job that was started.
            Self::Insert(_, insert) => insert.jobs.iter().all(|job| !job.start),
            Self::Claim(claim) => claim.start == 0,
            Self::Transfer(..) | Self::ReadBack(..) | Self::Retake(..) | Self::Readopt(_) => true,
            _ => false,
        }
    }
}

/// The message that a hint by datagram is to its part; none if it is of membership.
pub(in crate::sim) fn of_datagram(datagram: &Datagram) -> Option<Message> {
    Some(match &datagram.body {
        Body::Nudge { priority, due_in_ms } => {
            let nudge = Nudge::of_peer(*priority, *due_in_ms);
            Message::Deque(ToDeque::Input(deque::Input::Nudged(nudge)))
        }
        Body::SurplusHint { stealable } => {
            let (from, stealable) = (datagram.from.node.clone(), *stealable);
            Message::Stealer(ToStealer::Input(steal::Input::Hint { from, stealable }))
        }
        Body::Finished { jobs } => Message::Outcomes(outcomes::Input::EndedElsewhere(jobs.clone())),
        Body::Survey(survey) => {
            let survey = deque::Input::Survey(datagram.from.node.clone(), survey.clone());
            Message::Deque(ToDeque::Input(survey))
        }
        Body::Unlinked(report) => {
            let report = Observation::Report(datagram.from.node.clone(), *report);
            Message::Leases(lease::Input::Link(report))
        }
        Body::Cancelled => Message::Leases(lease::Input::JobCancelled),
        _ => return None,
    })
}
