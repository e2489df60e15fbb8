//! The bounds and timeouts that the store actors share.
//!
//! Bounds that belong to the store protocol are in [`meshwork_protocol::store::bounds`].

use std::time::Duration;

/// The capacity of a store's actix mailbox. Senders wait while it is full.
pub const MAILBOX_MAX: usize = 4_096;

/// How long a SQLite store waits for the write lock before the batch fails.
pub const BUSY_WAIT: Duration = Duration::from_secs(10);

/// The default number of connections for the transactions of a node's handlers.
#[cfg(feature = "postgres-no-provider")]
pub const CONNECTIONS_MAX: usize = 8;

/// The default time for which an unused, optional PostgreSQL connection stays open. It is well
/// below the default `store_wait`, so that a node starting on a full server gets a connection in
/// time.
#[cfg(feature = "postgres-no-provider")]
pub const CONNECTION_IDLE_TIMEOUT: Duration = Duration::from_secs(30);
