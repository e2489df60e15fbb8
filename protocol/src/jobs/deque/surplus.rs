//! Finds the queued jobs that a node will not start soon, and that its unlinked peers cannot steal.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use super::order::{Deque, Entry};
use crate::id::JobId;
use crate::limits::SURPLUS_CHECK_EVERY;
use crate::time::Instant;

/// Measures how fast the deque moves.
#[derive(Debug, Default)]
pub(super) struct Surplus {
    /// When the current measurement began, and how many jobs the node had started by then.
    since: Option<(Instant, u64)>,
}

impl Surplus {
    /// Begins a measurement if one is needed and none runs, or abandons one that is not needed.
    pub(super) fn watch(&mut self, now: Instant, started: u64, is_needed: bool) {
        self.since = is_needed.then_some(self.since.unwrap_or((now, started)));
    }

    pub(super) fn poll_timeout(&self) -> Option<Instant> {
        self.since.map(|(at, _)| at + SURPLUS_CHECK_EVERY)
    }

    /// Ends a measurement that is due. Returns the jobs that a per-node limit holds up, and those that
    /// would not start during another one. Each of the two sets counts only if one of its jobs has waited
    /// throughout. Its younger jobs then go too, or they would overtake that one.
    pub(super) fn take_due(
        &mut self,
        now: Instant,
        started: u64,
        deque: &Deque,
    ) -> Option<BTreeSet<JobId>> {
        let (since, before) = self.since.take_if(|(at, _)| *at + SURPLUS_CHECK_EVERY <= now)?;
        let (held_up, mut ready): (Vec<&Entry>, Vec<&Entry>) = deque
            .stealable_entries()
            .partition(|it| deque.gates().obstacle(&it.job.spec).is_some());
        ready.sort_by_key(|it| (Reverse(it.job.spec.priority), it.queued_at));
        let kept = usize::try_from(started - before).unwrap_or(usize::MAX).min(ready.len());
        let sets = [held_up, ready.split_off(kept)].into_iter();
        let overdue = sets.filter(|set| set.iter().any(|it| it.queued_at <= since));
        Some(overdue.flatten().map(|it| it.job.spec.id).collect())
    }
}
