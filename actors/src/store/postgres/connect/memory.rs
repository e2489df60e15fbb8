//! Runs the driver against an in-memory stream to read a backend's process id and to construct an
//! error. The driver has no API for either.

use std::future::{Ready, ready};
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio_postgres::config::SslMode;
use tokio_postgres::tls::{ChannelBinding, TlsConnect, TlsStream};
use tokio_postgres::{CancelToken, Config, Error};

/// Returns the process id that the server announced at login, by capturing a cancel request.
pub(super) async fn process_id(token: &CancelToken) -> Option<i32> {
    let mut sent = Vec::new();
    token.cancel_query_raw(MemoryStream::Capture(&mut sent), Unencrypted).await.ok()?;
    // The request ends with the process id and the secret key, of four bytes each.
    let [id @ .., _, _, _, _] = *sent.last_chunk::<8>()?;
    Some(i32::from_be_bytes(id))
}

/// Returns a driver error whose source is `reason`. The pool accepts no other type of error.
pub(super) async fn error(reason: String) -> Error {
    let mut config = Config::new();
    config.user("meshwork").ssl_mode(SslMode::Disable);
    match config.connect_raw(MemoryStream::Fail(&reason), Unencrypted).await {
        Err(error) => error,
        Ok(_) => unreachable!("a login begins with a write, and every write fails"),
    }
}

enum MemoryStream<'a> {
    /// Records all written bytes, and accepts a request for TLS.
    Capture(&'a mut Vec<u8>),
    /// Fails every write with this text.
    Fail(&'a str),
}

impl AsyncRead for MemoryStream<'_> {
    fn poll_read(
        self: Pin<&mut Self>,
        _: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if matches!(*self, Self::Capture(_)) && buffer.remaining() > 0 {
            buffer.put_slice(b"S");
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for MemoryStream<'_> {
    fn poll_write(
        self: Pin<&mut Self>,
        _: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Poll::Ready(match self.get_mut() {
            Self::Capture(sent) => {
                sent.extend_from_slice(bytes);
                Ok(bytes.len())
            }
            Self::Fail(reason) => Err(io::Error::other(*reason)),
        })
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
}

impl TlsStream for MemoryStream<'_> {
    fn channel_binding(&self) -> ChannelBinding {
        ChannelBinding::none()
    }
}

/// A no-op TLS handshake, needed because the cancel token of an encrypted connection requires TLS.
struct Unencrypted;

impl<'a> TlsConnect<MemoryStream<'a>> for Unencrypted {
    type Stream = MemoryStream<'a>;
    type Error = io::Error;
    type Future = Ready<io::Result<MemoryStream<'a>>>;

    fn connect(self, stream: MemoryStream<'a>) -> Self::Future {
        ready(Ok(stream))
    }
}
