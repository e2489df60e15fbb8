//! The shared bounds of the PostgreSQL store, each with the reason for its value.

use std::time::Duration;

/// How long one address of a PostgreSQL server has to complete a login, unless `connect_timeout` is set.
pub(super) const CONNECT_WAIT: Duration = Duration::from_secs(3);

/// The backoff after the first failed connection attempt. It doubles with each failure.
pub(super) const RECONNECT_BACKOFF: Duration = Duration::from_millis(50);

/// The maximum reconnection backoff. It bounds how long a node takes to notice a promoted standby.
pub(super) const RECONNECT_BACKOFF_MAX: Duration = Duration::from_millis(500);

/// An insert of more jobs than this uses a separate connection, so that it does not delay starts
/// and completions. Smaller inserts share a commit with the starts and completions.
pub(super) const INSERT_APART: usize = 128;

/// The weight of a request that is not part of an exchange, in the units that bound the size of a
/// commit. With this weight, 1,024 such requests can wait for a connection, and a lease renewal
/// waits behind at most 64 of them.
pub(super) const TASK_UNITS: usize = 64;

/// How long an exchange waits for a lock before it is tried again. Other exchanges hold their locks
/// for much less than this.
pub(super) const LOCK_WAIT: Duration = Duration::from_millis(200);

/// How long a batch of actor turns waits for a row lock before the batch is split. This is long
/// enough for another node to commit. If an application's open transaction holds the lock, the
/// unaffected turns are delayed by only a few such waits.
pub(super) const TURN_LOCK_WAIT: Duration = Duration::from_millis(10);

/// If an insert has at most this many jobs, each message to an actor gets its own notification. Every
/// node receives every notification, so beyond this number it is cheaper to find the messages with
/// claims.
pub(super) const NOTIFIED_MESSAGES_MAX: usize = 128;

/// How long an insert waits for a transaction that holds the same unique key. After this time, the
/// insert yields to other requests.
pub(super) const KEY_LOCK_WAIT: Duration = Duration::from_millis(5);

/// How long a migration waits for its table locks before it backs off. While it waits, it blocks
/// the application's statements on those tables.
pub(super) const MIGRATION_LOCK_WAIT: Duration = Duration::from_secs(2);

/// The backoff after a node fails to open an additional connection. Each refused login costs the
/// server a process and a log line.
pub(super) const SHORTAGE_PAUSE: Duration = Duration::from_secs(3);
