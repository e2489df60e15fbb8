//! Exponential backoff with deterministic jitter.

use std::time::Duration;

use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::id::JobId;

/// Returns `first`, doubled once per failure and capped at `max`.
pub fn backoff(first: Duration, failures: u32, max: Duration) -> Duration {
    first.saturating_mul(1 << failures.min(31)).min(max)
}

/// Shortens `delay` by up to a quarter, so that jobs which failed together are not retried
/// together. The jitter depends only on `job` and `attempt`, so it is reproducible.
pub fn with_jitter(delay: Duration, job: &JobId, attempt: u32) -> Duration {
    let share = (xxh3_64_with_seed(job.as_bytes(), attempt.into()) % 1_024) as u32;
    delay - delay / 4 / 1_024 * share
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn backoff_doubles_up_to_max_without_overflow() {
        let (first, max) = (Duration::from_millis(100), Duration::from_secs(1));
        let pauses = [0, 1, 2, 3, 4, 31, 32, u32::MAX].map(|n| backoff(first, n, max).as_millis());
        assert_eq!(pauses, [100, 200, 400, 800, 1_000, 1_000, 1_000, 1_000]);
        assert_eq!(backoff(first, u32::MAX, Duration::MAX), first * (1 << 31));
        assert_eq!(backoff(Duration::MAX, 2, Duration::MAX), Duration::MAX);
        assert_eq!(backoff(Duration::from_secs(2), 0, max), max);
    }

    #[test]
    fn deterministic_jitter_shortens_a_delay_by_at_most_a_quarter() {
        let (second, id) = (Duration::from_secs(1), |n| JobId::from_parts(n, [0; 10]));
        let pauses = || (0..100).map(|n| with_jitter(second, &id(n), 1)).collect::<Vec<_>>();
        let (least, most) = (*pauses().iter().min().unwrap(), *pauses().iter().max().unwrap());
        assert!(least >= second * 3 / 4 && most <= second, "{least:?} to {most:?}");
        assert!(most - least > second / 5, "{least:?} to {most:?}");
        assert_eq!(pauses(), pauses());
        assert_ne!(with_jitter(second, &id(0), 1), with_jitter(second, &id(0), 2));
        assert_eq!(with_jitter(Duration::ZERO, &id(0), 1), Duration::ZERO);
        assert!(with_jitter(Duration::MAX, &id(0), 1) <= Duration::MAX);
    }
}
