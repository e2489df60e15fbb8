//! The bounds that all store backends share, each with the reason for its value.

use std::time::Duration;

use crate::bounds::JOBS_AHEAD_MAX;

/// The maximum number of jobs that one claim takes, however many are requested. This is sixteen
/// times the default capacity of the deque.
pub const CLAIM_MAX: usize = 1_024;

/// The size of its jobs' arguments at which a claim takes no more jobs.
pub const CLAIM_BYTES_MAX: usize = 8 << 20;

/// The size of the deleted jobs, with their journals and output, at which a transaction leaves the
/// rest of a deletion to the next one. On SQLite, other writers wait for that transaction. On
/// PostgreSQL, a larger one could time out on every try.
pub const DELETE_BYTES_MAX: usize = 16 << 20;

/// The maximum number of scheduled and failed jobs that one claim moves to the queued state,
/// earliest due time first. It is at least [`CLAIM_MAX`], so that a claim never misses a due job.
pub const PROMOTE_MAX: usize = CLAIM_MAX;

/// The maximum number of expired jobs that one request cancels for each of the store's two clocks.
/// Later requests cancel the rest. It equals [`CLAIM_MAX`], so that expired jobs do not get in the
/// way of a claim.
pub const EXPIRE_MAX: usize = CLAIM_MAX;

/// The maximum number of dependency updates in one transaction, which takes some tens of
/// milliseconds. Later claims and lease renewals process the rest.
pub const SETTLE_MAX: usize = 512;

/// The maximum number of old jobs that one request deletes, which takes a few milliseconds.
pub const PRUNE_MAX: usize = 512;

/// The minimum retention period. A caller on another node needs time to read the outcome from the
/// store.
pub const RETENTION_MIN: Duration = Duration::from_secs(60);

/// The largest integer that every database backend can store.
pub const NUMBER_MAX: u64 = i64::MAX as u64;

/// The size of one commit, in units: one unit per row that a request may write, plus one per KiB of
/// text. This is large enough to amortize the cost of a commit, and small enough to delay a lease
/// operation by only some tens of milliseconds.
pub const BATCH_UNITS_MAX: usize = 4_096;

/// One tenant's share of a commit while several tenants are active. It takes a few milliseconds, for
/// which another tenant's request has to wait. With a smaller share, a busy tenant would spend much
/// of its time on round trips and fsyncs.
pub const SHARED_BATCH_UNITS: usize = 64;

/// The maximum size of all requests waiting for a commit, in the same units. Further requests are
/// rejected as busy. Sixteen full commits are about a second of work, and at most 64 MiB of text.
pub const WAITING_UNITS_MAX: usize = 16 * BATCH_UNITS_MAX;

const _: () = assert!(PROMOTE_MAX >= CLAIM_MAX, "a claim finds every job that is due");
const _: () = assert!(CLAIM_MAX == JOBS_AHEAD_MAX, "one claim brings all that is claimed ahead");
const _: () = assert!(PRUNE_MAX <= BATCH_UNITS_MAX, "a commit has room for others beside it");
const _: () = assert!(WAITING_UNITS_MAX >= BATCH_UNITS_MAX, "a full commit may wait");

/// One in this many claims, and one in this many turns at a limit key, begins with a job of a lower
/// priority, to prevent starvation.
pub const LOWER_EVERY: u64 = 8;
