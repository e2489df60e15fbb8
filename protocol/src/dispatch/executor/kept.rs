//! Briefly keeps a freed slot for the next job that waits for the same limit.
//!
//! When a job frees a permit that another job waits for, that successor arrives one round trip to
//! the store later. If a third job took the slot meanwhile, the successor would hold the permit
//! without running. So the slot of an urgent job is kept briefly. At most half of the slots have
//! urgent jobs, so other jobs cannot starve.
//!
//! The same holds for a permit of a node's gate. Its successor comes only if it is next in the deque.

use std::time::Duration;

use crate::time::Instant;

/// The longest time that a slot is kept for the next job that waits for a limit. This is
/// enough to record a completion and claim that job on a slow store.
const SLOT_KEPT_MAX: Duration = Duration::from_millis(50);

/// A slot is kept for no longer than its last job's run time divided by this number. This bounds
/// the slot time that is lost if no job follows.
const SLOT_KEPT_DIVISOR: u32 = 8;

/// The times until which slots are kept, earliest first.
#[derive(Debug, Default)]
pub(super) struct KeptSlots(Vec<Instant>);

impl KeptSlots {
    pub(super) fn len(&self) -> usize {
        self.0.len()
    }

    /// Keeps the slot of a finished job for a fraction of its run time `ran`, or for `at_least`.
    pub(super) fn keep(&mut self, now: Instant, ran: Duration, at_least: Duration) {
        let until = now + (ran / SLOT_KEPT_DIVISOR).max(at_least).min(SLOT_KEPT_MAX);
        self.0.insert(self.0.partition_point(|other| *other <= until), until);
    }

    /// Frees one kept slot, if there is any, because the job that it was kept for has arrived.
    pub(super) fn take(&mut self) {
        self.0.drain(..self.0.len().min(1));
    }

    /// Frees the slots whose time is up, and returns whether there were any.
    pub(super) fn expire(&mut self, now: Instant) -> bool {
        self.0.drain(..self.0.partition_point(|until| *until <= now)).count() > 0
    }

    pub(super) fn poll_timeout(&self) -> Option<Instant> {
        self.0.first().copied()
    }
}
