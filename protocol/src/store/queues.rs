//! Named queues, and the store requests that pause, resume and list them.

use std::collections::BTreeMap;

use super::requests::Request;
use crate::id::{HandlerName, QueueName};
pub use crate::queue::{HandlerQueue, QueueSet, queue_name, unless_default};

/// Pauses a queue, or resumes it; it need not have had a job. Of a queue that is paused no job is claimed or
/// started: new ones are inserted unclaimed, and a claim of a node goes back to the queue at its
/// [`Start`](super::Start), which counts no attempt. What runs goes on.
#[derive(Clone, Debug)]
pub struct SetPaused {
    /// The queue.
    pub queue: QueueName,
    /// Whether it is paused from now on.
    pub is_paused: bool,
}

impl Request for SetPaused {
    /// Whether it was otherwise before.
    type Response = bool;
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

/// Reads the queues that are paused, or have jobs which wait.
#[derive(Clone, Debug)]
pub struct ListQueues;

impl Request for ListQueues {
    /// By name.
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

/// What there is of a handler, queue by queue.
pub(super) fn of_handler<'a, T>(
    map: &'a BTreeMap<HandlerQueue, T>,
    handler: &HandlerName,
) -> impl Iterator<Item = (&'a HandlerQueue, &'a T)> {
    let handler = handler.clone();
    let first = HandlerQueue { handler: handler.clone(), queue: None };
    map.range(first..).take_while(move |(of, _)| of.handler == handler)
}
