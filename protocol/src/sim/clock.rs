//! The monotonic clock of a simulated host.

use std::time::Duration;

use crate::time::Instant;

const MILLION: u128 = 1_000_000;

/// A host's monotonic clock, which keeps running while the host is paused. Each host has its own
/// offset and drift.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct HostClock {
    /// The clock's reading when the simulation starts.
    pub(super) offset: Duration,
    /// How much the clock gains, in microseconds per second.
    pub(super) fast_ppm: u32,
}

impl HostClock {
    /// Returns the clock's reading at the simulation time `now`.
    pub(super) fn at(self, now: Instant) -> Instant {
        now + self.gained_by(now) + self.offset
    }

    /// Converts the clock reading `shown` to simulation time, rounding up.
    pub(super) fn world_time(self, shown: Instant) -> Instant {
        let since = (shown - self.offset).as_micros();
        let rate = MILLION + u128::from(self.fast_ppm);
        let us = (u128::from(since) * MILLION).div_ceil(rate);
        Instant::from_micros(u64::try_from(us).unwrap_or(u64::MAX))
    }

    fn gained_by(self, now: Instant) -> Duration {
        let us = u128::from(now.as_micros()) * u128::from(self.fast_ppm) / MILLION;
        Duration::from_micros(u64::try_from(us).unwrap_or(u64::MAX))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn converting_a_host_deadline_to_simulation_time_never_makes_it_early() {
        for fast_ppm in [0, 1, 999, 1_000] {
            let clock = HostClock { offset: Duration::from_micros(77), fast_ppm };
            for us in [77, 78, 1_000, 1_000_001, 59_999_999] {
                let shown = Instant::from_micros(us);
                let wake = clock.world_time(shown);
                assert!(clock.at(wake) >= shown, "{fast_ppm} ppm, {us} us");
                let late = clock.at(wake).saturating_since(shown);
                assert!(late <= Duration::from_micros(1), "{fast_ppm} ppm, {us} us: {late:?}");
            }
        }
    }
}
