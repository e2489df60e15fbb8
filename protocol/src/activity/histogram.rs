//! A histogram of durations. Every node uses the same buckets, so histograms can be added and
//! subtracted.
//!
//! The histogram type of `prometheus-client` is not used, for three reasons. The dashboard needs
//! sums and differences. The demo sends histograms between processes. A build without metrics does
//! not include that crate. `prometheus-client` is used only to encode this histogram.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::time::micros;

/// The bucket bounds within one power of ten: the R10 series of ISO 3, rounded. Each is about 25%
/// above the previous one. 63 is replaced by 60, so that an alert can have a threshold of one
/// minute.
const DECADE: [u64; 10] = [10, 12, 16, 20, 25, 32, 40, 50, 60, 80];

/// Returns the upper bound of the bucket that `us` falls into.
fn bound_of(us: u64) -> u64 {
    let scale = 10_u64.pow(us.max(10).ilog10() - 1);
    let steps = us.div_ceil(scale);
    DECADE.into_iter().find(|step| steps <= *step).unwrap_or(100).saturating_mul(scale)
}

/// A histogram of durations.
///
/// There are ten buckets per power of ten, starting at 10 µs. Only non-empty buckets take up
/// memory.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Histogram {
    /// Pairs of upper bound in microseconds and sample count, sorted by bound.
    buckets: Vec<(u64, u64)>,
    count: u64,
    sum_us: u64,
}

impl Histogram {
    /// Records one duration.
    pub fn observe(&mut self, took: Duration) {
        let us = micros(took);
        self.add_to(bound_of(us), 1);
        self.sum_us = self.sum_us.saturating_add(us);
    }

    fn add_to(&mut self, bound: u64, count: u64) {
        match self.position(bound) {
            Ok(at) => self.buckets[at].1 += count,
            Err(at) => self.buckets.insert(at, (bound, count)),
        }
        self.count += count;
    }

    fn position(&self, bound: u64) -> Result<usize, usize> {
        self.buckets.binary_search_by_key(&bound, |bucket| bucket.0)
    }

    /// Adds all samples of `other` to this histogram.
    pub fn merge(&mut self, other: &Self) {
        for (bound, count) in &other.buckets {
            self.add_to(*bound, *count);
        }
        self.sum_us = self.sum_us.saturating_add(other.sum_us);
    }

    /// Returns a histogram of the samples recorded since `earlier`, which must be an earlier copy
    /// of this histogram.
    #[must_use]
    pub fn since(&self, earlier: &Self) -> Self {
        let mut new =
            Self { sum_us: self.sum_us.saturating_sub(earlier.sum_us), ..Self::default() };
        for (bound, count) in &self.buckets {
            let before = earlier.position(*bound).map_or(0, |at| earlier.buckets[at].1);
            if *count > before {
                new.add_to(*bound, count - before);
            }
        }
        new
    }

    /// Returns the number of samples.
    pub fn count(&self) -> u64 {
        self.count
    }

    /// Returns the sum of all samples, with microsecond precision.
    pub fn sum(&self) -> Duration {
        Duration::from_micros(self.sum_us)
    }

    /// Returns the number of samples that are at most `limit`.
    ///
    /// `limit` is first rounded down to a bucket boundary, so the count is exact only if `limit` is
    /// a boundary. The boundaries start at 10 µs and include round values such as 1 ms, 2.5 ms, 5
    /// ms and 10 ms.
    pub fn up_to(&self, limit: Duration) -> u64 {
        let within = self.buckets.iter().take_while(|(bound, _)| *bound <= micros(limit));
        within.map(|(_, count)| count).sum()
    }

    /// Estimates a quantile of the samples, where `share` is a fraction from 0 to 1. Returns `None`
    /// if there are no samples.
    ///
    /// For example, `quantile(0.99)` estimates the 99th percentile. The estimate is never below the
    /// true value, and exceeds it by at most a third. The exception is a true value below 10 µs,
    /// which is reported as 10 µs.
    pub fn quantile(&self, share: f64) -> Option<Duration> {
        let rank = (share.min(1.0) * self.count as f64).ceil() as u64;
        let mut seen = 0;
        let (bound, _) = self.buckets.iter().find(|(_, count)| {
            seen += count;
            seen >= rank
        })?;
        Some(Duration::from_micros(*bound))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn of(times_us: &[u64]) -> Histogram {
        let mut histogram = Histogram::default();
        times_us.iter().for_each(|us| histogram.observe(Duration::from_micros(*us)));
        histogram
    }

    fn times() -> impl Strategy<Value = Vec<u64>> {
        let time = (any::<u64>(), 20..64_u32).prop_map(|(n, shift)| 10 + (n >> shift));
        prop::collection::vec(time, 1..200)
    }

    #[test]
    fn bucket_upper_bounds_are_inclusive() {
        let times = [0, 10, 11, 81, 100, 101, 2_500, 2_501, u64::MAX];
        assert_eq!(times.map(bound_of), [10, 10, 12, 100, 100, 120, 2_500, 3_200, u64::MAX]);
        assert_eq!(of(&times).up_to(Duration::from_micros(2_500)), 7);
        assert_eq!(of(&[]).quantile(0.5), None);
    }

    proptest! {
        #[test]
        fn estimated_quantile_exceeds_the_exact_value_by_at_most_a_third(mut times in times(), share in 0.01..=1.0_f64) {
            let told = micros(of(&times).quantile(share).unwrap());
            times.sort_unstable();
            let exact = times[(share * times.len() as f64).ceil() as usize - 1];
            prop_assert!(exact <= told && 3 * told <= 4 * exact, "{told} for {exact}");
        }

        #[test]
        fn subtracting_a_histogram_undoes_a_merge(first in times(), second in times()) {
            let mut both = of(&first);
            both.merge(&of(&second));
            prop_assert_eq!(&both, &of(&[first.clone(), second.clone()].concat()));
            prop_assert_eq!(both.since(&of(&first)), of(&second));
        }
    }
}
