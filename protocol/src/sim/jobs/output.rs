//! The effects of a simulated node on its world.

use std::sync::Arc;

use super::messages::{Call, Message, Part, RequestId, StepBegan};
use super::runner::Turn;
use crate::hint::Hint;
use crate::id::{Generation, JobId, NodeId, Owner};
use crate::jobs::outcomes::{Answer, WaiterId};
use crate::load::Load;
use crate::member::Member;
use crate::schedule;
use crate::wire::datagram::Body;
use crate::wire::stream::Offer;

/// What a node asks of its surroundings.
#[derive(Clone, Debug)]
pub enum Output {
    /// A message of one part to another.
    Post(Part, Message),
    /// A request to the store.
    Ask(Call),
    /// Two requests that the store applies directly after each other.
    AskBoth(Box<[Call; 2]>),
    /// A request of the scheduler to the store.
    AskOfSchedules(schedule::messages::Call),
    /// A hint to a peer, by datagram.
    Hint(NodeId, Body),
    /// A hint through the store, to one node or to all.
    Relay(Option<NodeId>, Hint),
    /// A frame to the host of a peer's actors.
    Frame(NodeId, crate::durable::Frame),
    /// The result of a call that was never a stored message.
    Answered(JobId, Arc<str>),
    /// A request to a victim: its number, the most jobs, the load of the thief.
    Steal(Member, u32, u32, Load),
    /// The answer to a thief.
    Offer(RequestId, Offer),
    /// To a victim: which jobs of an offer the thief got.
    Settle(NodeId, u64, Vec<JobId>),
    /// Connections to victims are closed.
    Disconnect,
    /// A handler was polled.
    Polled(Turn),
    /// A flow has begun a step.
    StepBegan(StepBegan),
    /// What became of a job that was to be accepted: the job that the store has for it, which is another one
    /// where that has its unique key.
    Accepted(JobId, Result<JobId, Refused>),
    /// What somebody who awaits a job is told.
    Outcome(WaiterId, Answer),
    /// Check whether the process of this lease has exited.
    CheckProcess(Owner),
    /// The node has a new generation.
    GenerationChanged(Generation),
    /// Stop: another process has the node's name.
    Yield(Generation),
    /// A handler has ended the process.
    Crashed,
}

/// A job was not accepted, as far as its node knows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Refused;
