//! Makes connections to the database that [`PostgresOptions`] describes.
//!
//! Invariant: making a connection leaves no session state and prepares no named statement, so it
//! works through a pooler in transaction mode.

mod errors;
mod login;
mod memory;
mod pool;
mod provider;
mod search;
mod tls;
mod verifier;

use std::future::poll_fn;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use actix_rt::time::timeout;
use futures_util::future::BoxFuture;
use tokio::sync::mpsc;
use tokio_postgres::{AsyncMessage, CancelToken, Client};
use tokio_postgres_rustls::MakeRustlsConnect;

pub(super) use self::errors::{ConnectFailure, explain, report_shortage};
use self::login::NewConnection;
pub(super) use self::pool::{ConnectionPool, PooledConnection, cancel};
use super::bounds::CONNECT_WAIT;
use super::options::PostgresOptions;
use crate::runtime::task::spawn;

/// The maximum number of server notices and notifications that a connection buffers. Further ones
/// are dropped. Notifications may fill only half of the buffer.
const SERVER_MESSAGES_MAX: usize = 512;

/// An open connection. It closes when `client` is dropped and all requests have been answered.
pub(super) struct RawConnection {
    pub client: Client,
    /// The server's notices and notifications. A notice arrives here before the reply that follows
    /// it, and is dropped if the channel is full. The channel closes when the connection ends.
    pub messages: mpsc::Receiver<AsyncMessage>,
    /// Set when a notification is dropped.
    pub has_dropped: Arc<AtomicBool>,
    /// Whether a pooler stands between this connection and the server.
    pub is_pooled: bool,
    pub canceller: Canceller,
}

/// Cancels the statement that a connection is running.
#[derive(Clone)]
pub(super) struct Canceller {
    token: CancelToken,
    tls: MakeRustlsConnect,
}

impl Canceller {
    /// Sends a cancel request, and gives up after [`CONNECT_WAIT`]. The server does not report whether
    /// it cancelled anything.
    pub(super) async fn cancel(&self) {
        let _ = timeout(CONNECT_WAIT, self.token.cancel_query(self.tls.clone())).await;
    }
}

/// Connects to the first suitable host, and spawns the connection's task on the current arbiter.
///
/// Dropping the future closes the socket. The next call then tries the interrupted host last.
///
/// # Errors
///
/// Returns the reason why each host failed. The text never contains the password.
pub(super) fn connect(
    options: &PostgresOptions,
) -> BoxFuture<'_, Result<RawConnection, ConnectFailure>> {
    Box::pin(async move {
        let NewConnection { client, mut driver, tls, is_pooled, .. } =
            search::search(options).await?;
        let (sender, messages) = mpsc::channel(SERVER_MESSAGES_MAX);
        let has_dropped = Arc::<AtomicBool>::default();
        let drops = has_dropped.clone();
        spawn(async move {
            while let Some(message) = poll_fn(|cx| driver.poll_message(cx)).await {
                match message {
                    // Keep half of the buffer free of notifications, so that there is room for the
                    // warning that a commit has not reached the standbys.
                    Ok(AsyncMessage::Notification(_))
                        if sender.capacity() <= SERVER_MESSAGES_MAX / 2 =>
                    {
                        drops.store(true, Ordering::Relaxed);
                    }
                    Ok(message) => drop(sender.try_send(message)),
                    Err(error) => {
                        tracing::debug!(error = explain(&error), "a database connection ended");
                        break;
                    }
                }
            }
        });
        let canceller = Canceller { token: client.cancel_token(), tls };
        Ok(RawConnection { client, messages, has_dropped, is_pooled, canceller })
    })
}
