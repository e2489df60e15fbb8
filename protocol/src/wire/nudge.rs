//! [`Nudge`], the wake-up that datagrams, hints and a store's notices all carry.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::time::micros;

/// A wake-up that says the store has jobs for a node, now or after a delay.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "(i16, u32)", into = "(i16, u32)")]
pub struct Nudge {
    /// The highest priority of these jobs.
    pub priority: i16,
    /// The time until the first job is due.
    pub due_in: Duration,
}

impl Nudge {
    /// The nudge that wakes a node: the store may have due jobs, of unknown priority.
    pub const WAKE: Self = Self { priority: i16::MIN, due_in: Duration::ZERO };

    /// Creates a nudge for a job that is due now.
    pub fn now(priority: i16) -> Self {
        Self { priority, due_in: Duration::ZERO }
    }

    /// Returns the nudge as another process receives it, with the delay in whole milliseconds.
    #[must_use]
    pub fn rounded(self) -> Self {
        Self::from(<(i16, u32)>::from(self))
    }

    /// Merges two nudges, keeping the higher priority and the earlier due time.
    #[must_use]
    pub fn and(self, other: Self) -> Self {
        let (priority, due_in) = (self.priority.max(other.priority), self.due_in.min(other.due_in));
        Self { priority, due_in }
    }
}

/// Decodes a priority and a delay in milliseconds.
impl From<(i16, u32)> for Nudge {
    fn from((priority, due_in_ms): (i16, u32)) -> Self {
        Self { priority, due_in: Duration::from_millis(due_in_ms.into()) }
    }
}

/// Encodes a nudge. The delay is rounded up, so that the receiver does not claim too early.
impl From<Nudge> for (i16, u32) {
    fn from(nudge: Nudge) -> Self {
        (nudge.priority, u32::try_from(micros(nudge.due_in).div_ceil(1_000)).unwrap_or(u32::MAX))
    }
}
