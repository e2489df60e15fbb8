//! The bounds of the search for work that makes no progress, each with the reason for its value.

/// How long a job must be stalled to count as stuck. The next census then reports it within a
/// minute of the stall's start.
pub const STUCK_AFTER_MS: u64 = 30_000;
