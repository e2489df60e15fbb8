//! The monotonic clock that drives the protocol's state machines, and the wall clock.

use meshwork_protocol::time::Instant;

use crate::platform::clock;

/// Reads the boot-time clock, which is monotonic. The clock also counts the time that the machine
/// was suspended, so a lease does not appear valid after a long sleep.
#[derive(Clone, Copy, Debug, Default)]
pub struct Clock;

impl Clock {
    /// Microseconds since the machine booted, or on Windows since an arbitrary origin.
    #[inline]
    pub fn now(self) -> Instant {
        Instant::from_micros(clock::now_us())
    }

    /// Returns the monotonic time, accurate to a few milliseconds, at a third of the cost of
    /// [`now`](Self::now). This clock stops while the machine is suspended, so the two readings
    /// must not be compared.
    pub fn coarse(self) -> Instant {
        Instant::from_micros(clock::coarse_us())
    }
}

/// Returns the milliseconds since the Unix epoch, for displayed timestamps and wall-clock
/// deadlines.
pub fn unix_ms() -> u64 {
    let since = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
    since.map_or(0, |d| u64::try_from(d.as_millis()).unwrap_or(u64::MAX))
}
