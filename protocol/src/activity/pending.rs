//! Measures the time in which a tenant has operations that wait for the store.
//!
//! A long wait alone does not show whether a tenant is delayed by others or by its own backlog. So
//! a tenant has two totals: the sum of its waits, and its *pending time*, in which overlapping
//! waits count once. Their ratio is the mean number of operations that wait at once. The ratio is
//! about 1 for a tenant that sends one job at a time, and 1,000 for one that sends rare batches of
//! 1,000.
//!
//! A wait is recorded only when the store answers, so an abandoned operation leaves no state
//! behind.

use std::collections::VecDeque;
use std::time::Duration;

use crate::time::Instant;

/// The maximum number of periods that are remembered per tenant. A wait that spans more periods
/// than this is undercounted: its beginning is left out of the pending time.
const PERIODS_MAX: usize = 256;

/// The recent periods in which at least one operation of a tenant was waiting for the store.
#[derive(Debug, Default)]
pub struct PendingPeriods {
    /// The start and end of each period, oldest first. They do not overlap.
    periods: VecDeque<(Instant, Instant)>,
    forgotten_until: Instant,
}

impl PendingPeriods {
    /// Adds a wait from `since` to `now`, and returns how much of that time overlaps no earlier
    /// wait. `now` must not decrease between calls.
    pub fn add(&mut self, since: Instant, now: Instant) -> Duration {
        let (mut since, mut covered) = (since.max(self.forgotten_until), Duration::ZERO);
        while let Some(&(start, end)) = self.periods.back().filter(|(_, end)| *end >= since) {
            self.periods.pop_back();
            covered += end.saturating_since(start);
            since = since.min(start);
        }
        if self.periods.len() == PERIODS_MAX
            && let Some((_, end)) = self.periods.pop_front()
        {
            self.forgotten_until = end;
        }
        self.periods.push_back((since, now));
        now.saturating_since(since).saturating_sub(covered)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::time::micros;

    fn add(pending: &mut PendingPeriods, since_us: u64, now_us: u64) -> u64 {
        micros(pending.add(Instant::from_micros(since_us), Instant::from_micros(now_us)))
    }

    #[test]
    fn forgotten_periods_are_not_counted_again() {
        let mut pending = PendingPeriods::default();
        for n in 1..=1_000 {
            assert_eq!(add(&mut pending, 10 * n - 1, 10 * n), 1);
        }
        assert_eq!(pending.periods.len(), PERIODS_MAX);
        assert_eq!(add(&mut pending, 0, 10_000), 9 * PERIODS_MAX as u64);
    }

    proptest! {
        #[test]
        fn overlapping_waits_count_once(waits in prop::collection::vec((0..20_u64, 0..8_u64), 1..50)) {
            let (mut pending, mut now, mut was_pending) = (PendingPeriods::default(), 0, [false; 1_000]);
            for (gap, root) in waits {
                now += gap;
                let since = u64::saturating_sub(now, root * root);
                let wait = &mut was_pending[since as usize..now as usize];
                let uncovered = wait.iter().filter(|it| !**it).count() as u64;
                wait.fill(true);
                prop_assert_eq!(add(&mut pending, since, now), uncovered);
            }
        }
    }
}
