//! The limits and timing constants of singletons, each with the reason for its value.

use std::time::Duration;

/// How often a node checks whether a singleton is free. It is also the first backoff after a failure.
pub const POLL_EVERY: Duration = Duration::from_millis(500);
