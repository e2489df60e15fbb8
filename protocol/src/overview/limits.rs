//! The bounds of the search for work that makes no progress, each with the reason for its value.

/// The search reads one waiting and one claimed job for this many jobs of a census's budget. With the
/// failed and the blocked jobs, that adds about a seventh to it.
pub const BUDGET_PER_STUCK_ROW: usize = 20;

/// The jobs that it reads of each lane even if there are very many lanes.
pub const STUCK_DEPTH_MIN: usize = 4;

/// The most failing jobs that are read whole. Each takes a request.
pub const FAILING_READ_MAX: usize = 40;

/// The most halted flows, and the most dead compensations, whose errors are read. Each takes a request.
pub const STOPPED_READ_MAX: usize = 20;

/// The most compensations that are checked of those that have ever died. Each takes an index lookup.
pub const COMPENSATIONS_READ_MAX: usize = 5_000;

/// The most serial keys whose first jobs are read. They share two requests.
pub const KEYS_READ_MAX: usize = 100;

/// The failures in a row from which a job is stuck. With the default backoff, they take 15 s.
pub const STUCK_FAILURES: u32 = 5;

/// How long a job has to stand still. The next census then reports it within a minute of the start.
pub const STUCK_AFTER_MS: u64 = 30_000;

/// How long a backlog has to be seen with nothing to explain it. After a resume, the nodes report by then.
pub const BACKLOG_SEEN_MS: u64 = 15_000;

/// How long a job can be due although slots are free, because a chunk may take a minute to fill.
pub const FILLING_MS: u64 = 65_000;

/// How long the same job has to be seen in front of others. It is the last part of [`STUCK_AFTER_MS`].
pub const BLOCKER_SEEN_MS: u64 = 20_000;

/// How long a singleton has to be without a node. It exceeds a restart, and the first four backoffs.
pub const ABSENT_AFTER_MS: u64 = 20_000;

/// The length to which a quoted error is cut, because all items share one row of the store.
pub const QUOTED_BYTES_MAX: usize = 500;
