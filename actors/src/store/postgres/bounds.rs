//! The shared bounds of the PostgreSQL store, each with the reason for its value.

use std::time::Duration;

/// How long one address of a PostgreSQL server has to complete a login, unless `connect_timeout` is set.
pub(super) const CONNECT_WAIT: Duration = Duration::from_secs(3);

/// The backoff after the first failed connection attempt. It doubles with each failure.
pub(super) const RECONNECT_BACKOFF: Duration = Duration::from_millis(50);

/// The maximum reconnection backoff. It bounds how long a node takes to notice a promoted standby.
pub(super) const RECONNECT_BACKOFF_MAX: Duration = Duration::from_millis(500);

/// An insert of more jobs than this uses a separate connection, so that it does not delay starts
/// and completions. Smaller inserts are committed together with them.
pub(super) const INSERT_APART: usize = 128;

/// The size of a request that is not part of an exchange, in the units of a commit. It lets 1,024 such
/// requests wait for a connection, and a lease renewal waits for at most 64.
pub(super) const TASK_UNITS: usize = 64;

/// How long an exchange waits for a lock before it is tried again. Other exchanges hold their locks
/// for much less than this.
pub(super) const LOCK_WAIT: Duration = Duration::from_millis(200);

/// How long the turns of actors wait for a row before their batch is split. It covers another node's
/// commit, and an application's open transaction costs the other turns a few such waits.
pub(super) const TURN_LOCK_WAIT: Duration = Duration::from_millis(10);

/// The largest insert that sends one notification per actor message. Every node receives every
/// notification, so a single claim is cheaper for more messages.
pub(super) const NOTIFIED_MESSAGES_MAX: usize = 8;

/// How long an insert waits for a transaction that holds the same unique key before it yields to
/// other requests.
pub(super) const KEY_LOCK_WAIT: Duration = Duration::from_millis(5);

/// How long a migration waits for its tables before it backs off. Nodes wait behind it meanwhile.
pub(super) const MIGRATION_LOCK_WAIT: Duration = Duration::from_secs(2);
