//! The shared bounds of flows, each with the reason for its value.

use std::time::Duration;

/// The maximum size of the [notes](crate::flow::notes) of one run. It is enough to record several
/// thousand failures.
pub const NOTES_BYTES_MAX: usize = 4 << 20;

/// How long a flow that waits for a signal or a child stays in memory. Compared with any longer
/// wait, the cost of a suspension is negligible.
pub const RESIDENCY: Duration = Duration::from_millis(100);

/// A flow spends a sleep in memory if the sleep is at most this long for each stored step. Replaying
/// a step takes some microseconds, so the replays after a flow's sleeps use under 1 % of a CPU.
pub const RESIDENCY_PER_STEP: Duration = Duration::from_millis(2);

/// How long suspension is delayed if a combinator such as `FuturesUnordered` hides what the
/// branches await. A hidden branch might be awaiting something outside a step. The delay is short,
/// because most large joins have no such branch.
pub const HIDDEN_GRACE: Duration = Duration::from_secs(2);

/// The maximum total size of one job's step results, as JSON. It equals the maximum size of one
/// page of a listing.
pub const STEP_RESULTS_BYTES_MAX: usize = 4 << 20;

/// The maximum length of a step's name, which leaves room for an id or a hash after a label.
pub const STEP_NAME_BYTES_MAX: usize = 128;

/// Follows a call's name in the name of the step that awaits its reply. It does not count towards
/// [`STEP_NAME_BYTES_MAX`].
pub const REPLY_SUFFIX: &str = " (reply)";

/// How often a wait is polled while concurrent steps keep its job from being suspended.
pub const WAIT_POLL_EVERY: Duration = Duration::from_secs(1);

/// How long a step's try may keep running after a timer has made the handler drop that step. The
/// flow halts whether or not the try finishes. The time is short because such a try often hangs,
/// and operators would otherwise learn of the mistake only when the try times out.
pub const DROPPED_TRY_GRACE: Duration = Duration::from_secs(5);
