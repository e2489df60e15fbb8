//! Makes a starting node wait for its essential connections, those for jobs and leases.

use std::time::Duration;

use actix_rt::time::{Instant, timeout};
use futures_util::future::BoxFuture;
use meshwork_protocol::store::{StoreError, StoreResult};

use super::database::PgDatabase;
use super::migrate::report_late;

/// Implements [`PostgresStore::connected_within`](super::PostgresStore::connected_within).
pub(super) fn connected_within(
    database: PgDatabase,
    wait: Duration,
) -> BoxFuture<'static, StoreResult<()>> {
    database.state().is_starting = true;
    for connection in [database.jobs_connection(), database.leases_connection()] {
        drop(connection.send_replace(Err(database.unconnected())));
    }
    Box::pin(async move {
        let (began, options) = (Instant::now(), database.options());
        // Always allow `busy_wait` for the logins, even if `wait` is zero.
        let mut connected = wait_for_both(&database, options.busy_wait).await;
        if let Err(StoreError::Failed(reason)) = &connected
            && let Some(left) = wait.checked_sub(began.elapsed())
        {
            report_late(options, reason, wait);
            connected = wait_for_both(&database, left).await;
        }
        database.state().is_starting = false;
        connected.map_err(|error| match error {
            StoreError::Failed(reason) => StoreError::Unusable(format!(
                "cannot use {reason}; a node needs two connections, so free some on the server or \
                 its pooler, or raise store_wait"
            )),
            other => other,
        })
    })
}

/// Waits for up to `limit` until both connections are open, or one has failed permanently.
async fn wait_for_both(database: &PgDatabase, limit: Duration) -> StoreResult<()> {
    let mut jobs = database.jobs_connection().subscribe();
    let mut leases = database.leases_connection().subscribe();
    let decided = async {
        while database.essential_connections().is_err_and(|error| error.is_retryable()) {
            tokio::select! {
                _ = jobs.changed() => {}
                _ = leases.changed() => {}
            }
        }
    };
    timeout(limit, decided).await.unwrap_or_default();
    database.essential_connections()
}
