//! Estimates the store's insert latency. A caller that is rejected because too many inserts are
//! pending is told to retry after this long.

use std::time::Duration;

use crate::time::Instant;

/// An estimate of the insert latency, based on this node's inserts.
#[derive(Debug, Default)]
pub(super) struct InsertTime {
    /// The latency of the last completed insert.
    took: Duration,
    /// The time of the last reply, or of the first insert after an idle period.
    silent_since: Instant,
}

impl InsertTime {
    /// Records that an insert starts while no other is in flight.
    pub(super) fn begin(&mut self, now: Instant) {
        self.silent_since = now;
    }

    /// Records the reply to an insert whose jobs were accepted at `accepted_at`.
    pub(super) fn answered(&mut self, now: Instant, accepted_at: Instant) {
        self.took = now.saturating_since(accepted_at);
        self.silent_since = now;
    }

    /// Returns the last insert's latency or the time for which the store has been silent, whichever
    /// is longer. The result is in whole milliseconds, and at least 1 ms.
    pub(super) fn get(&self, now: Instant) -> Duration {
        let time = self.took.max(now.saturating_since(self.silent_since));
        Duration::from_millis(u64::try_from(time.as_millis()).unwrap_or(u64::MAX).max(1))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::dispatch::deque::fixtures::at_ms;

    #[test]
    fn insert_time_estimate_is_the_maximum_of_last_latency_and_current_wait() {
        let mut it = InsertTime::default();
        let told = |it: &InsertTime, ms| it.get(at_ms(ms)).as_millis();
        it.begin(at_ms(1_000));
        assert_eq!((told(&it, 1_000), told(&it, 1_007)), (1, 7));
        it.answered(at_ms(1_020), at_ms(1_000));
        assert_eq!((told(&it, 1_020), told(&it, 1_040), told(&it, 1_090)), (20, 20, 70));
        it.begin(at_ms(9_000));
        assert_eq!(told(&it, 9_001), 20, "it had nothing to answer meanwhile");
    }
}
