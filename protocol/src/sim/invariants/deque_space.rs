//! Checks that the space in use never exceeds the deque's capacity. This counts the space for
//! queued jobs, jobs offered to thieves, inserts, prefetching and stealing. The capacity may be
//! exceeded only when the node recovers jobs that it had claimed but was not tracking.
//!
//! See `jobs::deque` and invariant 5 in `ARCHITECTURE.md`.

use std::collections::BTreeMap;

use crate::sim::host::HostIx;
use crate::sim::world::Invariant;
use crate::sim::world::Transition;

#[derive(Debug, Default)]
pub(super) struct DequeSpaceBounded {
    /// For each host: its process number, the deque space that it was allowed after its last event,
    /// and the number of untracked claims that it has recovered.
    used: BTreeMap<HostIx, (u64, usize, u64)>,
}

impl Invariant for DequeSpaceBounded {
    fn name(&self) -> &'static str {
        "permits never exceed the capacity"
    }

    fn check(&mut self, transition: &Transition<'_>) -> Result<(), String> {
        let host = &transition.world.hosts()[transition.host];
        let Some(jobs) = host.machines.as_ref().and_then(|machines| machines.jobs.as_ref()) else {
            return Ok(());
        };
        let (permits, capacity, readopted) =
            (jobs.space_in_use(), jobs.deque_capacity(), jobs.readopted());
        let used: usize = permits.iter().sum();
        // Also allow the capacity from before this event, because one event may reserve space and
        // then lower the capacity.
        let before =
            self.used.insert(transition.host, (host.process, used.max(capacity), readopted));
        let (used_before, readopted_before) = match before {
            Some((process, used, readopted)) if process == host.process => (used, readopted),
            _ => (0, 0),
        };
        let new = usize::try_from(readopted - readopted_before).unwrap_or(usize::MAX);
        if used > used_before.max(capacity) + new {
            return Err(format!("{permits:?} of {capacity}, {used_before} before"));
        }
        Ok(())
    }
}
