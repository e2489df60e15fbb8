//! The shared bounds of flows, each with the reason for its value.

use std::time::Duration;

/// The maximum size of the [notes](crate::flow::notes) of one run, which is several thousand failures.
pub const NOTES_BYTES_MAX: usize = 4 << 20;

/// How long a flow that waits for a signal or a child stays in memory. A longer wait dwarfs the cost of
/// a suspension.
pub const RESIDENCY: Duration = Duration::from_millis(100);

/// How long suspension is delayed when a combinator may be hiding a branch that awaits something
/// outside a step. Most wide joins have no such branch.
pub const HIDDEN_GRACE: Duration = Duration::from_secs(2);

/// The maximum size of the results of one job's steps together, as JSON. It equals the largest page
/// of a listing.
pub const STEP_RESULTS_BYTES_MAX: usize = 4 << 20;

/// The maximum length of a step's name, which leaves room for an id or a hash after a label.
pub const STEP_NAME_BYTES_MAX: usize = 128;

/// How often a wait is polled while concurrent steps keep its job from being suspended.
pub const WAIT_POLL_EVERY: Duration = Duration::from_secs(1);
