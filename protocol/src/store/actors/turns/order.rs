//! The order of an actor's timers among its stored messages.

use super::rows::{ClaimHolder, StoredMessage, StoredTimer};
use crate::job::JobSpec;
use crate::job::encoding::TimerOrigin;
use crate::store::clock::{DueTime, StoreTime};

/// The monotonic time since which a job has been due, and its seq.
type SortKey = (u64, u64);

fn sort_key(now: StoreTime, due: DueTime, seq: u64) -> Option<SortKey> {
    (now.until(due) == 0).then(|| (now.due_since(due).ms, seq))
}

impl StoredTimer {
    fn sort_key(&self, now: StoreTime) -> Option<SortKey> {
        sort_key(now, self.due, self.seq).filter(|_| !self.has_fired)
    }

    pub(super) fn is_due(&self, now: StoreTime) -> bool {
        self.sort_key(now).is_some()
    }

    /// Returns `true` if the timer was already due `ago_ms` before `now`.
    pub(super) fn was_due(&self, now: StoreTime, ago_ms: u64) -> bool {
        self.sort_key(now).is_some_and(|(since_ms, _)| now.monotonic_ms - since_ms >= ago_ms)
    }

    /// Returns `true` if the timer is due, and became due before `message`.
    pub(super) fn precedes(&self, now: StoreTime, message: &StoredMessage) -> bool {
        let other = sort_key(now, message.due, message.seq);
        self.sort_key(now).is_some_and(|own| other.is_none_or(|other| own < other))
    }

    /// Returns `true` if the timer overtakes the actor's front message. Assumes that no flow has a
    /// hold on the actor's key.
    pub(super) fn overtakes(&self, now: StoreTime, front: &StoredMessage, spec: &JobSpec) -> bool {
        let may_be_moved = match front.holder {
            ClaimHolder::Nobody => true,
            // Overtake the owner's claim only if it is a message. Any other job is run by the job
            // scheduler, so its handler may have started.
            ClaimHolder::Owner => spec.is_message(),
            ClaimHolder::Other => false,
        };
        may_be_moved
            && !front.has_error
            && self.precedes(now, front)
            && !TimerOrigin::Fired.matches(&spec.origin)
    }
}

/// Returns the timer that has been due for longest.
pub(super) fn first_due(now: StoreTime, timers: &[StoredTimer]) -> Option<&StoredTimer> {
    timers.iter().filter(|it| it.is_due(now)).min_by_key(|it| it.sort_key(now))
}
