//! Lets a waiting flow stay in memory without a slot.
//!
//! Such a flow is *resident*. The store shows it as running, but the dispatcher counts it as having
//! left the executor. To continue, it queues for a slot together with the jobs that are ready. A
//! flow that is not allowed to stay in memory is suspended instead, so staying is only an
//! optimization.

use std::collections::{BTreeSet, VecDeque};

use super::report::Serial;
use crate::job::{ClaimedJob, Permit};
use crate::time::Instant;

/// The maximum number of flows that wait in a node's memory, for each of its slots.
const RESIDENTS_PER_SLOT: usize = 8;

#[derive(Debug, Default)]
pub(super) struct Residents {
    all: BTreeSet<Serial>,
    /// The resident flows that wait for a slot, and since when, oldest first.
    resuming: VecDeque<(Instant, Serial)>,
}

impl Residents {
    pub(super) fn len(&self) -> usize {
        self.all.len()
    }

    pub(super) fn contains(&self, serial: Serial) -> bool {
        self.all.contains(&serial)
    }

    /// Returns `true` if the flow is allowed to wait in memory. A flow with a permit is refused,
    /// because it would keep the permit. A flow on its last attempt is also refused, because a
    /// crash would use up that attempt.
    pub(super) fn has_room_for(&self, job: &ClaimedJob, slots: usize) -> bool {
        self.all.len() < slots.saturating_mul(RESIDENTS_PER_SLOT)
            && job.permit == Permit::None
            && job.attempt < job.spec.max_attempts
    }

    pub(super) fn insert(&mut self, serial: Serial) {
        self.all.insert(serial);
    }

    pub(super) fn resume(&mut self, now: Instant, serial: Serial) {
        self.resuming.extend(self.contains(serial).then_some((now, serial)));
    }

    /// Removes and returns the next flow that waits for a slot, unless a ready job has waited
    /// longer.
    pub(super) fn pop(&mut self, ready_since: impl FnOnce() -> Option<Instant>) -> Option<Serial> {
        let &(since, serial) = self.resuming.front()?;
        (ready_since().is_none_or(|ready| since <= ready) && self.remove(serial)).then_some(serial)
    }

    /// Returns `true` if the job was resident.
    pub(super) fn remove(&mut self, serial: Serial) -> bool {
        self.resuming.retain(|(_, other)| *other != serial);
        self.all.remove(&serial)
    }
}
