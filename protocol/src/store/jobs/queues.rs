//! Named queues, and the store requests that pause, resume and list them.

use std::collections::BTreeMap;

use crate::id::{HandlerName, QueueName};
pub use crate::job::queue::{HandlerQueue, QueueSet, queue_name, unless_default};
use crate::store::fair_queue::TrafficClass;
use crate::store::request::Request;

/// Pauses or resumes a queue, which need not have had a job yet.
///
/// No job of a paused queue is claimed or started. New jobs are inserted unclaimed, and a
/// [`Start`](crate::store::Start) requeues an already claimed job without counting an attempt. Running
/// jobs continue.
#[derive(Clone, Debug)]
pub struct SetPaused {
    /// The queue.
    pub queue: QueueName,
    /// `true` to pause the queue, `false` to resume it.
    pub is_paused: bool,
}

impl Request for SetPaused {
    /// Whether the request changed the queue's state.
    type Response = bool;
    const CLASS: TrafficClass = TrafficClass::Control;
}

/// Checks whether a job has been enqueued in a queue. A store may forget a queue once all of its
/// jobs have been deleted. The default queue always counts as used.
#[derive(Clone, Debug)]
pub struct WasQueueUsed {
    /// The queue.
    pub queue: QueueName,
}

impl Request for WasQueueUsed {
    type Response = bool;
}

/// Lists the queues that are paused or have waiting jobs.
#[derive(Clone, Debug)]
pub struct ListQueues;

impl Request for ListQueues {
    /// The queues, sorted by name.
    type Response = Vec<QueueStatus>;
}

/// The backlog and pause state of a queue.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize)]
pub struct QueueStatus {
    /// The name of the queue.
    pub queue: QueueName,
    /// The time at which the queue was paused, in milliseconds since the Unix epoch, or `None` if
    /// it is not paused.
    pub paused_ms: Option<u64>,
    /// The number of jobs in the queue that are waiting to be claimed. This includes jobs that are
    /// scheduled for later and jobs that are waiting for a retry.
    pub waiting: u64,
}

/// Iterates over the entries of `map` for `handler`, one per queue.
pub(crate) fn of_handler<'a, T>(
    map: &'a BTreeMap<HandlerQueue, T>,
    handler: &HandlerName,
) -> impl Iterator<Item = (&'a HandlerQueue, &'a T)> {
    let handler = handler.clone();
    let first = HandlerQueue { handler: handler.clone(), queue: None };
    map.range(first..).take_while(move |(of, _)| of.handler == handler)
}
