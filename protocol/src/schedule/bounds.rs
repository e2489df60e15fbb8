//! The bounds of schedules.

use std::time::Duration;

/// A tick that is at most this old is on time, and is enqueued under every catch-up policy.
pub const GRACE: Duration = Duration::from_secs(30);

/// The maximum number of schedules on a page of a list.
pub const PAGE_MAX: u32 = 1_000;

/// The number of schedules that the overview examines, out of those that may need attention.
pub const ALERTS_MAX: u32 = 200;

/// The polling interval that is used instead of `POLL_EVERY` while the
/// store has no schedule.
pub const POLL_EMPTY_EVERY: Duration = Duration::from_secs(5);

/// The longest time that any one node goes without polling for changed schedules. It is below
/// [`GRACE`], so the first tick of a new schedule is on time even if only one node can enqueue it.
pub const POLL_MAX: Duration = Duration::from_secs(20);

/// The minimum time that other nodes wait for the preferred node to enqueue a tick.
pub const STANDBY: Duration = Duration::from_millis(500);

const _: () = assert!(POLL_MAX.as_millis() + 2 * STANDBY.as_millis() < GRACE.as_millis());

/// The number of manual triggers whose request ids a schedule remembers. The record is rewritten
/// at every tick, so it must stay small.
pub const REQUESTS_MAX: usize = 16;

/// The maximum length of a trigger's request id. It fits a UUID with a prefix.
pub const REQUEST_ID_BYTES_MAX: usize = 64;
