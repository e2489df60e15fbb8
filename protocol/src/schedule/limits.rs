//! The bounds of schedules.

use std::time::Duration;

/// A tick that is at most this old is on time, and is enqueued under every catch-up policy.
pub const GRACE: Duration = Duration::from_secs(30);

/// The furthest that a cursor may be in the future. A later cursor was written while the clock was
/// wrong, and is reset. If the clock was set back by less, the schedule waits for it, so that no
/// tick repeats.
pub const CLOCK_STEP_MAX: Duration = Duration::from_secs(3 * 3_600);

/// The largest bound of [`CatchUp::All`](super::CatchUp::All), which limits the burst after an outage.
pub const CATCH_UP_MAX: u32 = 1_000;

/// The default bound of the catch-up policy `all`.
pub const CATCH_UP_DEFAULT: u32 = 100;

/// The maximum number of jobs enqueued per transaction, to keep transactions short.
pub const TICKS_PER_SWAP: usize = 32;

/// The number of stored schedules at which no more can be added at run time. Every node reads all
/// schedules after each change.
pub const SCHEDULES_MAX: usize = 1_000;

/// The largest job that is stored with a schedule, as JSON. It is rewritten at each tick.
pub const STORED_JOB_BYTES_MAX: usize = 16 << 10;

/// How often some node of the mesh checks for changed schedules.
pub const POLL_EVERY: Duration = Duration::from_secs(1);

/// Replaces [`POLL_EVERY`] while the store has no schedule.
pub const POLL_EMPTY_EVERY: Duration = Duration::from_secs(5);

/// The longest time between two checks of one node. It is below [`GRACE`], so the first tick of a
/// new schedule is on time even if only one node can enqueue it.
pub const POLL_MAX: Duration = Duration::from_secs(20);

/// The minimum time that other nodes wait for the preferred node to enqueue a tick.
pub const STANDBY: Duration = Duration::from_millis(500);

/// The backoff after a sweep that failed.
pub const RETRY_AFTER: Duration = Duration::from_secs(1);

/// The shortest pause between sweeps, such as after a lost swap.
pub const SWEEP_PAUSE_MIN: Duration = Duration::from_millis(10);

const _: () = assert!(POLL_MAX.as_millis() + 2 * STANDBY.as_millis() < GRACE.as_millis());
