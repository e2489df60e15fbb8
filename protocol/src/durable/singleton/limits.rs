//! The limits and timing constants of singletons, each with the reason for its value.

use std::time::Duration;

/// How often a node checks whether a singleton is free. It is also the first backoff after a failure.
pub const POLL_EVERY: Duration = Duration::from_millis(500);

/// How often the holder verifies its own record. Only a lost commit can take the singleton from a
/// live holder.
pub const VERIFY_EVERY: Duration = Duration::from_secs(5);

/// How often an idle actor's lease is checked, so that its connections close soon after the lease
/// is lost.
pub const LEASE_CHECK_EVERY: Duration = Duration::from_millis(100);

/// The longest backoff between two starts, and so the longest outage after the cause is fixed.
pub const BACKOFF_MAX: Duration = Duration::from_secs(30);

/// The run time after which failures are forgotten. It exceeds the usual timeouts for connecting.
pub const FAILURES_FORGOTTEN_AFTER: Duration = Duration::from_secs(60);

/// The number of consecutive failures at which a singleton needs attention. By then it has been
/// tried on other nodes.
pub const FAILURES_NOTABLE: u32 = 5;

/// The number of nodes with recent failures that a record lists. Each adds a second to the longest wait.
pub const FAILED_NODES_MAX: usize = 8;

/// The maximum length of the error in a record, which every candidate reads twice per second.
pub const ERROR_BYTES_MAX: usize = 512;

/// The run time after which crashes are forgotten. A crashed node has normally restarted by then, so
/// rarer crashes cannot take a mesh down.
pub const CRASHES_FORGOTTEN_AFTER: Duration = Duration::from_secs(600);

/// How long the first halt lasts. It is short, because an exit without a shutdown looks like a crash.
pub const HALT_MIN: Duration = Duration::from_secs(2);

/// How many times the length of a halt is doubled. At the maximum of 18 hours, a faulty singleton
/// causes about one crash per day.
pub const HALT_DOUBLINGS_MAX: usize = 15;

/// How long a draining node tries to release a singleton. The end of its lease also releases it.
pub const RELEASE_WAIT_MAX: Duration = Duration::from_secs(1);

/// The default timeout of a call. It covers a takeover after a crash, with the default lease term.
pub const CALL_TIMEOUT: Duration = Duration::from_secs(30);

/// The maximum number of unanswered calls from one node, and to one singleton. A singleton has one
/// thread, so more would only wait.
pub const CALLS_MAX: usize = 1_024;

/// The maximum size of a message or reply, in bytes of JSON. It equals that of a job's arguments.
pub const MESSAGE_BYTES_MAX: usize = crate::limits::ARGUMENT_BYTES_MAX;

/// How often a node with waiting calls reads where a singleton runs. This adds little to a takeover.
pub const LOCATE_EVERY: Duration = Duration::from_millis(100);
