//! The effects of a simulated node on its world.

use std::sync::Arc;

use super::messages::{Message, NodePart, RequestId, SimStoreCall, StepBegan};
use super::runner::HandlerPoll;
use crate::dispatch::outcomes::{AwaitReply, WaiterId};
use crate::id::{Generation, JobId, NodeId, Owner};
use crate::member::Member;
use crate::member::load::Load;
use crate::schedule;
use crate::wire::datagram::DatagramBody;
use crate::wire::hint::Hint;
use crate::wire::stream::Offer;

/// An effect of a node's job state machines, which the world executes.
#[derive(Clone, Debug)]
pub enum Output {
    /// A message from one part to another.
    Post(NodePart, Message),
    /// A request to the store.
    Ask(SimStoreCall),
    /// Two requests that the store applies directly after each other.
    AskBoth(Box<[SimStoreCall; 2]>),
    /// A request of the scheduler to the store.
    AskOfSchedules(schedule::messages::ScheduleCall),
    /// A hint to a peer, by datagram.
    Hint(NodeId, DatagramBody),
    /// A hint to send through the store, either to one node or, if `None`, to all nodes.
    Relay(Option<NodeId>, Hint),
    /// A frame for a peer's actor host.
    Frame(NodeId, crate::durable::HostFrame),
    /// The result of an actor call that ran without first being stored as a message.
    Answered(JobId, Arc<str>),
    /// A steal request: the victim, the sequence number, the maximum number of jobs, and the
    /// thief's load.
    Steal(Member, u32, u32, Load),
    /// The answer to a thief.
    Offer(RequestId, Offer),
    /// Reports to a victim which jobs of an offer the thief got.
    Settle(NodeId, u64, Vec<JobId>),
    /// Close all connections to steal victims.
    Disconnect,
    /// A handler was polled.
    Polled(HandlerPoll),
    /// A flow has begun a step.
    StepBegan(StepBegan),
    /// The result of enqueueing a job. On success, contains the stored job's id. If the unique key
    /// was taken, this is the id of the existing job.
    Accepted(JobId, Result<JobId, Refused>),
    /// The outcome for a caller that awaits a job.
    Outcome(WaiterId, AwaitReply),
    /// Check whether the process that holds this owner's lease has exited.
    CheckProcess(Owner),
    /// The node has a new generation.
    GenerationChanged(Generation),
    /// Stop: another process has the node's name.
    Yield(Generation),
    /// A handler has crashed the process.
    Crashed,
}

/// A job was not accepted, as far as its node knows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Refused;
