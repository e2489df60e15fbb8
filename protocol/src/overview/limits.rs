//! The bounds of the search for work that makes no progress, each with the reason for its value.

/// The search reads one waiting and one claimed job per this many jobs in the census budget.
/// Including failed and blocked jobs, it adds about a seventh to that budget.
pub const BUDGET_PER_STUCK_ROW: usize = 20;

/// The minimum number of jobs that the search reads per lane, however many lanes there are.
pub const STUCK_DEPTH_MIN: usize = 4;

/// The maximum number of failing jobs whose full records are read. Each takes a request.
pub const FAILING_READ_MAX: usize = 40;

/// The maximum number of errors read for halted flows, and likewise for dead compensations. Each
/// takes a request.
pub const STOPPED_READ_MAX: usize = 20;

/// The maximum number of compensations checked among those that have ever been dead. Each takes an
/// index lookup.
pub const COMPENSATIONS_READ_MAX: usize = 5_000;

/// The maximum number of serial keys whose first jobs are read. Two requests cover all of them.
pub const KEYS_READ_MAX: usize = 100;

/// The number of consecutive failures at which a job counts as stuck. With the default backoff,
/// they take 15 s.
pub const STUCK_FAILURES: u32 = 5;

/// How long a job must be stalled to count as stuck. The next census then reports it within a
/// minute of the stall's start.
pub const STUCK_AFTER_MS: u64 = 30_000;

/// How long an unexplained backlog must be observed before it is reported. This gives nodes time to
/// report progress after a queue is resumed.
pub const BACKLOG_SEEN_MS: u64 = 15_000;

/// How long a job may stay due despite free slots before it is reported, because a chunk may take a
/// minute to fill.
pub const FILLING_MS: u64 = 65_000;

/// How long the same job must be observed blocking others before it is reported. This time is
/// included in [`STUCK_AFTER_MS`].
pub const BLOCKER_SEEN_MS: u64 = 20_000;

/// How long a singleton must be without a node before it is reported. This is longer than a
/// restart, and than the first four backoffs.
pub const ABSENT_AFTER_MS: u64 = 20_000;

/// The length to which a quoted error is cut, because all items share one row of the store.
pub const QUOTED_BYTES_MAX: usize = 500;
