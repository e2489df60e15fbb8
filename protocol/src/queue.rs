//! The types that name queues, and a handler's share of a queue.

use std::collections::BTreeSet;

use crate::id::{HandlerName, QueueName};
use crate::job::JobSpec;

/// Some queues, each as [`Terms::queue`](crate::job::Terms::queue) has it.
pub type QueueSet = BTreeSet<Option<QueueName>>;

/// Returns a queue as [`Terms::queue`](crate::job::Terms::queue) has it: `None` for the default queue.
pub fn unless_default(queue: QueueName) -> Option<QueueName> {
    (queue.as_str() != QueueName::DEFAULT).then_some(queue)
}

/// Returns the name of a queue, which is the reverse of [`unless_default`].
pub fn queue_name(queue: Option<&QueueName>) -> &str {
    queue.map_or(QueueName::DEFAULT, QueueName::as_str)
}

/// The jobs of a handler in one queue: what a claim takes or leaves out as a whole, whatever waits there.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct HandlerQueue {
    /// The handler.
    pub handler: HandlerName,
    /// The queue, as [`Terms::queue`](crate::job::Terms::queue) has it.
    pub queue: Option<QueueName>,
}

impl HandlerQueue {
    /// Where a job waits.
    pub fn of(job: &JobSpec) -> Self {
        Self { handler: job.handler.clone(), queue: job.terms.queue.clone() }
    }
}
