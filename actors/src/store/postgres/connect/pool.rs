//! Pools the connections that handlers use for their transactions.

use std::error::Error as _;
use std::time::Duration;

use actix_rt::time::timeout;
use deadpool_postgres::{
    Connect, Hook, HookError, Manager, ManagerConfig, Object, Pool, PoolError, RecyclingMethod,
};
use futures_util::future::BoxFuture;
use tokio::task::JoinHandle;
use tokio_postgres::{CancelToken, Client, Config, Error, SimpleQueryMessage};

use super::super::options::PostgresOptions;
use super::errors::explain;
use super::login::NewConnection;
use super::search::search;
use super::{memory, tls};
use crate::runtime::task::spawn;
use crate::store::postgres::bounds::CONNECT_WAIT;

/// Returns a pool of at most `max` connections, which are made when they are needed. Use [`take`] to
/// get one.
///
/// A connection's session is reset before it is reused. The connection is discarded if its server has
/// become read-only or does not respond.
pub(in super::super) fn pool(options: &PostgresOptions, max: usize) -> Result<Pool, String> {
    // The `recycle` hook resets the session, so that the reset and the read-only check share one
    // round trip.
    let config = ManagerConfig { recycling_method: RecyclingMethod::Fast };
    let manager = Manager::from_connect(Config::new(), PoolConnector(options.clone()), config);
    let limit = options.config.get_connect_timeout().copied().unwrap_or(CONNECT_WAIT);
    let recycle = Hook::async_fn(move |client, _| Box::pin(recycle(client, limit)));
    let pool = Pool::builder(manager).max_size(max.max(1)).pre_recycle(recycle).build();
    pool.map_err(|error| error.to_string())
}

/// Takes a connection from `pool`. Unlike the `Display` output of [`PoolError`], the error says why
/// no connection could be made.
pub(in super::super) async fn take(pool: &Pool) -> Result<Object, String> {
    pool.get().await.map_err(|error| match error {
        PoolError::Backend(error) => error.source().map_or(explain(&error), ToString::to_string),
        other => other.to_string(),
    })
}

/// Sends a cancel request for a connection of a pool, and gives up after [`CONNECT_WAIT`].
pub(in super::super) async fn cancel(options: &PostgresOptions, token: CancelToken) {
    // The connection is open, so the TLS files can be unusable in only two cases: the connection is
    // unencrypted, or the files are being replaced. In the second case the cancel request is lost,
    // as if it had not reached the server.
    let tls = tls::connector(&options.security).or_else(|_| tls::unused());
    if let Ok(tls) = tls {
        let _ = timeout(CONNECT_WAIT, token.cancel_query(tls)).await;
    }
}

async fn recycle(client: &Client, limit: Duration) -> Result<(), HookError> {
    let reset = RecyclingMethod::Clean.query().unwrap_or_default();
    // `transaction_read_only` is also on while the server is in recovery, as a standby is.
    let sql = format!("{reset} SHOW transaction_read_only");
    let messages = timeout(limit, client.simple_query(&sql)).await;
    let messages = messages.map_err(|_| HookError::message("the server does not respond"))?;
    let is_writable = messages.map_err(HookError::Backend)?.iter().any(|message| {
        matches!(message, SimpleQueryMessage::Row(row) if matches!(row.try_get(0), Ok(Some("off"))))
    });
    if is_writable { Ok(()) } else { Err(HookError::message("the server is read-only")) }
}

struct PoolConnector(PostgresOptions);

impl Connect for PoolConnector {
    fn connect(&self, _: &Config) -> BoxFuture<'_, Result<(Client, JoinHandle<()>), Error>> {
        Box::pin(async {
            match search(&self.0).await {
                Ok(NewConnection { client, driver, .. }) => {
                    // The driver's error can be ignored, because the client's next request reports
                    // the broken connection.
                    Ok((client, spawn(async { drop(driver.await) })))
                }
                Err(failure) => Err(memory::error(failure.reason).await),
            }
        })
    }
}
