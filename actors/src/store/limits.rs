//! The limits and timeouts of the store actors, each with its reason.
//!
//! Limits that belong to the store protocol are in [`meshwork_protocol::store::limits`].

use std::time::Duration;

/// Messages that may lie in the mailbox of a store before senders are made to wait.
pub const MAILBOX_MAX: usize = 4_096;

/// How long a SQLite store waits for its turn to write before the batch fails.
pub const BUSY_WAIT: Duration = Duration::from_secs(10);

/// The pause between two tries for the write lock, at first. Short: with the pauses of SQLite's own
/// busy time-out, one of several processes on a file may get no turn for seconds.
pub const BUSY_PAUSE: Duration = Duration::from_micros(200);

/// How long a process waits for its turn before the others let it go first: some ten commits.
pub const OVERDUE: Duration = Duration::from_millis(10);

/// The part of its busy wait in which a process lets the overdue go first; the rest is for SQLite's
/// lock, should one of them have been stopped.
pub const COURTESY_PART: u32 = 10;

/// The pause of the one that the others let go first.
pub const OVERDUE_PAUSE: Duration = Duration::from_micros(50);

/// How long the pause stays as it was at first: several turns of a handful of processes.
pub const BUSY_FAIR: Duration = Duration::from_millis(50);

/// The pause of one that has waited long, as it does among many processes. Sixty-four of them then
/// try 32,000 times a second; with the first pause it would be 320,000 times, which two cores
/// cannot do.
pub const BUSY_PAUSE_MAX: Duration = Duration::from_millis(2);

const _: () = assert!(
    OVERDUE.as_micros() < BUSY_FAIR.as_micros()
        && OVERDUE_PAUSE.as_micros() < BUSY_PAUSE.as_micros(),
    "the overdue go first before pauses grow, and pause less than others"
);

/// How often the clock of a database is recorded in it: what the time of day was set by in less than
/// this before a machine went down is taken for time that it was off. A copy of a database that is
/// younger than this may be put back under it unnoticed.
pub const CLOCK_RECORD_EVERY_MS: u64 = 10_000;

/// How often a process looks whether the record is still the one that it knows, or a later one.
pub const CLOCK_LOOK_EVERY_MS: u64 = 1_000;

/// How often a store that fails says so in the log.
pub const FAILURES_EVERY: Duration = Duration::from_secs(1);

/// How often an idle store moves its log to the database, once that is larger than
/// [`LOG_BYTES_IDLE`].
pub const CHECKPOINT_EVERY: Duration = Duration::from_secs(10);

/// How often a store in an application's file looks for planner statistics of its tables. Each look
/// scans the list of the file's tables and indexes.
pub const STATISTICS_EVERY: Duration = Duration::from_secs(1);

/// A log of this size is small: a thousand renewals of leases.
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

/// The most data with which a database is rewritten on opening so that it can shrink. That takes a
/// few seconds, well below the [`BUSY_WAIT`] of a process that starts meanwhile.
pub const REWRITE_BYTES_MAX: u64 = 128 << 20;

/// Connections for the transactions of a node's handlers, unless set.
#[cfg(feature = "postgres")]
pub const CONNECTIONS_MAX: usize = 8;

/// Notices and notifications that a connection buffers for its owner. Further ones are dropped.
/// Notifications may fill only half of the buffer.
#[cfg(feature = "postgres")]
pub const SERVER_MESSAGES_MAX: usize = 512;

/// How long one address of a PostgreSQL server has to complete a login, unless `connect_timeout` is set.
#[cfg(feature = "postgres")]
pub const CONNECT_WAIT: Duration = Duration::from_secs(3);

/// How long a PostgreSQL server may acknowledge nothing before its connection counts as cut.
#[cfg(feature = "postgres")]
pub const SILENCE_MAX: Duration = Duration::from_secs(10);

/// How long a connection may be idle before it is seen whether the server is there. What stands between may
/// forget an idle connection within minutes.
#[cfg(feature = "postgres")]
pub const KEEPALIVE: Duration = Duration::from_secs(30);

/// The pause after a first unsuccessful connection; it doubles.
#[cfg(feature = "postgres")]
pub const RECONNECT_PAUSE: Duration = Duration::from_millis(50);

/// The upper limit on that pause. It bounds how long a node takes to notice a promoted standby.
#[cfg(feature = "postgres")]
pub const RECONNECT_PAUSE_MAX: Duration = Duration::from_millis(500);

/// How much longer jobs pause, at most, while no transaction can be begun for them, and how often that is logged.
#[cfg(feature = "postgres")]
pub const OUTAGE_PAUSE_MAX: Duration = Duration::from_secs(60);

/// An insert of more jobs than this has a connection that the starts and ends of others do not wait for. Fewer share the
/// commits of those.
#[cfg(feature = "postgres")]
pub const INSERT_APART: usize = 128;

/// For an insert with this many serial keys, a further commit costs less than two updates per key.
#[cfg(feature = "postgres")]
pub const SERIAL_KEYS_APART: usize = 8;

/// The most entries in the summary of an insert. It is sent even if no limit exists, so it has to be cheap.
#[cfg(feature = "postgres")]
pub const DEMANDS_MAX: usize = 8;

/// How much longer than others a large insert may take, for each of its jobs: some ten times what one takes.
#[cfg(feature = "postgres")]
pub const INSERT_WAIT: Duration = Duration::from_micros(500);

/// How often a transaction is tried that the server gave up because of another one.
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

/// The number of parts into which such a batch is split. Their commits together take about as long as
/// one more wait.
#[cfg(feature = "postgres")]
pub const TURN_SPLIT_PARTS: usize = 16;

/// The largest insert whose messages are each notified to their hosts. Every node receives every
/// notification, and one claim finds more messages at less cost.
#[cfg(feature = "postgres")]
pub const NOTIFIED_MESSAGES_MAX: usize = 8;

/// How long an insert waits for a transaction that has its unique key before it makes way for other
/// requests.
#[cfg(feature = "postgres")]
pub const KEY_LOCK_WAIT: Duration = Duration::from_millis(5);

/// How long a store counts as unable to write after the server has reported a full disk. Small writes
/// may succeed meanwhile, and results that could not be recorded are retried within this time.
#[cfg(feature = "postgres")]
pub const DISK_FULL_FOR: Duration = Duration::from_secs(15);

/// How long a job that SQL enqueued for a node is left to that node, if it may not know of the job
/// yet. This covers a poll, a nudge and a claim.
#[cfg(feature = "postgres")]
pub const AFFINITY_PATIENCE: Duration = Duration::from_millis(40);

/// The number of recent commits that are checked after a reconnection. More than one, because other
/// nodes may have moved the job of the last commit on.
#[cfg(feature = "postgres")]
pub const MARKS_MAX: usize = 16;

/// How long a commit is checked for. This is less than the shortest retention period, so a job that
/// has been pruned is not mistaken for a lost one. If an operator deletes a job within 45 s of its
/// end, which has to be longer than this, `meshwork.resume` skips the commits before the deletion.
#[cfg(feature = "postgres")]
pub const MARKS_KEPT: Duration = Duration::from_secs(30);

/// How long a migration waits for its tables before it backs off. Nodes wait behind it meanwhile.
#[cfg(feature = "postgres")]
pub const MIGRATION_LOCK_WAIT: Duration = Duration::from_secs(2);

/// How often a migration reports the transactions that an index build is waiting for.
#[cfg(feature = "postgres")]
pub const MIGRATION_REPORT_EVERY: Duration = Duration::from_secs(10);

/// How often a migration tries to lock its tables, which takes about five minutes.
#[cfg(feature = "postgres")]
pub const MIGRATION_TRIES_MAX: u32 = 50;

/// How long a claim or a batch of starts waits for the other under a backlog, so that they share a
/// round trip. The timer rounds this up to the next millisecond.
#[cfg(feature = "postgres")]
pub const GATHER: Duration = Duration::from_micros(100);
