//! The token bucket of a rate limit, as one timestamp (the generic cell rate algorithm).

use crate::store::limits::bounds::TOKEN_BATCH_US;
use crate::store::limits::rules::Limit;
use crate::time::micros;

/// The stored state of a gate's rate limit. A gate without a stored bucket has all of its tokens.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Bucket {
    /// When the bucket has all of its tokens again, in microseconds of the store's monotonic clock.
    pub full_at_us: u64,
    /// The time per token. A bucket counts as full if its rate differs from the rate of its rule,
    /// so a store [converts](Self::converted) buckets when their rule changes.
    pub interval_us: u64,
}

impl Bucket {
    /// Converts the bucket to a new limit, or returns `None` if that limit has no rate. Spent
    /// tokens stay spent, up to the new burst size, and refill at the new rate.
    pub fn converted(self, limit: Limit, now_ms: u64) -> Option<Self> {
        let Tokens { now_us, burst, bucket: Self { interval_us, .. } } =
            Tokens::new(limit, None, now_ms)?;
        let debt_us = u128::from(self.full_at_us.saturating_sub(now_us)) * u128::from(interval_us);
        let debt_us = u64::try_from(debt_us.div_ceil(self.interval_us.max(1).into()));
        let debt_us = debt_us.unwrap_or(u64::MAX).min(burst.saturating_mul(interval_us));
        Some(Self { full_at_us: now_us.saturating_add(debt_us), interval_us })
    }
}

/// A gate's tokens at one moment.
#[derive(Clone, Copy, Debug)]
pub(super) struct Tokens {
    now_us: u64,
    burst: u64,
    /// Invariant: `full_at_us` is not before `now_us`.
    bucket: Bucket,
}

impl Tokens {
    /// Returns `None` if `limit` has no rate.
    pub(super) fn new(limit: Limit, stored: Option<Bucket>, now_ms: u64) -> Option<Self> {
        let (starts, per) = limit.rate?;
        let interval_us = micros(per).div_ceil(starts.max(1).into()).max(1);
        let now_us = now_ms.saturating_mul(1_000);
        let stored = stored.filter(|bucket| bucket.interval_us == interval_us);
        let full_at_us = stored.map_or(now_us, |bucket| bucket.full_at_us.max(now_us));
        let burst = limit.burst.unwrap_or(starts).into();
        Some(Self { now_us, burst, bucket: Bucket { full_at_us, interval_us } })
    }

    /// Returns the number of jobs that may start now.
    pub(super) fn available(self) -> u64 {
        let Bucket { full_at_us, interval_us } = self.bucket;
        self.burst.saturating_sub((full_at_us - self.now_us).div_ceil(interval_us))
    }

    pub(super) fn burst(self) -> u64 {
        self.burst
    }

    /// Returns the bucket after `starts` more starts.
    pub(super) fn debit(self, starts: u64) -> Bucket {
        let debt_us = starts.saturating_mul(self.bucket.interval_us);
        Bucket { full_at_us: self.bucket.full_at_us.saturating_add(debt_us), ..self.bucket }
    }

    /// Returns the bucket after refunding `starts` starts that were made since `since_ms`. The
    /// elapsed time is deducted from the refund, because without these starts the bucket might have
    /// been full and gained nothing.
    pub(super) fn refund(self, starts: u64, since_ms: u64) -> Bucket {
        let held_us = self.now_us.saturating_sub(since_ms.saturating_mul(1_000));
        let refund_us = starts.saturating_mul(self.bucket.interval_us).saturating_sub(held_us);
        Bucket { full_at_us: self.bucket.full_at_us.saturating_sub(refund_us), ..self.bucket }
    }

    /// Returns the time, in milliseconds, at which enough tokens are available for another claim,
    /// assuming that `reserved` jobs start now.
    pub(super) fn refilled_at_ms(self, reserved: u64) -> u64 {
        // Wait for at most half of the burst, so that the bucket does not overflow and waste
        // tokens.
        let batch = (TOKEN_BATCH_US / self.bucket.interval_us).min(self.burst / 2).max(1);
        self.covers_at_ms(reserved + batch)
    }

    /// Returns the time, in milliseconds, by which the rate has supplied `tokens`.
    pub(super) fn covers_at_ms(self, tokens: u64) -> u64 {
        let burst_us = self.burst.saturating_mul(self.bucket.interval_us);
        self.debit(tokens).full_at_us.saturating_sub(burst_us).div_ceil(1_000)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    const NOW: u64 = 1_000_000;

    fn per_second(starts: u32) -> Limit {
        Limit::new().rate(starts, Duration::from_secs(1))
    }

    fn spent(limit: Limit, starts: u64, after_ms: u64) -> Tokens {
        let bucket = Tokens::new(limit, None, NOW).unwrap().debit(starts);
        Tokens::new(limit, Some(bucket), NOW + after_ms).unwrap()
    }

    #[test]
    fn bucket_refills_at_the_configured_rate_up_to_the_burst_size() {
        let available = |after_ms| spent(per_second(10).burst(3), 3, after_ms).available();
        assert_eq!([0, 99, 100, 299, 300, 9_000].map(available), [0, 0, 1, 2, 3, 3]);
    }

    #[test]
    fn changing_the_rate_does_not_restore_spent_tokens() {
        let available = |starts, limit: Limit, after_ms| {
            let bucket = spent(per_second(10), starts, 0).bucket.converted(limit, NOW);
            Tokens::new(limit, bucket, NOW + after_ms).unwrap().available()
        };
        assert_eq!([5, 9, 11, 20].map(|rate| available(10, per_second(rate), 0)), [0, 0, 1, 10]);
        assert_eq!(available(3, per_second(5), 0), 2);
        assert_eq!([199, 200].map(|ms| available(10, per_second(5), ms)), [0, 1]);
    }

    #[test]
    fn refund_never_creates_extra_tokens() {
        for seed in 0..500 {
            let mut rng = fastrand::Rng::with_seed(seed);
            let limit = per_second(rng.u32(1..20)).burst(rng.u32(1..5));
            let at = |bucket, now_ms| Tokens::new(limit, bucket, now_ms).unwrap();
            let (mut with, mut without, mut now_ms) = (at(None, NOW).debit(1), None, NOW);
            for _ in 0..rng.usize(..5) {
                now_ms += rng.u64(..300);
                let starts = rng.u64(..=at(Some(with), now_ms).available());
                with = at(Some(with), now_ms).debit(starts);
                without = Some(at(without, now_ms).debit(starts));
            }
            let refunded = at(Some(at(Some(with), now_ms).refund(1, NOW)), now_ms).bucket;
            let lost_us = refunded.full_at_us.checked_sub(at(without, now_ms).bucket.full_at_us);
            assert!(lost_us.is_some_and(|us| us <= (now_ms - NOW) * 1_000), "seed {seed}");
        }
    }

    #[test]
    fn token_bucket_batches_refill_wake_ups_at_high_rates() {
        assert_eq!(spent(per_second(10), 10, 0).refilled_at_ms(0), NOW + 100);
        assert_eq!(spent(per_second(10), 7, 0).refilled_at_ms(3), NOW + 100);
        assert_eq!(spent(per_second(1_000), 1_000, 0).refilled_at_ms(0), NOW + 25);
        assert_eq!(spent(per_second(1_000).burst(1), 1, 0).refilled_at_ms(0), NOW + 1);
    }
}
