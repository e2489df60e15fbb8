//! Collects an executor's starts and completions until they are sent to the store in batches.
//!
//! Starts are sent at the end of the driver's iteration. A completion may wait longer, until its
//! own deadline, so that it shares a round trip with the next starts. All waiting completions are
//! always sent together.

use std::time::Duration;

use super::report::Serial;
use crate::time::Instant;

/// The executor requests more jobs this long before its delayed completions must be sent. The new
/// starts can then share a round trip with those completions. The time allows for two messages
/// between the node's actors and for a late timer.
const REFILL_LEAD: Duration = Duration::from_millis(5);

/// The requests that have not been sent yet.
#[derive(Debug, Default)]
pub(super) struct PendingWrites {
    starts: Vec<Serial>,
    ends: Vec<Serial>,
    /// The earliest deadline of the completions.
    deadline: Option<Instant>,
    /// Whether more jobs were requested for this deadline.
    has_refilled: bool,
}

impl PendingWrites {
    pub(super) fn start(&mut self, serial: Serial) {
        self.starts.push(serial);
    }

    /// Adds a completion that must be sent by `deadline`.
    pub(super) fn end(&mut self, serial: Serial, deadline: Instant) {
        self.ends.push(serial);
        self.deadline = Some(self.deadline.map_or(deadline, |known| known.min(deadline)));
    }

    pub(super) fn has_ends(&self) -> bool {
        !self.ends.is_empty()
    }

    /// Makes the completions due immediately.
    pub(super) fn stop_holding(&mut self) {
        self.deadline = self.deadline.and(Some(Instant::ZERO));
    }

    /// Returns `true` if there are requests to send.
    pub(super) fn is_due(&self, now: Instant) -> bool {
        !self.starts.is_empty() || self.deadline.is_some_and(|deadline| deadline <= now)
    }

    /// Returns `true`, once per deadline, when it is time to request jobs to start.
    pub(super) fn take_refill(&mut self, now: Instant) -> bool {
        let is_near = self.deadline.is_some_and(|deadline| deadline <= now + REFILL_LEAD);
        is_near && !std::mem::replace(&mut self.has_refilled, true)
    }

    /// Takes the starts and the completions, if any are due.
    pub(super) fn take(&mut self, now: Instant) -> (Vec<Serial>, Vec<Serial>) {
        let Self { starts, ends, .. } =
            if self.is_due(now) { std::mem::take(self) } else { Self::default() };
        (starts, ends)
    }

    pub(super) fn poll_timeout(&self) -> Option<Instant> {
        self.deadline.map(|at| if self.has_refilled { at } else { at - REFILL_LEAD })
    }
}
