//! The clocks that the memory and SQLite stores read.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use meshwork_protocol::store::bounds::NUMBER_MAX;

use crate::runtime::clock::{Clock, unix_ms};

type ReadMs = Arc<dyn Fn() -> u64 + Send + Sync>;

/// The pair of clocks that a store reads: wall-clock time and a monotonic clock, both in
/// milliseconds.
///
/// A job that is scheduled for a fixed time becomes due according to the wall clock. Delays are
/// measured with the monotonic clock, so setting the system time does not affect them. Leases
/// depend on neither clock. Replace the default clocks to control time in tests.
#[derive(Clone)]
pub struct StoreClock {
    unix_ms: ReadMs,
    uptime_ms: ReadMs,
    /// Whether this is a simulated clock. If so, its time cannot be compared with timestamps that
    /// other programs write.
    #[cfg_attr(
        not(feature = "sqlite"),
        allow(dead_code, reason = "only the inbox has timestamps")
    )]
    pub(super) is_simulated: bool,
}

impl StoreClock {
    /// Creates a clock from two functions.
    ///
    /// `unix_ms` returns the milliseconds since the Unix epoch. `uptime_ms` returns the
    /// milliseconds since boot, and must never decrease.
    pub fn new(
        unix_ms: impl Fn() -> u64 + Send + Sync + 'static,
        uptime_ms: impl Fn() -> u64 + Send + Sync + 'static,
    ) -> Self {
        Self { unix_ms: Arc::new(unix_ms), uptime_ms: Arc::new(uptime_ms), is_simulated: false }
    }

    /// Creates the clock of a `TestMesh`, which reads both times from `now_ms`.
    #[doc(hidden)]
    pub fn simulated(now_ms: Arc<AtomicU64>) -> Self {
        let read = move || now_ms.load(Ordering::SeqCst);
        Self { is_simulated: true, ..Self::new(read.clone(), read) }
    }

    /// Returns the wall-clock time.
    pub(super) fn unix_ms(&self) -> u64 {
        (self.unix_ms)().min(NUMBER_MAX)
    }

    /// Returns the time since boot.
    pub(super) fn uptime_ms(&self) -> u64 {
        (self.uptime_ms)().min(NUMBER_MAX)
    }
}

impl Default for StoreClock {
    /// Returns the system's wall clock and monotonic clock.
    fn default() -> Self {
        Self::new(unix_ms, || Clock.now().as_micros() / 1_000)
    }
}

impl fmt::Debug for StoreClock {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("StoreClock")
            .field("unix_ms", &self.unix_ms())
            .field("uptime_ms", &self.uptime_ms())
            .finish()
    }
}
