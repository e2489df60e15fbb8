//! Lets a signal that this node sends share its commit with a claim.

use super::{ClaimPurpose, Dispatcher};
use crate::dispatch::polling::ClaimTrigger;
use crate::store::ClaimDue;
use crate::time::Instant;

impl Dispatcher {
    /// Returns a claim of one job to send with a signal, if that job would get a slot at once. The
    /// caller must answer with [`Input::Claimed`](super::Input::Claimed).
    pub fn claim_with_signal(&mut self, now: Instant) -> Option<ClaimDue> {
        let is_idle = !self.closed
            && self.claim.is_none()
            && self.handover.is_none()
            && self.free_credits() > 0
            && self.budget.in_executor() + self.budget.reserved() < self.pace.slots
            && !self.claim_loop.poller.is_backing_off(now)
            && !self.deque.is_heavy();
        (is_idle && self.capacity.acquire_one(self.taken()))
            .then(|| self.begin_claim(now, ClaimTrigger::default(), (1, 1), ClaimPurpose::Signal))
    }
}
