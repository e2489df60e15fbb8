//! Keeps the right jobs in the deque for the gates that are closed, and no more of them than can
//! start soon. `lines.rs` has the rules.

use super::releases::ReleaseReason;
use super::{ClaimPurpose, Dispatcher};
use crate::dispatch::polling::ClaimTrigger;
use crate::time::Instant;

impl Dispatcher {
    /// Sends a refill, if a gate needs one and the deque has space. No claim may be in flight.
    pub(super) fn refill(&mut self, now: Instant) {
        if self.handover.is_some() || self.claim_loop.poller.is_backing_off(now) {
            return;
        }
        // If the deque is low, ordinary claims serve the open gates.
        let slots = if self.is_low() { 0 } else { self.pace.slots };
        let Some(mut refill) = self.deque.refill(now, self.capacity.max(), slots) else { return };
        let (taken, room) = (self.taken(), self.deque.refill_room(self.capacity.max()));
        refill.max =
            (0..refill.max.min(room)).take_while(|_| self.capacity.acquire_one(taken)).count();
        if refill.max > 0 {
            let size = (refill.max, 0);
            self.send_claim(now, ClaimTrigger::default(), size, ClaimPurpose::Refill(refill));
        }
    }

    /// Releases the jobs that would wait long at a gate. No claim may be in flight, because its jobs
    /// would overtake them.
    pub(super) fn release_excess(&mut self, now: Instant) {
        let entries = self.deque.pop_excess(self.capacity.max());
        if let Some(priority) = entries.iter().map(|it| it.job.spec.priority).max() {
            self.release(now, entries.into_iter().map(|it| (it, ReleaseReason::NoRoom)).collect());
            self.announce_release(now, priority);
        }
    }
}
