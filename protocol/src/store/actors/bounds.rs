//! The shared bounds of durable actors, each with the reason for its value.

use std::time::Duration;

/// The maximum number of an actor's timers, which are stored with its state.
pub const TIMERS_MAX: usize = 64;

/// The maximum number of timers that a turn reads. It exceeds [`TIMERS_MAX`] because version 0.1.2
/// left obsolete timers in the store.
pub const LISTED_TIMERS_MAX: usize = 16 * TIMERS_MAX;

/// The delay before a due timer is claimed again, if earlier messages blocked it. Normally the turn
/// that finishes those messages fires the timer, so this matters only if a message finishes outside
/// a turn.
pub const TIMER_RECHECK: Duration = Duration::from_secs(1);

/// How long a finished message is exempt from pruning, so that a repeated call is not applied
/// again. This is longer than a restart or a failover of the database takes.
pub const MESSAGE_KEPT: Duration = Duration::from_secs(600);
