//! The limits and timing constants of the relay, each with the reason for its value.

use std::time::Duration;

/// The maximum number of hints that wait to be sent. A receiver's connection buffers twice as many.
pub const HINTS_MAX: usize = 128;

/// The rate-limiter cost of one hint. It allows 500 transactions per second, which is more than a
/// single caller needs.
pub const HINT_COST: Duration = Duration::from_millis(2);

/// The maximum rate-limiter cost of one transaction. A busy process therefore sends 100 per second.
pub const BATCH_COST_MAX: Duration = Duration::from_millis(10);

/// The rate limiter's burst allowance, so that the few hints of one call never wait.
pub const BURST: Duration = Duration::from_millis(20);

/// The shortest interval between polls for parcels. It is about the time of two commits.
pub const POLL_MIN: Duration = Duration::from_millis(10);

/// The longest interval between polls for parcels, which equals that of the polls for jobs.
pub const POLL_MAX: Duration = Duration::from_secs(1);

/// How long a node keeps polling after an application's parcel, and allows replies to a sender that
/// it does not know yet. It covers the default timeout of a call.
pub const CONVERSATION: Duration = Duration::from_secs(30);
