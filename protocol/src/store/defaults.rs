//! The queue and attempts that a job takes from its handler if it names none.
//!
//! A program without a node cannot know a handler's options, so each node records them in the store
//! when it [registers](super::Register), and the store applies them at the [insert](super::Insert):
//!
//! - The defaults are those of the node that registered last among the nodes that hold a lease. A
//!   rolling deployment therefore takes effect with its first node, and a rollback with the removal
//!   of its last one. If no node with the handler holds a lease, the last registration counts.
//! - If no node has ever registered the handler, the job waits with placeholders. The first
//!   registration replaces them before any node can claim the job.
//!
//! Once applied, the values belong to the job, and later registrations do not change them.

use crate::id::QueueName;
use crate::job::JobSpec;

/// The maximum number of attempts if neither the job nor its handler's options set one.
pub const MAX_ATTEMPTS_DEFAULT: u32 = 5;

/// The queue and attempts that a handler was registered with.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HandlerDefaults {
    /// The queue, with `None` for the default queue.
    pub queue: Option<QueueName>,
    /// The maximum number of attempts, at least 1.
    pub max_attempts: u32,
}

impl Default for HandlerDefaults {
    fn default() -> Self {
        Self { queue: None, max_attempts: MAX_ATTEMPTS_DEFAULT }
    }
}

/// Which options of a new job are placeholders for the [`HandlerDefaults`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Inherits {
    /// Whether the job names no queue.
    pub queue: bool,
    /// Whether the job names no maximum number of attempts.
    pub attempts: bool,
}

impl Inherits {
    /// Returns `true` if any option is a placeholder.
    pub fn any(self) -> bool {
        self.queue || self.attempts
    }

    /// Returns the number that a database stores, 1 for the queue plus 2 for the attempts, or `None`
    /// if the job inherits nothing.
    pub fn number(self) -> Option<u8> {
        self.any().then(|| u8::from(self.queue) + 2 * u8::from(self.attempts))
    }

    /// Returns `job` as a store keeps it, with `defaults` in place of its placeholders if they are known.
    pub fn apply(self, job: &JobSpec, defaults: Option<&HandlerDefaults>) -> JobSpec {
        let mut job = job.clone();
        job.terms.inherits = Self::default();
        if let Some(defaults) = defaults.filter(|_| self.queue) {
            job.terms.queue.clone_from(&defaults.queue);
        }
        if let Some(defaults) = defaults.filter(|_| self.attempts) {
            job.max_attempts = defaults.max_attempts;
        }
        job
    }
}
