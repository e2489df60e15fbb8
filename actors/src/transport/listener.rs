//! Accepts TCP connections on a port, and serves the peers that complete the handshake.
//!
//! [`Connections`] decides which connections are admitted.

use std::cell::RefCell;
use std::collections::HashMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::rc::Rc;
use std::time::Duration;

use actix_rt::task::{JoinHandle, yield_now};
use actix_rt::time::sleep;
use meshwork_protocol::transport::connections::{ConnectionPhase, Connections, InboundConnection};
use meshwork_protocol::transport::handshake::{Port, Responder};
use meshwork_protocol::wire::datagram::Sender;
use meshwork_protocol::wire::stream::StreamError;
use tokio::net::{TcpListener, TcpStream};

use crate::runtime::clock::Clock;
use crate::runtime::task::spawn;
use crate::transport::channel::{Channel, Endpoint};
use crate::transport::links::LinkError;
use crate::transport::refusals::Refusals;

/// The maximum number of streams that the gossip port serves at once. Each ends after one response.
const GOSSIP_STREAMS_MAX: usize = 256;

/// The maximum number of thieves connected to a node at once.
const STEAL_STREAMS_MAX: usize = 1_024;

/// The backoff after a failed `accept`, because an immediate retry would hit the same resource
/// shortage.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(100);

/// A peer that has passed the handshake.
pub struct Admitted {
    /// The channel to the peer.
    pub channel: Channel,
    /// The peer's identity, from the handshake.
    pub peer: Sender,
    /// The peer's IP address.
    pub source: IpAddr,
    /// The entry that counts this connection towards the listener's connection limits.
    pub entry: ConnectionEntry,
}

/// A handle to the entry that counts one connection towards its listener's connection limits.
pub struct ConnectionEntry(Rc<PortListener>, InboundConnection);

impl ConnectionEntry {
    /// Makes the connection count towards the limit for application traffic, instead of the limit
    /// for the port's ordinary streams.
    pub(crate) fn move_to_parcels(&self) {
        self.0.enter(self.1, ConnectionPhase::Parcels);
    }
}

/// Accepts connections, and runs `serve` for each peer in its own task. Never returns. Dropping the
/// future closes the connections.
pub async fn listen(
    tcp: TcpListener,
    endpoint: Endpoint,
    port: Port,
    serve: impl AsyncFn(Admitted) -> Result<(), LinkError> + 'static,
) -> ! {
    let connections = RefCell::new(Connections::new(match port {
        Port::Gossip => GOSSIP_STREAMS_MAX,
        Port::Steal => STEAL_STREAMS_MAX,
    }));
    let (tasks, refusals) = Default::default();
    let listener =
        CloseOnDrop(Rc::new(PortListener { endpoint, port, connections, tasks, refusals }));
    let (CloseOnDrop(listener), serve) = (&listener, Rc::new(serve));
    let mut number = 0;
    loop {
        let (stream, from) = accept(&tcp).await;
        number += 1;
        let connection = InboundConnection { source: from.ip(), number };
        listener.enter(connection, ConnectionPhase::Accepted);
        let task = spawn({
            let (listener, serve) = (listener.clone(), serve.clone());
            async move {
                let served = async { serve(listener.admit(connection, stream).await?).await };
                if let Err(error) = served.await {
                    listener.report(from, &error);
                }
                listener.connections.borrow_mut().remove(connection);
                listener.tasks.borrow_mut().remove(&connection);
            }
        });
        listener.tasks.borrow_mut().insert(connection, task);
        // Yield, so that timers can fire, and so that this connection's opening message is read
        // before a flood of newer connections can evict it.
        yield_now().await;
    }
}

struct PortListener {
    endpoint: Endpoint,
    port: Port,
    connections: RefCell<Connections>,
    tasks: RefCell<HashMap<InboundConnection, JoinHandle<()>>>,
    refusals: Refusals,
}

impl PortListener {
    async fn admit(
        self: &Rc<Self>,
        connection: InboundConnection,
        stream: TcpStream,
    ) -> Result<Admitted, LinkError> {
        stream.set_nodelay(true)?;
        let source = connection.source;
        let may_reply = |opening: &Responder| {
            let may =
                self.connections.borrow_mut().may_reply(Clock.now(), source, opening.fingerprint());
            if may {
                self.enter(connection, ConnectionPhase::Opened);
            }
            may
        };
        let (channel, peer) = self.endpoint.respond(self.port, Box::new(stream), may_reply).await?;
        self.enter(connection, ConnectionPhase::Confirmed);
        Ok(Admitted { channel, peer, source, entry: ConnectionEntry(self.clone(), connection) })
    }

    fn enter(&self, connection: InboundConnection, phase: ConnectionPhase) {
        let displaced = self.connections.borrow_mut().enter(connection, phase);
        if let Some(task) = displaced.and_then(|it| self.tasks.borrow_mut().remove(&it)) {
            self.endpoint.metrics.streams_displaced.increment();
            task.abort();
        }
    }

    fn report(&self, from: SocketAddr, error: &LinkError) {
        use StreamError::{KeyUnknown, NotSealed, OtherMesh, Version};
        self.endpoint.metrics.streams_refused.increment();
        match error {
            LinkError::Stream(OtherMesh(_) | KeyUnknown(_) | NotSealed | Version(_)) => {
                self.refusals.warn("a connection", from, error);
            }
            _ => tracing::debug!(%from, %error, port = ?self.port, "closed a connection"),
        }
    }
}

struct CloseOnDrop(Rc<PortListener>);

impl Drop for CloseOnDrop {
    fn drop(&mut self) {
        self.0.tasks.take().values().for_each(JoinHandle::abort);
    }
}

/// Accepts the next stream. On an OS error, such as running out of file descriptors, logs a warning
/// and retries after a backoff.
async fn accept(listener: &TcpListener) -> (TcpStream, SocketAddr) {
    loop {
        match listener.accept().await {
            Ok(accepted) => return accepted,
            // The peer disconnected before it was accepted, which does not affect other
            // connections.
            Err(error) if error.kind() == io::ErrorKind::ConnectionAborted => {}
            Err(error) => {
                tracing::warn!(
                    %error,
                    runbook = "docs/runbook/nodes.md#system-limits",
                    "failed to accept a TCP connection; retrying",
                );
                sleep(ACCEPT_BACKOFF).await;
            }
        }
    }
}
