//! Queries a server's settings and the user's privileges, whether or not the meshwork schema
//! exists.

use std::time::Duration;

use actix_rt::time::timeout;

use super::connect::{connect, explain};
use super::options::PostgresOptions;
use crate::runtime::clock::unix_ms;

const ASKED: &str = "SELECT split_part(current_setting('server_version'), ' ', 1),
    (extract(epoch FROM clock_timestamp()) * 1000)::bigint,
    current_setting('max_connections')::bigint - (SELECT sum(numbackends) FROM pg_stat_database),
    current_setting('fsync')::boolean AND current_setting('synchronous_commit') <> 'off',
    current_setting('transaction_read_only')::boolean,
    has_database_privilege(current_database(), 'CREATE')";

/// A PostgreSQL server, as one of its roles sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServerFacts {
    /// Such as `15.8`.
    pub version: String,
    /// By how much its time of day differs from this machine's, at least.
    pub clock_offset: Duration,
    /// Further connections that it allows.
    pub free_connections: i64,
    /// Whether a commit waits for the disk.
    pub is_durable: bool,
    /// Whether it takes no writes, as a standby.
    pub is_read_only: bool,
    /// Whether the role may make a schema.
    pub may_create: bool,
}

impl ServerFacts {
    /// Asks it, and changes nothing.
    ///
    /// # Errors
    /// Why it does not answer within `busy_wait`.
    pub async fn ask(options: &PostgresOptions) -> Result<Self, String> {
        let asked = timeout(options.busy_wait, async {
            let client = connect(options).await?.client;
            let before_ms = unix_ms();
            let facts = client.query_typed_one(ASKED, &[]).await.and_then(|row| {
                let there_ms = row.try_get::<_, i64>(1)?.unsigned_abs();
                let offset_ms =
                    before_ms.saturating_sub(there_ms).max(there_ms.saturating_sub(unix_ms()));
                Ok(Self {
                    version: row.try_get(0)?,
                    clock_offset: Duration::from_millis(offset_ms),
                    free_connections: row.try_get(2)?,
                    is_durable: row.try_get(3)?,
                    is_read_only: row.try_get(4)?,
                    may_create: row.try_get(5)?,
                })
            });
            facts.map_err(|e| explain(&e))
        });
        asked.await.unwrap_or_else(|_| Err(format!("no response within {:?}", options.busy_wait)))
    }
}
