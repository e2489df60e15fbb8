//! How streams to other nodes are opened: the seam where tests and demonstrations put a slow network.

use std::future::Future;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;

use actix_rt::time::timeout;
use meshwork_protocol::limits::{CONNECT_TIMEOUT, RESPONSE_TIMEOUT};
use meshwork_protocol::wire::stream::StreamError;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;

/// A stream to another node.
pub trait Stream: AsyncRead + AsyncWrite + Unpin {}

impl<T: AsyncRead + AsyncWrite + Unpin> Stream for T {}

/// What a connector returns.
pub type Connecting = Pin<Box<dyn Future<Output = io::Result<Box<dyn Stream>>>>>;

/// Opens streams to other nodes.
pub trait Connector: Send + Sync {
    /// Opens a stream to `to`. The caller bounds the time.
    fn dial(&self, to: SocketAddr) -> Connecting;
}

/// Plain TCP.
#[derive(Clone, Copy, Debug, Default)]
pub struct TcpConnector;

impl Connector for TcpConnector {
    fn dial(&self, to: SocketAddr) -> Connecting {
        Box::pin(async move {
            let stream = TcpStream::connect(to).await?;
            stream.set_nodelay(true)?;
            Ok(Box::new(stream) as Box<dyn Stream>)
        })
    }
}

/// Why an exchange with a peer failed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum LinkError {
    /// Nothing listens there, or the network failed.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// No connection within [`CONNECT_TIMEOUT`].
    #[error("connecting timed out after {CONNECT_TIMEOUT:?}")]
    ConnectTimeout,
    /// No answer within [`RESPONSE_TIMEOUT`].
    #[error("no response within {RESPONSE_TIMEOUT:?}")]
    ResponseTimeout,
    /// The peer did not take a frame within [`RESPONSE_TIMEOUT`].
    #[error("sending a frame timed out after {RESPONSE_TIMEOUT:?}")]
    WriteTimeout,
    /// The peer's address has begun too many handshakes, or this one before.
    #[error("handshake rejected: replayed, or rate limit exceeded for this address")]
    OverRate,
    /// The keyring has changed since the handshake.
    #[error("the keyring changed and no longer accepts this connection")]
    KeyDropped,
    /// What came is not the protocol's.
    #[error(transparent)]
    Stream(#[from] StreamError),
}

/// Opens a stream within [`CONNECT_TIMEOUT`].
///
/// # Errors
/// [`LinkError`].
pub async fn connect(
    connector: &dyn Connector,
    to: SocketAddr,
) -> Result<Box<dyn Stream>, LinkError> {
    Ok(timeout(CONNECT_TIMEOUT, connector.dial(to))
        .await
        .map_err(|_| LinkError::ConnectTimeout)??)
}
