//! An exponentially weighted moving average in which each new sample has a weight of 1/8.
//!
//! Source: Jacobson, *Congestion avoidance and control* (SIGCOMM 1988), which uses it for
//! round-trip times.

use std::time::Duration;

/// Returns the average `known`, updated with one more sample.
#[inline]
pub fn ewma(known: Duration, sample: Duration) -> Duration {
    (known.saturating_mul(7).saturating_add(sample)) / 8
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn new_sample_has_a_weight_of_one_eighth() {
        let ms = Duration::from_millis;
        assert_eq!(ewma(ms(80), ms(0)), ms(70));
        assert_eq!(ewma(ms(0), ms(80)), ms(10));
        assert_eq!(ewma(ms(5), ms(5)), ms(5));
        assert_eq!(ewma(Duration::MAX, Duration::MAX), Duration::MAX / 8);
    }
}
