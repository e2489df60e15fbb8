//! The options that a job inherits from its handler unless the job sets them itself. The store
//! [applies them](crate::store::jobs::defaults).

use super::retries::UNCOUNTED;
use crate::id::QueueName;

/// The options of a registered handler that the store needs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HandlerDefaults {
    /// The queue, with `None` for the default queue.
    pub queue: Option<QueueName>,
    /// The maximum number of attempts, at least 1, or [`UNCOUNTED`].
    pub max_attempts: u32,
    /// Whether the handler has a [failure handler](crate::store::jobs::failures).
    pub has_failure_handler: bool,
}

impl Default for HandlerDefaults {
    fn default() -> Self {
        Self { queue: None, max_attempts: UNCOUNTED, has_failure_handler: false }
    }
}

/// Which options a new job inherits from the [`HandlerDefaults`]. The job's own values for these
/// options are only placeholders.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct Inherits {
    /// Whether the job inherits its queue.
    pub queue: bool,
    /// Whether the job inherits its maximum number of attempts.
    pub attempts: bool,
}

impl Inherits {
    /// Returns `true` if the job inherits any option.
    pub fn any(self) -> bool {
        self.queue || self.attempts
    }

    /// Returns the stored bit mask (1 for the queue, 2 for the attempts), or `None` if the job
    /// inherits nothing.
    pub fn number(self) -> Option<u8> {
        self.any().then(|| u8::from(self.queue) + 2 * u8::from(self.attempts))
    }
}
