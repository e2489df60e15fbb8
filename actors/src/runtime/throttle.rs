//! Rate limiting for log lines that could otherwise flood the log.

use std::cell::Cell;
use std::time::Duration;

use meshwork_protocol::time::Instant;

/// The minimum interval between two warnings of the same kind.
const WARN_EVERY: Duration = Duration::from_secs(1);

/// Limits how often a log line is written, and counts the lines that it suppresses.
///
/// An interval starts with the first line after the previous interval has ended. The default allows
/// one line per `WARN_EVERY`.
#[derive(Debug)]
pub struct Throttle {
    interval: Duration,
    burst: u32,
    interval_ends: Cell<Instant>,
    admitted: Cell<u32>,
    suppressed: Cell<u64>,
}

impl Throttle {
    /// Creates a throttle that allows one line per `interval`.
    pub const fn new(interval: Duration) -> Self {
        Self::with_burst(interval, 1)
    }

    /// Creates a throttle that allows `burst` lines per `interval`.
    pub const fn with_burst(interval: Duration, burst: u32) -> Self {
        Self {
            interval,
            burst,
            interval_ends: Cell::new(Instant::ZERO),
            admitted: Cell::new(0),
            suppressed: Cell::new(0),
        }
    }

    /// Decides whether a line may be logged at `now`. Every call must read `now` from the same clock.
    ///
    /// Returns `None` if the line is to be suppressed. Otherwise returns the number of lines that were
    /// suppressed since the last one that was admitted.
    pub fn admit(&self, now: Instant) -> Option<u64> {
        if now >= self.interval_ends.get() {
            self.interval_ends.set(now + self.interval);
            self.admitted.set(0);
        }
        if self.admitted.get() >= self.burst {
            self.suppressed.update(|lines| lines + 1);
            return None;
        }
        self.admitted.update(|lines| lines + 1);
        Some(self.suppressed.take())
    }
}

impl Default for Throttle {
    fn default() -> Self {
        Self::new(WARN_EVERY)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn admit_at<const N: usize>(throttle: &Throttle, times_ms: [u64; N]) -> [Option<u64>; N] {
        times_ms.map(|ms| throttle.admit(Instant::from_micros(ms * 1_000)))
    }

    #[test]
    fn throttle_admits_one_line_per_interval_and_counts_the_rest() {
        let throttle = Throttle::new(Duration::from_millis(100));
        assert_eq!(
            admit_at(&throttle, [0, 0, 99, 100, 250, 349, 350]),
            [Some(0), None, None, Some(2), Some(0), None, Some(1)],
        );
    }

    #[test]
    fn throttle_with_a_burst_size_admits_that_many_lines_per_interval() {
        let throttle = Throttle::with_burst(Duration::from_millis(100), 2);
        assert_eq!(
            admit_at(&throttle, [10, 20, 30, 109, 110, 111, 112]),
            [Some(0), Some(0), None, None, Some(2), Some(0), None],
        );
    }
}
