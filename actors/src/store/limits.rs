//! The limits and timeouts of the store actors, each with its reason.
//!
//! Limits that belong to the store protocol are in [`meshwork_protocol::store::bounds`].

use std::time::Duration;

/// The capacity of a store's actix mailbox. Senders wait while it is full.
pub const MAILBOX_MAX: usize = 4_096;

/// How long a SQLite store waits for the write lock before the batch fails.
pub const BUSY_WAIT: Duration = Duration::from_secs(10);

/// The initial backoff between attempts to take the write lock. It is short because SQLite's own
/// busy timeout can starve one of several processes for seconds.
pub const BUSY_BACKOFF: Duration = Duration::from_micros(200);

/// How long a process waits for the write lock before it is overdue and other processes yield to
/// it. This is about ten commits.
pub const OVERDUE: Duration = Duration::from_millis(10);

/// A process yields to overdue processes for at most its busy wait divided by this number. The
/// remaining time is for SQLite's own lock, in case an overdue process has been stopped.
pub const YIELD_DIVISOR: u32 = 10;

/// The backoff of an overdue process.
pub const OVERDUE_BACKOFF: Duration = Duration::from_micros(50);

/// How long the backoff keeps its initial value. A handful of processes can each commit several
/// times in this period.
pub const BUSY_FAIR: Duration = Duration::from_millis(50);

/// The backoff after a long wait, which is typical with many processes. It limits 64 processes to
/// 32,000 attempts per second. The initial backoff would allow 320,000, which is too many for two
/// cores.
pub const BUSY_BACKOFF_MAX: Duration = Duration::from_millis(2);

const _: () = assert!(
    OVERDUE.as_micros() < BUSY_FAIR.as_micros()
        && OVERDUE_BACKOFF.as_micros() < BUSY_BACKOFF.as_micros(),
    "the overdue go first before pauses grow, and pause less than others"
);

/// How often a clock reading is stored in the database.
///
/// A wall-clock adjustment within this interval before a shutdown is mistaken for downtime.
/// Restoring a copy of the database that is younger than this may go unnoticed.
pub const CLOCK_RECORD_EVERY_MS: u64 = 10_000;

/// How often a process checks that the stored clock reading has not been replaced by an older one.
pub const CLOCK_CHECK_EVERY_MS: u64 = 1_000;

/// How often a failing store logs its error.
pub const FAILURES_EVERY: Duration = Duration::from_secs(1);

/// How often an idle store checkpoints a write-ahead log that is larger than [`LOG_BYTES_IDLE`].
pub const CHECKPOINT_EVERY: Duration = Duration::from_secs(10);

/// How often a store in an application's file checks for planner statistics on its tables. Each
/// check scans the list of the file's tables and indexes.
pub const STATISTICS_EVERY: Duration = Duration::from_secs(1);

/// The largest write-ahead log that an idle store does not checkpoint: about 1,000 lease renewals.
pub const LOG_BYTES_IDLE: u64 = 1 << 20;

/// The number of pages in the write-ahead log that triggers a checkpoint. With 2 KiB pages this is
/// 16 MB, and costs two more fsyncs per several hundred commits.
pub const LOG_PAGES_MAX: i64 = 8_000;

/// The number of free pages that one transaction returns to the filesystem. Each may require moving
/// a used page, so this takes about as long as an ordinary full commit.
pub const SHRINK_PAGES: i64 = 512;

/// A database keeps one page in this many free for reuse, so that a steady flow of new and pruned
/// jobs does not move pages.
pub const FREE_PART: i64 = 16;

/// The largest database that is rewritten on opening to enable shrinking. The rewrite takes a few
/// seconds, well below the [`BUSY_WAIT`] of a process that starts meanwhile.
pub const REWRITE_BYTES_MAX: u64 = 128 << 20;

/// The default number of connections for the transactions of a node's handlers.
#[cfg(feature = "postgres")]
pub const CONNECTIONS_MAX: usize = 8;

/// Notices and notifications that a connection buffers for its owner. Further ones are dropped.
/// Notifications may fill only half of the buffer.
#[cfg(feature = "postgres")]
pub const SERVER_MESSAGES_MAX: usize = 512;

/// How long one address of a PostgreSQL server has to complete a login, unless `connect_timeout` is set.
#[cfg(feature = "postgres")]
pub const CONNECT_WAIT: Duration = Duration::from_secs(3);

/// How long sent data may stay unacknowledged before a PostgreSQL connection counts as broken.
#[cfg(feature = "postgres")]
pub const SILENCE_MAX: Duration = Duration::from_secs(10);

/// How long a connection may be idle before a keepalive probe is sent. Middleboxes may drop an idle
/// connection within minutes.
#[cfg(feature = "postgres")]
pub const KEEPALIVE: Duration = Duration::from_secs(30);

/// The backoff after the first failed connection attempt. It doubles with each failure.
#[cfg(feature = "postgres")]
pub const RECONNECT_BACKOFF: Duration = Duration::from_millis(50);

/// The maximum reconnection backoff. It bounds how long a node takes to notice a promoted standby.
#[cfg(feature = "postgres")]
pub const RECONNECT_BACKOFF_MAX: Duration = Duration::from_millis(500);

/// The maximum extra backoff for jobs whose transaction cannot be started. It is also the interval
/// at which that failure is logged.
#[cfg(feature = "postgres")]
pub const OUTAGE_BACKOFF_MAX: Duration = Duration::from_secs(60);

/// An insert of more jobs than this uses a separate connection, so that it does not delay starts
/// and completions. Smaller inserts are committed together with them.
#[cfg(feature = "postgres")]
pub const INSERT_APART: usize = 128;

/// For an insert with this many serial keys, a further commit costs less than two updates per key.
#[cfg(feature = "postgres")]
pub const SERIAL_KEYS_APART: usize = 8;

/// The most entries in the summary of an insert. It is sent even if no limit exists, so it has to be cheap.
#[cfg(feature = "postgres")]
pub const DEMANDS_MAX: usize = 8;

/// The extra timeout per job of a large insert. It is about ten times the usual cost of a job.
#[cfg(feature = "postgres")]
pub const INSERT_WAIT: Duration = Duration::from_micros(500);

/// The maximum number of attempts for a transaction that the server aborts because of a conflict.
#[cfg(feature = "postgres")]
pub const CONFLICTS_MAX: u32 = 8;

/// The size of a request that is not part of an exchange, in the units of a commit. It lets 1,024 such
/// requests wait for a connection, and a lease renewal waits for at most 64.
#[cfg(feature = "postgres")]
pub const TASK_UNITS: usize = 64;

/// How long an exchange waits for a lock before it is tried again. Other exchanges hold their locks
/// for much less than this.
#[cfg(feature = "postgres")]
pub const LOCK_WAIT: Duration = Duration::from_millis(200);

/// How long the turns of actors wait for a row before their batch is split. It covers another node's
/// commit, and an application's open transaction costs the other turns a few such waits.
#[cfg(feature = "postgres")]
pub const TURN_LOCK_WAIT: Duration = Duration::from_millis(10);

/// The number of parts into which a blocked batch of turns is split. Committing all parts takes
/// about as long as one more lock wait.
#[cfg(feature = "postgres")]
pub const TURN_SPLIT_PARTS: usize = 16;

/// The largest insert that sends one notification per actor message. Every node receives every
/// notification, so a single claim is cheaper for more messages.
#[cfg(feature = "postgres")]
pub const NOTIFIED_MESSAGES_MAX: usize = 8;

/// How long an insert waits for a transaction that holds the same unique key before it yields to
/// other requests.
#[cfg(feature = "postgres")]
pub const KEY_LOCK_WAIT: Duration = Duration::from_millis(5);

/// How long a store counts as unable to write after the server has reported a full disk. Small writes
/// may succeed meanwhile, and results that could not be recorded are retried within this time.
#[cfg(feature = "postgres")]
pub const DISK_FULL_FOR: Duration = Duration::from_secs(15);

/// How long a job enqueued through SQL stays reserved for its preferred node, which may not have
/// seen it yet. This covers a poll, a nudge and a claim.
#[cfg(feature = "postgres")]
pub const AFFINITY_TIMEOUT: Duration = Duration::from_millis(40);

/// The number of recent commits that are checked after a reconnection. One is not enough, because
/// other nodes may since have changed the job of the last commit.
#[cfg(feature = "postgres")]
pub const MARKS_MAX: usize = 16;

/// The maximum age of a commit that is checked after a reconnection. It is below the shortest
/// retention period, so a pruned job is not mistaken for a lost one.
///
/// If an operator deletes a job within 45 s of its completion, `meshwork.resume` skips the commits
/// before the deletion. This value must stay below those 45 s.
#[cfg(feature = "postgres")]
pub const MARKS_KEPT: Duration = Duration::from_secs(30);

/// How long a migration waits for its tables before it backs off. Nodes wait behind it meanwhile.
#[cfg(feature = "postgres")]
pub const MIGRATION_LOCK_WAIT: Duration = Duration::from_secs(2);

/// How often a migration reports the transactions that an index build is waiting for.
#[cfg(feature = "postgres")]
pub const MIGRATION_REPORT_EVERY: Duration = Duration::from_secs(10);

/// The maximum number of attempts of a migration to lock its tables. Together they take about five
/// minutes.
#[cfg(feature = "postgres")]
pub const MIGRATION_TRIES_MAX: u32 = 50;

/// How long a claim or a batch of starts waits for the other under a backlog, so that they share a
/// round trip. The timer rounds this up to the next millisecond.
#[cfg(feature = "postgres")]
pub const BATCH_DELAY: Duration = Duration::from_micros(100);
