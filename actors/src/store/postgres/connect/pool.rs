//! Pools the connections that handlers use for their transactions.

use std::error::Error as _;
use std::sync::{Arc, Mutex, Once, PoisonError, Weak};
use std::time::Duration;

use actix_rt::time::{Instant, sleep, timeout};
use deadpool_postgres::{
    Connect, Hook, HookError, Manager, ManagerConfig, Object, Pool, PoolError, QueueMode,
    RecyclingMethod,
};
use futures_util::future::BoxFuture;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::task::JoinHandle;
use tokio_postgres::{CancelToken, Client, Config, Error, SimpleQueryMessage};

use super::super::options::PostgresOptions;
use super::errors::{explain, report_shortage};
use super::login::NewConnection;
use super::search::search;
use super::{memory, tls};
use crate::runtime::clock::Clock;
use crate::runtime::task::spawn_anywhere;
use crate::runtime::throttle::Throttle;
use crate::store::postgres::bounds::{CONNECT_WAIT, SHORTAGE_PAUSE};

/// The minimum interval between two warnings that the pool cannot grow.
const WARN_EVERY: Duration = Duration::from_secs(60);

/// The minimum interval between two checks for idle connections.
const IDLE_CHECK_MIN: Duration = Duration::from_millis(250);

/// A pool whose connections are made when they are needed, and closed when they are idle.
///
/// The last connection stays open, so that a node can still run its transactional handlers once the
/// server is full. A connection's session is reset before it is reused. The connection is discarded
/// if its server has become read-only or does not respond.
pub(in super::super) struct ConnectionPool {
    pool: Arc<Pool>,
    /// One permit per connection that the pool may use. If the pool fails to grow, a permit is
    /// withheld for `SHORTAGE_PAUSE`, which delays the next login.
    permits: Arc<Semaphore>,
    /// Locked while the pool opens its first connection. Holds the time and error of the latest
    /// failure to do so.
    first_login: tokio::sync::Mutex<Option<(Instant, String)>>,
    idle_timeout: Duration,
    idle_task: Once,
    warnings: Mutex<Throttle>,
}

/// A connection that returns to its pool when it is dropped.
pub(in super::super) struct PooledConnection {
    pub object: Object,
    /// Dropped after `object`, so that the next holder finds the connection in the pool.
    _permit: OwnedSemaphorePermit,
}

impl ConnectionPool {
    pub(in super::super) fn new(options: &PostgresOptions) -> Result<Self, String> {
        // The `recycle` hook resets the session, so that the reset and the read-only check share one
        // round trip.
        let config = ManagerConfig { recycling_method: RecyclingMethod::Fast };
        let manager = Manager::from_connect(Config::new(), PoolConnector(options.clone()), config);
        let limit = options.config.get_connect_timeout().copied().unwrap_or(CONNECT_WAIT);
        let recycle = Hook::async_fn(move |client, _| Box::pin(recycle(client, limit)));
        let max = options.connections.max(1);
        // Reuse the most recently used connection. In FIFO order, even a trickle of jobs would keep
        // every connection from timing out.
        let pool = Pool::builder(manager).max_size(max).queue_mode(QueueMode::Lifo);
        Ok(Self {
            pool: Arc::new(pool.pre_recycle(recycle).build().map_err(|error| error.to_string())?),
            permits: Arc::new(Semaphore::new(max)),
            first_login: tokio::sync::Mutex::default(),
            idle_timeout: options.connection_idle_timeout,
            idle_task: Once::new(),
            warnings: Mutex::new(Throttle::new(WARN_EVERY)),
        })
    }

    /// Takes a connection from the pool. If all are in use and the pool cannot grow, waits until
    /// one is returned.
    ///
    /// # Errors
    /// Returns the reason if the pool has no connection at all and cannot open one.
    pub(in super::super) async fn take(&self) -> Result<PooledConnection, String> {
        self.idle_task.call_once(|| {
            spawn_anywhere(close_idle(Arc::downgrade(&self.pool), self.idle_timeout));
        });
        loop {
            let permit = self.permits.clone().acquire_owned().await.map_err(|e| e.to_string())?;
            let error = match self.try_take().await {
                Ok(object) => return Ok(PooledConnection { object, _permit: permit }),
                Err(error) if self.is_empty() => return Err(error),
                Err(error) => error,
            };
            let warnings = self.warnings.lock().unwrap_or_else(PoisonError::into_inner);
            if warnings.admit(Clock.now()).is_some() {
                report_shortage(&error);
            }
            spawn_anywhere(async move {
                sleep(SHORTAGE_PAUSE).await;
                drop(permit);
            });
        }
    }

    /// Reuses or opens a connection. While the pool is empty, concurrent callers share one login.
    /// If several logins compete for the server's last free connection, PostgreSQL may refuse them
    /// all.
    async fn try_take(&self) -> Result<Object, String> {
        let began = Instant::now();
        let first_login = self.first_login.lock().await;
        let mut failure = self.is_empty().then_some(first_login);
        if let Some(Some((at, error))) = failure.as_deref()
            && *at > began
        {
            return Err(error.clone());
        }
        // The `Display` output of `PoolError` does not say why no connection could be made.
        let taken = self.pool.get().await.map_err(|error| match error {
            PoolError::Backend(error) => {
                error.source().map_or(explain(&error), ToString::to_string)
            }
            other => other.to_string(),
        });
        if let (Some(failure), Err(error)) = (failure.as_deref_mut(), &taken) {
            *failure = Some((Instant::now(), error.clone()));
        }
        taken
    }

    fn is_empty(&self) -> bool {
        self.pool.status().size == 0
    }
}

/// Closes the connections that have not been taken for `idle_timeout`, except the last one.
async fn close_idle(pool: Weak<Pool>, idle_timeout: Duration) {
    loop {
        sleep((idle_timeout / 4).max(IDLE_CHECK_MIN)).await;
        let Some(pool) = pool.upgrade() else { return };
        let mut open = pool.status().size;
        drop(pool.retain(|_, metrics| {
            let is_kept = open <= 1 || metrics.last_used() < idle_timeout;
            open -= usize::from(!is_kept);
            is_kept
        }));
    }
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
                    Ok((client, spawn_anywhere(async { drop(driver.await) })))
                }
                Err(failure) => Err(memory::error(failure.reason).await),
            }
        })
    }
}
