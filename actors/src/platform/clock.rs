//! Reads a monotonic clock that keeps counting while the machine is suspended.

#[cfg(windows)]
pub(crate) use self::portable::{now_us, now_us as coarse_us};
#[cfg(unix)]
pub(crate) use self::unix::{coarse_us, now_us};

#[cfg(unix)]
mod unix {
    use rustix::time::{ClockId, clock_gettime};

    #[cfg(any(target_os = "linux", target_os = "android"))]
    const EXACT_AND_COARSE: (ClockId, ClockId) = (ClockId::Boottime, ClockId::MonotonicCoarse);
    /// On macOS this clock keeps counting while the machine sleeps, unlike the one behind
    /// `std::time::Instant`.
    #[cfg(not(any(target_os = "linux", target_os = "android")))]
    const EXACT_AND_COARSE: (ClockId, ClockId) = (ClockId::Monotonic, ClockId::Monotonic);

    #[inline]
    pub(crate) fn now_us() -> u64 {
        read(EXACT_AND_COARSE.0)
    }

    #[inline]
    pub(crate) fn coarse_us() -> u64 {
        read(EXACT_AND_COARSE.1)
    }

    #[inline]
    fn read(clock: ClockId) -> u64 {
        let time = clock_gettime(clock);
        time.tv_sec.unsigned_abs() * 1_000_000 + time.tv_nsec.unsigned_abs() / 1_000
    }
}

/// On Windows, `Instant` reads the performance counter, which keeps counting while the machine
/// sleeps. But `Instant` hides the counter's absolute value, so each process takes a starting value
/// from the wall clock, once. The clocks of two processes agree unless the wall clock was set
/// between their starts. Only the demo's statistics compare readings across processes.
#[cfg(any(windows, test))]
mod portable {
    use std::sync::LazyLock;
    use std::time::{Duration, Instant, UNIX_EPOCH};

    use meshwork_protocol::time::micros;

    /// This clock counts from the start of 2020, because the stores expect its readings to be far
    /// below the Unix time.
    const ORIGIN: Duration = Duration::from_secs(1_577_836_800);

    pub(crate) fn now_us() -> u64 {
        static FIRST: LazyLock<(Duration, Instant)> =
            LazyLock::new(|| ((UNIX_EPOCH + ORIGIN).elapsed().unwrap_or_default(), Instant::now()));
        micros(FIRST.0 + FIRST.1.elapsed())
    }
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, UNIX_EPOCH};

    #[test]
    fn clocks_count_microseconds_from_a_later_origin_than_the_unix_epoch() {
        for now_us in [super::now_us, super::portable::now_us] {
            let before = now_us();
            std::thread::sleep(Duration::from_millis(20));
            assert!(now_us() >= before + 10_000);
            assert!(u128::from(now_us()) < UNIX_EPOCH.elapsed().unwrap().as_micros() / 2);
        }
    }
}
