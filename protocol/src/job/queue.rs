//! Types that identify queues, and pairs of a handler and a queue.

use std::collections::BTreeSet;

use crate::id::{HandlerName, QueueName};
use crate::job::JobSpec;

/// The maximum number of queues that a node can be restricted to, or set a cap for. A claim
/// compares a job's queue with each of them.
pub const NODE_QUEUES_MAX: usize = 256;

/// A set of queues. As in [`Terms::queue`](crate::job::Terms::queue), `None` is the default queue.
pub type QueueSet = BTreeSet<Option<QueueName>>;

/// Maps the default queue to `None`, as [`Terms::queue`](crate::job::Terms::queue) requires.
pub fn unless_default(queue: QueueName) -> Option<QueueName> {
    (queue.as_str() != QueueName::DEFAULT).then_some(queue)
}

/// Returns the name of a queue, where `None` means the default queue. This is the inverse of
/// [`unless_default`].
pub fn queue_name(queue: Option<&QueueName>) -> &str {
    queue.map_or(QueueName::DEFAULT, QueueName::as_str)
}

/// Identifies the jobs of one handler in one queue. A claim includes or skips this group as a
/// whole, however many jobs it has.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct HandlerQueue {
    /// The handler.
    pub handler: HandlerName,
    /// The queue, or `None` for the default queue.
    pub queue: Option<QueueName>,
}

impl HandlerQueue {
    /// Returns the handler and queue of `job`.
    pub fn of(job: &JobSpec) -> Self {
        Self { handler: job.handler.clone(), queue: job.terms.queue.clone() }
    }
}
