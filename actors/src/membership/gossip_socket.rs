//! `GossipSocket` does all network I/O on the gossip port.
//!
//! It owns the UDP socket, the TCP listener, the keyring and the [`Datagrams`] state. If it dies,
//! the node stops.
//!
//! It receives datagrams and connections from the network, [`SetKeyring`] from the node,
//! [`Relayed`] from the relay, [`Transmit`] from the prober,
//! and [`Dial`] from the prober and the membership store.
//!
//! It sends [`Received`] to the prober, [`PeerRequest`] to the membership store, and each hint to
//! the actor that handles it. If the recipient's mailbox is full, the datagram is dropped and
//! counted. This is safe because the protocol already tolerates packet loss.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use actix::prelude::*;
use actix_rt::time::{sleep, timeout};
use futures_util::{FutureExt as _, stream};
use meshwork_protocol::bounds::{DATAGRAM_BYTES_MAX, FINISHED_IDS_MAX};
use meshwork_protocol::id::Generation;
use meshwork_protocol::member::links::LinkObservation;
use meshwork_protocol::membership::members::{DialError, Target};
use meshwork_protocol::transport::datagrams::{Datagrams, IncomingDatagram};
use meshwork_protocol::transport::handshake::Port;
use meshwork_protocol::wire::datagram::{Datagram, DatagramBody, DatagramError, Sender};
use meshwork_protocol::wire::stream::{
    GossipResponse, Request, RequestReader, ResponseReader, request_frames, response_frames,
};
use tokio::net::{TcpListener, UdpSocket};

use crate::membership::messages::{
    Dial, EndedElsewhere, JobCancelled, LinkObserved, Nudged, PeerRequest, Received, Relayed,
    SetKeyring, SurplusHinted, Surveyed, Transmit,
};
use crate::platform::entropy::random;
use crate::platform::network::datagram_buffer_bytes;
use crate::runtime::clock::Clock;
use crate::runtime::fair::FairContext;
use crate::runtime::start::node_actor;
use crate::runtime::task::SpawnedResponse;
use crate::transport::channel::Endpoint;
use crate::transport::links::{Connector, LinkError, Stream, connect};
use crate::transport::listener::{Admitted, listen};
use crate::transport::refusals::Refusals;

/// The requested size of the UDP receive buffer, in bytes. It holds about 70 ms of traffic at
/// 50,000 full datagrams per second. Linux caps it at `net.core.rmem_max`.
const RECEIVE_BUFFER_BYTES: usize = 4 << 20;

/// The timeout for a peer to send its whole request and read the whole response.
const SERVE_TIMEOUT: Duration = Duration::from_secs(5);

/// The timeout for this node to connect to a peer, send a request and read the response.
const EXCHANGE_TIMEOUT: Duration = SERVE_TIMEOUT;

/// The backoff after a failed receive, so that a persistent error cannot monopolize the arbiter.
const RECEIVE_BACKOFF: Duration = Duration::from_millis(10);

/// The actors that the socket sends to.
pub struct Recipients {
    /// `SwimProber`.
    pub prober: Recipient<Received>,
    /// `MembershipStore`.
    pub members: Recipient<PeerRequest>,
    /// `DequeOwner`.
    pub nudged: Recipient<Nudged>,
    /// `Stealer`.
    pub hinted: Recipient<SurplusHinted>,
    /// `ResultCollector`.
    pub ended: Recipient<EndedElsewhere>,
    /// `LeaseKeeper`.
    pub cancelled: Recipient<JobCancelled>,
    /// `LeaseKeeper`.
    pub links: Recipient<LinkObserved>,
    /// `DequeOwner`.
    pub surveyed: Recipient<Surveyed>,
}

/// The sockets of the gossip port, bound but not yet served.
pub struct Bound {
    /// The socket for datagrams.
    pub udp: std::net::UdpSocket,
    /// The listener for streams, on the same port.
    pub tcp: std::net::TcpListener,
    /// The address of both sockets.
    pub addr: SocketAddr,
}

/// How many times to search for a port that is free for both UDP and TCP. Applies only if the
/// caller passed port 0.
const BIND_TRIES: usize = 32;

/// Binds UDP and TCP on the same port.
///
/// # Errors
/// Returns the OS error if the address is not local or the port is in use.
pub fn bind(addr: SocketAddr) -> io::Result<Bound> {
    let mut tries = if addr.port() == 0 { BIND_TRIES } else { 1 };
    loop {
        tries -= 1;
        let udp = std::net::UdpSocket::bind(addr)?;
        let addr = udp.local_addr()?;
        match std::net::TcpListener::bind(addr) {
            Ok(tcp) => {
                // If the OS grants a smaller buffer, a flood drops more datagrams. TCP probes
                // compensate for that.
                let _ =
                    rustix::net::sockopt::set_socket_recv_buffer_size(&udp, RECEIVE_BUFFER_BYTES);
                udp.set_nonblocking(true)?;
                tcp.set_nonblocking(true)?;
                return Ok(Bound { udp, tcp, addr });
            }
            Err(_) if tries > 0 => {}
            Err(e) => return Err(e),
        }
    }
}

/// The actor that does all network I/O on the gossip port.
pub struct GossipSocket {
    endpoint: Endpoint,
    datagrams: Datagrams,
    connector: Arc<dyn Connector>,
    udp: Arc<UdpSocket>,
    tcp: Option<TcpListener>,
    recipients: Recipients,
    refusals: Refusals,
}

impl GossipSocket {
    /// Creates the actor from bound sockets. Call this on the arbiter that will serve them.
    ///
    /// # Panics
    /// Panics if the sockets cannot be registered with the runtime, because the node cannot run
    /// without them.
    pub fn new(
        endpoint: Endpoint,
        connector: Arc<dyn Connector>,
        bound: Bound,
        recipients: Recipients,
    ) -> Self {
        let udp = UdpSocket::from_std(bound.udp)
            .expect("failed to register the gossip socket with the runtime");
        let tcp = TcpListener::from_std(bound.tcp)
            .expect("failed to register the gossip listener with the runtime");
        Self {
            datagrams: Datagrams::new(endpoint.identity.mesh.label(), endpoint.identity.sender()),
            endpoint,
            connector,
            udp: Arc::new(udp),
            tcp: Some(tcp),
            recipients,
            refusals: Refusals::default(),
        }
    }

    fn route(&self, from: SocketAddr, datagram: Datagram) {
        let sent = match datagram.body {
            DatagramBody::Nudge(nudge) => self.recipients.nudged.try_send(Nudged(nudge)).is_ok(),
            DatagramBody::SurplusHint { stealable } => {
                let hint = SurplusHinted { from: datagram.from.node, stealable };
                self.recipients.hinted.try_send(hint).is_ok()
            }
            DatagramBody::Finished { mut jobs } => {
                jobs.truncate(FINISHED_IDS_MAX);
                self.recipients.ended.try_send(EndedElsewhere { jobs }).is_ok()
            }
            DatagramBody::Survey(survey) => self
                .recipients
                .surveyed
                .try_send(Surveyed { from: datagram.from.node, survey })
                .is_ok(),
            DatagramBody::Unlinked(report) => {
                let report = LinkObservation::Report(datagram.from.node, report);
                self.recipients.links.try_send(LinkObserved(report)).is_ok()
            }
            DatagramBody::Cancelled => self.recipients.cancelled.try_send(JobCancelled).is_ok(),
            _ => self.recipients.prober.try_send(Received { from, datagram }).is_ok(),
        };
        if !sent {
            self.endpoint.metrics.datagrams_dropped.increment();
        }
    }
}

node_actor!(GossipSocket);

impl Actor for GossipSocket {
    type Context = FairContext<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        // The extra byte makes an oversized datagram detectable.
        let buffer = vec![0; datagram_buffer_bytes(DATAGRAM_BYTES_MAX + 1)];
        ctx.add_stream(stream::unfold((self.udp.clone(), buffer), |(udp, mut buffer)| async {
            Some((receive(&udp, &mut buffer).await, (udp, buffer)))
        }));
        if let Some(tcp) = self.tcp.take() {
            let members = self.recipients.members.clone();
            let serve = async move |admitted| {
                let served = timeout(SERVE_TIMEOUT, serve(admitted, &members)).await;
                served.unwrap_or(Err(LinkError::ResponseTimeout))
            };
            ctx.spawn(
                listen(tcp, self.endpoint.clone(), Port::Gossip, serve).map(drop).into_actor(self),
            );
        }
    }
}

struct RawDatagram {
    from: SocketAddr,
    bytes: Vec<u8>,
}

async fn receive(udp: &UdpSocket, buffer: &mut [u8]) -> RawDatagram {
    loop {
        match udp.recv_from(buffer).await {
            Ok((len, from)) => return RawDatagram { from, bytes: buffer[..len].to_vec() },
            Err(error) => {
                if is_from_earlier_send(&error) {
                    tracing::debug!(%error, "a peer refused a datagram that was sent earlier");
                } else {
                    tracing::warn!(
                        %error,
                        runbook = "docs/runbook/nodes.md#system-limits",
                        "failed to receive on the gossip socket; retrying",
                    );
                    sleep(RECEIVE_BACKOFF).await;
                }
            }
        }
    }
}

/// Returns whether `error` belongs to an earlier send. Some systems report a refused send on the
/// next receive. The socket remains usable.
fn is_from_earlier_send(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::ConnectionRefused | io::ErrorKind::ConnectionReset)
}

impl StreamHandler<RawDatagram> for GossipSocket {
    fn handle(&mut self, RawDatagram { from, mut bytes }: RawDatagram, _: &mut Self::Context) {
        let (keyring, metrics) = (self.endpoint.keyring.load(), &self.endpoint.metrics);
        match self.datagrams.incoming(Clock.now(), &keyring, from, &mut bytes) {
            // Drop datagrams from senders that are not known to use this node's database. If a
            // sender does use it, the sender's TCP ping will confirm that and merge the two link
            // groups.
            Ok(it)
                if self.endpoint.linker.iter().any(|linker| !linker.group().accepts(it.group)) =>
            {
                metrics.datagrams_of_other_mesh.increment();
                tracing::debug!(%from, "dropped a datagram of another link group");
            }
            Ok(IncomingDatagram { datagram, key, .. }) => {
                metrics.datagrams_received.increment();
                metrics.datagrams_other_stage.add(usize::from(key != keyring.sends_with()));
                self.route(from, datagram);
            }
            Err(error @ (DatagramError::Key(_) | DatagramError::NotSealed)) => {
                metrics.datagrams_wrong_key.increment();
                self.refusals.warn("a datagram", from, &error);
            }
            Err(error @ DatagramError::Version(_)) => {
                metrics.datagrams_foreign.increment();
                self.refusals.warn("a datagram", from, &error);
            }
            Err(error) => {
                match error {
                    DatagramError::OtherMesh => metrics.datagrams_of_other_mesh.increment(),
                    DatagramError::Unauthentic => metrics.datagrams_unauthentic.increment(),
                    DatagramError::Replayed => metrics.datagrams_replayed.increment(),
                    DatagramError::OverRate => metrics.datagrams_over_rate.increment(),
                    _ => metrics.datagrams_foreign.increment(),
                }
                tracing::debug!(%from, %error, "datagram dropped");
            }
        }
    }
}

impl Handler<Relayed> for GossipSocket {
    type Result = ();

    fn handle(&mut self, Relayed { from, body }: Relayed, _: &mut Self::Context) {
        // Use placeholders for the sender's generation and address. Only probes need them, and
        // probes are never relayed.
        let from = Sender { node: from, generation: Generation::default() };
        let datagram = Datagram { from, body, updates: Vec::new(), loads: Vec::new() };
        self.route(SocketAddr::from(([0, 0, 0, 0], 0)), datagram);
    }
}

impl Handler<Transmit> for GossipSocket {
    type Result = ();

    fn handle(&mut self, Transmit { to, addressee, message }: Transmit, _: &mut Self::Context) {
        let Endpoint { keyring, metrics, .. } = &self.endpoint;
        let group = self.endpoint.credentials().unwrap_or_default().group;
        let bytes =
            self.datagrams.outgoing(&keyring.load(), group, &addressee, &message, || *random());
        match self.udp.try_send_to(&bytes, to) {
            Ok(_) => {
                metrics.datagrams_sent.increment();
                metrics.datagram_bytes_max.raise(bytes.len());
                metrics.gossip_bytes_sent.add(bytes.len());
            }
            Err(error) => {
                metrics.datagrams_dropped.increment();
                tracing::debug!(%to, %error, "datagram not sent");
            }
        }
    }
}

impl Handler<SetKeyring> for GossipSocket {
    type Result = ();

    fn handle(&mut self, SetKeyring(keyring): SetKeyring, _: &mut Self::Context) {
        self.endpoint.keyring.store(Arc::new(keyring));
    }
}

impl Handler<Dial> for GossipSocket {
    type Result = SpawnedResponse<Result<(Sender, GossipResponse), DialError>>;

    fn handle(&mut self, Dial { to, request }: Dial, _: &mut Self::Context) -> Self::Result {
        let (endpoint, connector) = (self.endpoint.clone(), self.connector.clone());
        SpawnedResponse::new(async move {
            let addrs = resolve(&to, endpoint.identity.gossip()).await?;
            let exchange = async {
                let (addr, stream) = connect_any(connector.as_ref(), &addrs).await?;
                let exchanged = exchange(&endpoint, stream, &request).await;
                exchanged.map_err(|error| dial_error(addr, error))
            };
            timeout(EXCHANGE_TIMEOUT, exchange).await.unwrap_or(Err(DialError::TimedOut))
        })
    }
}

/// Resolves a target to at least one address. Excludes `me` if there are other addresses.
///
/// The order is random, because a name may resolve to several nodes, and a node that is down must
/// not always come first.
async fn resolve(to: &Target, me: SocketAddr) -> Result<Vec<SocketAddr>, DialError> {
    let name = match to {
        Target::Addr(addr) => return Ok(vec![*addr]),
        Target::Seed(name) => name.as_str(),
    };
    let lookup = timeout(SERVE_TIMEOUT, tokio::net::lookup_host(name)).await;
    let found = lookup
        .map_err(|_| {
            DialError::Unresolved(format!("the DNS lookup timed out after {SERVE_TIMEOUT:?}"))
        })?
        .map_err(|e| DialError::Unresolved(e.to_string()))?;
    let mut found: Vec<SocketAddr> = found.collect();
    if found.iter().any(|addr| *addr != me) {
        found.retain(|addr| *addr != me);
    }
    fastrand::shuffle(&mut found);
    if found.is_empty() {
        return Err(DialError::Unresolved("the name resolves to no address".into()));
    }
    Ok(found)
}

/// Connects to the first address that accepts a connection, or returns the last error.
async fn connect_any(
    connector: &dyn Connector,
    addrs: &[SocketAddr],
) -> Result<(SocketAddr, Box<dyn Stream>), DialError> {
    let mut last = DialError::Closed;
    for &addr in addrs {
        match connect(connector, addr).await {
            Ok(stream) => return Ok((addr, stream)),
            Err(error) => last = dial_error(addr, error),
        }
    }
    Err(last)
}

fn dial_error(addr: SocketAddr, error: LinkError) -> DialError {
    match error {
        LinkError::Io(e) if e.kind() == io::ErrorKind::UnexpectedEof => DialError::Closed,
        LinkError::Io(e) => DialError::Unreachable(format!("{addr}: {e}")),
        LinkError::ConnectTimeout | LinkError::NoMember | LinkError::NoService => {
            DialError::Unreachable(format!("{addr}: {error}"))
        }
        LinkError::ResponseTimeout | LinkError::WriteTimeout => DialError::TimedOut,
        LinkError::OverRate | LinkError::KeyDropped => DialError::Closed,
        LinkError::Stream(error) => error.into(),
    }
}

async fn exchange(
    endpoint: &Endpoint,
    stream: Box<dyn Stream>,
    request: &Request,
) -> Result<(Sender, GossipResponse), LinkError> {
    let (mut channel, peer) = endpoint.initiate(Port::Gossip, stream).await?;
    for frame in request_frames(request) {
        channel.send(&frame).await?;
    }
    if let Some(response) = request.implied_response() {
        return Ok((peer, response));
    }
    let mut reader = ResponseReader::default();
    loop {
        if let Some(response) = reader.frame(channel.expect().await?)? {
            return Ok((peer, response));
        }
    }
}

async fn serve(
    Admitted { mut channel, peer, .. }: Admitted,
    members: &Recipient<PeerRequest>,
) -> Result<(), LinkError> {
    let mut reader = RequestReader::default();
    let request = loop {
        match reader.frame(channel.expect().await?)? {
            Some(request) if request.implied_response().is_some() => return Ok(()),
            Some(request) => break request,
            None => {}
        }
    };
    // A closed mailbox means that the node is stopping, so close the stream without a response.
    let response = members.send(PeerRequest { from: peer, request }).await.unwrap_or(None);
    for frame in response.iter().flat_map(response_frames) {
        channel.send(&frame).await?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::transport::links::TcpConnector;

    #[test_macros::actix]
    async fn connect_any_uses_first_address_that_accepts() {
        // A bound socket that does not listen refuses connections, and prevents other tests from
        // using its port.
        let closed = tokio::net::TcpSocket::new_v4().unwrap();
        closed.bind(([127, 0, 0, 1], 0).into()).unwrap();
        let open = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let (nobody, somebody) = (closed.local_addr().unwrap(), open.local_addr().unwrap());
        let (addr, _) = connect_any(&TcpConnector, &[nobody, somebody]).await.unwrap();
        assert_eq!(addr, somebody);
        let failed = connect_any(&TcpConnector, &[nobody]).await.err();
        assert!(matches!(failed, Some(DialError::Unreachable(_))), "{failed:?}");
    }
}
