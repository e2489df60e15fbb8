//! Finds the queued jobs that a node will not start soon, and that its unlinked peers cannot steal.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::time::Duration;

use super::order::{Deque, DequeEntry};
use crate::id::JobId;
use crate::sort::{CollectOrdered, OrderBy};
use crate::time::Instant;

/// How often a node with unlinked peers checks that its deque is making progress. The interval
/// exceeds the time between two batches of starts.
const SURPLUS_CHECK_EVERY: Duration = Duration::from_millis(500);

/// Measures how fast the jobs in the deque are started.
#[derive(Debug, Default)]
pub(super) struct Surplus {
    /// When the current measurement began, and how many jobs the node had started by then.
    since: Option<(Instant, u64)>,
}

impl Surplus {
    /// Starts a measurement if `is_needed` and none is running. Cancels the measurement if not
    /// `is_needed`.
    pub(super) fn watch(&mut self, now: Instant, started: u64, is_needed: bool) {
        self.since = is_needed.then_some(self.since.unwrap_or((now, started)));
    }

    pub(super) fn poll_timeout(&self) -> Option<Instant> {
        self.since.map(|(at, _)| at + SURPLUS_CHECK_EVERY)
    }

    /// Ends a measurement that is due, and returns the jobs to release.
    ///
    /// Two sets of jobs are candidates: those that a per-node limit blocks, and those that would
    /// not start within another interval at the measured rate. If any job of a set has waited for
    /// the whole interval, the whole set is returned, so that the newer jobs do not overtake that
    /// job.
    pub(super) fn take_due(
        &mut self,
        now: Instant,
        started: u64,
        deque: &Deque,
    ) -> Option<BTreeSet<JobId>> {
        let (since, before) = self.since.take_if(|(at, _)| *at + SURPLUS_CHECK_EVERY <= now)?;
        let (held_up, mut ready): (Vec<&DequeEntry>, Vec<&DequeEntry>) = deque
            .stealable_entries()
            .partition(|it| deque.gates().obstacle(&it.job.spec).is_some());
        ready.order_by_key(|it| (Reverse(it.job.spec.priority), it.queued_at));
        let kept = usize::try_from(started - before).unwrap_or(usize::MAX).min(ready.len());
        let sets = [held_up, ready.split_off(kept)].into_iter();
        let overdue = sets.filter(|set| set.iter().any(|it| it.queued_at <= since));
        Some(overdue.flatten().map(|it| it.job.spec.id).collect_ordered())
    }
}
