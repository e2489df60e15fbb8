//! A connection that has completed its handshake. It carries messages in both directions, and
//! encrypts them if the mesh has an encryption key.
//!
//! Invariant: a peer's messages can be read only through a channel, and a channel stops working
//! once the key used in its handshake is removed from the keyring.

use std::cell::RefCell;
use std::io;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;

use actix_rt::time::timeout;
use arc_swap::ArcSwap;
use meshwork_protocol::bounds::RESPONSE_TIMEOUT;
use meshwork_protocol::member::Member;
use meshwork_protocol::time::Instant;
use meshwork_protocol::transport::bounds::HANDSHAKE_TIMEOUT;
use meshwork_protocol::transport::handshake::{
    Cipher, Initiator, Local, Port, Responder, handshake_len, refusal,
};
use meshwork_protocol::transport::keyring::Keyring;
use meshwork_protocol::wire::datagram::Sender;
use meshwork_protocol::wire::mesh_identity::MeshIdentity;
use meshwork_protocol::wire::stream::{
    Credentials, FRAME_HEADER_BYTES, Hello, StreamError, frame_len,
};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::io::{
    AsyncBufRead, AsyncBufReadExt, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader, ReadHalf,
    WriteHalf,
};

use crate::platform::entropy::random;
use crate::runtime::identity::{Identity, Lease};
use crate::runtime::metrics::Metrics;
use crate::transport::linker::Linker;
use crate::transport::links::{Connector, LinkError, Stream, connect};

/// The size of a connection's read buffer. It is large enough that most frames arrive in the same
/// read as their length prefix.
const READ_BYTES: usize = 2 << 10;

/// The size of a [`ChannelReader`]'s read buffer. It is larger because each of that reader's frames
/// holds a batch.
const BATCH_READ_BYTES: usize = 16 << 10;

type Buffered = BufReader<Box<dyn Stream>>;

/// This node's end of its connections.
#[derive(Clone, Debug)]
pub struct Endpoint {
    /// The node's identity.
    pub identity: Arc<Identity>,
    /// The node's encryption keys, which can change at any time.
    pub keyring: Arc<ArcSwap<Keyring>>,
    /// The node's counters.
    pub metrics: Arc<Metrics>,
    /// Checks that peers use the node's database. `None` for an endpoint without a lease.
    pub linker: Option<Arc<Linker>>,
}

impl Endpoint {
    /// Creates an endpoint that identifies itself as `me` but runs no jobs. One use is a node that
    /// has not registered in the store yet.
    pub fn without_lease(
        mesh: MeshIdentity,
        me: Sender,
        gossip: SocketAddr,
        keyring: Keyring,
    ) -> Self {
        let lease = Lease { generation: me.generation, deadline: Instant::ZERO };
        let identity = Arc::new(Identity::new(mesh, me.node, Default::default(), gossip, lease));
        Self {
            identity,
            keyring: Arc::new(ArcSwap::from_pointee(keyring)),
            metrics: Arc::default(),
            linker: None,
        }
    }

    /// Performs the handshake on an outgoing stream, and returns the channel and the peer's
    /// identity.
    ///
    /// # Errors
    /// Returns a [`LinkError`] if the handshake fails or exceeds [`HANDSHAKE_TIMEOUT`], or if the
    /// peer is not confirmed to use this node's database.
    pub async fn initiate(
        &self,
        port: Port,
        stream: Box<dyn Stream>,
    ) -> Result<(Channel, Sender), LinkError> {
        let local = self.local(port);
        let (channel, hello) = self.handshake(&local, stream).await?;
        self.link(&local, channel, hello).await
    }

    /// Opens a stream to the steal port of `member`, and checks that the peer has the expected id
    /// and generation.
    pub(crate) async fn dial_member(
        &self,
        connector: &dyn Connector,
        member: &Member,
    ) -> Result<Channel, LinkError> {
        let stream = connect(connector, member.steal).await?;
        let (channel, peer) = self.initiate(Port::Steal, stream).await?;
        if (&peer.node, peer.generation) != (&member.id, member.generation) {
            return Err(StreamError::Unexpected(
                "received a handshake from a node other than the expected one, or the expected \
                 node has since restarted or registered again",
            )
            .into());
        }
        Ok(channel)
    }

    /// Returns the identity of the peer on a stream to a gossip port, even if the peer belongs to
    /// another mesh.
    ///
    /// # Errors
    /// Returns the same errors as [`Endpoint::initiate`].
    pub async fn identify(&self, stream: Box<dyn Stream>) -> Result<Sender, LinkError> {
        Ok(self.handshake(&self.local(Port::Gossip), stream).await?.1.from)
    }

    async fn handshake(
        &self,
        local: &Local,
        stream: Box<dyn Stream>,
    ) -> Result<(Channel, Hello), LinkError> {
        let mut frames = self.frames(local.port, stream);
        let handshake = async {
            let (initiator, opening) = Initiator::open(local, &random());
            frames.write(&opening).await?;
            let (hello, cipher, confirmation) =
                initiator.finish(&frames.read_handshake().await?)?;
            frames.write(&confirmation).await?;
            Ok((self.channel(frames, cipher), hello))
        };
        timeout(HANDSHAKE_TIMEOUT, handshake).await.unwrap_or(Err(LinkError::ResponseTimeout))
    }

    /// Performs the handshake on an incoming stream, and returns the channel and the peer's
    /// identity. `may_reply` is called after the opening message is validated, and before the
    /// expensive part of the handshake.
    ///
    /// # Errors
    /// Returns the same errors as [`Endpoint::initiate`].
    pub async fn respond(
        &self,
        port: Port,
        stream: Box<dyn Stream>,
        may_reply: impl FnOnce(&Responder) -> bool,
    ) -> Result<(Channel, Sender), LinkError> {
        let mut frames = self.frames(port, stream);
        let handshake = async {
            let opening = frames.read_handshake().await?;
            let local = self.local(port);
            let responder = Responder::read(&local, &random(), &opening);
            if let Some(refusal) = responder.as_ref().err().and_then(|e| refusal(&local, e)) {
                frames.write(&refusal).await?;
            }
            let responder = responder?;
            if !may_reply(&responder) {
                return Err(LinkError::OverRate);
            }
            let (unconfirmed, reply) = responder.reply(&local);
            frames.write(&reply).await?;
            let (hello, cipher) = unconfirmed.confirm(&frames.read_handshake().await?)?;
            Ok((local, self.channel(frames, cipher), hello))
        };
        let (local, channel, hello) = timeout(HANDSHAKE_TIMEOUT, handshake)
            .await
            .unwrap_or(Err(LinkError::ResponseTimeout))?;
        self.link(&local, channel, hello).await
    }

    /// Checks that the peer of a completed handshake belongs to this mesh and uses its database.
    /// `local` must be the value that this node sent in the handshake, so that both sides compare
    /// the same two link groups.
    async fn link(
        &self,
        local: &Local,
        mut channel: Channel,
        hello: Hello,
    ) -> Result<(Channel, Sender), LinkError> {
        let (theirs, peer) = (hello.credentials, local.accept(hello)?);
        let (Some(linker), Some(ours)) = (&self.linker, local.credentials) else {
            return Ok((channel, peer));
        };
        let verdict = match theirs {
            Some(theirs) if theirs.group == ours.group => Ok(()),
            Some(theirs) => {
                let own_check = linker.check(&peer, theirs).await;
                channel.send(&own_check).await?;
                let checks = [own_check, channel.expect().await?];
                linker.group().link(theirs, checks)
            }
            // `doctor` and starting nodes have no lease yet, and need only the handshake.
            None => Err(StreamError::DatabaseUnconfirmed),
        };
        verdict.inspect_err(|refusal| linker.report(&peer, refusal))?;
        Ok((channel, peer))
    }

    /// Returns the node's token and its current link group.
    pub(crate) fn credentials(&self) -> Option<Credentials> {
        self.linker.as_ref().map(|linker| linker.group().credentials())
    }

    fn channel(&self, frames: Frames, cipher: Cipher) -> Channel {
        Channel { frames, keys: ChannelKeys { cipher, keyring: self.keyring.clone() } }
    }

    fn local(&self, port: Port) -> Local {
        let keyring = Keyring::clone(&self.keyring.load());
        Local {
            port,
            mesh: self.identity.mesh,
            me: self.identity.sender(),
            keyring,
            credentials: self.credentials(),
        }
    }

    fn frames(&self, port: Port, stream: Box<dyn Stream>) -> Frames {
        let gossip = (port == Port::Gossip).then(|| self.metrics.clone());
        Frames { stream: BufReader::with_capacity(READ_BYTES, stream), gossip }
    }
}

/// A stream to a peer that has completed the handshake. It is unusable after any error.
pub struct Channel {
    frames: Frames,
    keys: ChannelKeys,
}

impl Channel {
    /// Returns whether the channel should be replaced. See [`Cipher::is_outdated`].
    pub fn is_outdated(&self) -> bool {
        self.keys.is_outdated()
    }

    /// Writes one message, within [`RESPONSE_TIMEOUT`].
    ///
    /// # Errors
    /// Returns a [`LinkError`] if the write fails or times out, or the channel's encryption key was
    /// removed from the keyring.
    pub async fn send<T: Serialize>(&mut self, message: &T) -> Result<(), LinkError> {
        let frame = self.keys.cipher()?.seal(message)?;
        self.frames.write(&frame).await
    }

    /// Reads one message, or returns `None` if the peer closed the stream between frames. The
    /// caller must apply a timeout.
    ///
    /// # Errors
    /// Returns a [`LinkError`] if the read fails, the frame is invalid, or the channel's encryption
    /// key was removed from the keyring.
    pub async fn receive<T: DeserializeOwned>(&mut self) -> Result<Option<T>, LinkError> {
        let Some(payload) = self.frames.read_frame(frame_len).await? else { return Ok(None) };
        Ok(Some(self.keys.cipher()?.open(&payload)?))
    }

    /// Reads one message, which must arrive within [`RESPONSE_TIMEOUT`].
    ///
    /// # Errors
    /// Returns a [`LinkError`] if receiving fails, times out or reaches the end of the stream.
    pub async fn expect<T: DeserializeOwned>(&mut self) -> Result<T, LinkError> {
        let received = timeout(RESPONSE_TIMEOUT, self.receive()).await;
        received.map_err(|_| LinkError::ResponseTimeout)??.ok_or_else(closed)
    }

    /// Separates the two directions, so that both can be used at once.
    pub(crate) fn split(self) -> (ChannelReader, ChannelWriter) {
        let Frames { stream, gossip } = self.frames;
        let ((read, write), keys) = (tokio::io::split(stream), Rc::new(RefCell::new(self.keys)));
        let read = BufReader::with_capacity(BATCH_READ_BYTES, read);
        let reader =
            ChannelReader { frames: Frames { stream: read, gossip: None }, keys: keys.clone() };
        (reader, ChannelWriter { frames: Frames { stream: write, gossip }, keys })
    }
}

/// The incoming direction of a [`Channel`].
pub(crate) struct ChannelReader {
    frames: Frames<BufReader<ReadHalf<Buffered>>>,
    keys: Rc<RefCell<ChannelKeys>>,
}

impl ChannelReader {
    /// Reads one message, without a timeout. The end of the stream is an error. Not cancel safe.
    pub(crate) async fn receive<T: DeserializeOwned>(&mut self) -> Result<T, LinkError> {
        let payload = self.frames.read_frame(frame_len).await?.ok_or_else(closed)?;
        Ok(self.keys.borrow_mut().cipher()?.open(&payload)?)
    }
}

/// The outgoing direction of a [`Channel`].
pub(crate) struct ChannelWriter {
    frames: Frames<WriteHalf<Buffered>>,
    keys: Rc<RefCell<ChannelKeys>>,
}

impl ChannelWriter {
    /// See [`Channel::is_outdated`].
    pub(crate) fn is_outdated(&self) -> bool {
        self.keys.borrow().is_outdated()
    }

    /// See [`Channel::send`].
    pub(crate) async fn send<T: Serialize>(&mut self, message: &T) -> Result<(), LinkError> {
        let frame = self.keys.borrow_mut().cipher()?.seal(message)?;
        self.frames.write(&frame).await
    }
}

/// A stream's cipher, together with the node's keyring. The cipher can be used only while the
/// keyring accepts it.
struct ChannelKeys {
    cipher: Cipher,
    keyring: Arc<ArcSwap<Keyring>>,
}

impl ChannelKeys {
    fn is_outdated(&self) -> bool {
        self.cipher.is_outdated(&self.keyring.load())
    }

    fn cipher(&mut self) -> Result<&mut Cipher, LinkError> {
        let is_accepted = self.cipher.is_accepted(&self.keyring.load());
        is_accepted.then_some(&mut self.cipher).ok_or(LinkError::KeyDropped)
    }
}

/// A stream of length-prefixed frames.
struct Frames<S = Buffered> {
    stream: S,
    /// The metrics to update, if the stream's bytes count as gossip.
    gossip: Option<Arc<Metrics>>,
}

impl<S: AsyncWrite + Unpin> Frames<S> {
    async fn write(&mut self, frame: &[u8]) -> Result<(), LinkError> {
        let written = timeout(RESPONSE_TIMEOUT, self.stream.write_all(frame));
        written.await.map_err(|_| LinkError::WriteTimeout)??;
        if let Some(metrics) = &self.gossip {
            metrics.gossip_bytes_sent.add(frame.len());
        }
        Ok(())
    }
}

impl<S: AsyncBufRead + Unpin> Frames<S> {
    async fn read_handshake(&mut self) -> Result<Vec<u8>, LinkError> {
        self.read_frame(handshake_len).await?.ok_or_else(closed)
    }

    /// Reads the next frame's payload. `bounded` decodes its length and checks it against a limit.
    async fn read_frame(
        &mut self,
        bounded: fn([u8; FRAME_HEADER_BYTES]) -> Result<usize, StreamError>,
    ) -> Result<Option<Vec<u8>>, LinkError> {
        if self.stream.fill_buf().await?.is_empty() {
            return Ok(None);
        }
        let mut header = [0; FRAME_HEADER_BYTES];
        self.stream.read_exact(&mut header).await?;
        let len = bounded(header)?;
        // The buffer grows as data arrives, so a peer cannot consume memory just by announcing a
        // large frame.
        let mut payload = Vec::with_capacity(len.min(READ_BYTES));
        (&mut self.stream).take(len as u64).read_to_end(&mut payload).await?;
        if payload.len() < len { Err(closed()) } else { Ok(Some(payload)) }
    }
}

fn closed() -> LinkError {
    io::Error::from(io::ErrorKind::UnexpectedEof).into()
}

#[cfg(test)]
pub(crate) mod tests {
    use meshwork_protocol::id::{Generation, NodeId, StoreId};
    use meshwork_protocol::transport::keyring::Key;

    use super::*;

    pub(crate) fn keyring(keys: &[u8]) -> Arc<Keyring> {
        Arc::new(Keyring::new(keys.iter().map(|&byte| Key::from_bytes(&[byte; 32]))).unwrap())
    }

    /// Returns an endpoint of an encrypted mesh.
    pub(crate) fn endpoint(name: &str, generation: u64) -> Endpoint {
        let me = Sender { node: NodeId::new(name).unwrap(), generation: Generation(generation) };
        let (mesh, gossip) =
            (MeshIdentity::new("mesh", StoreId(1), 150), ([127, 0, 0, 1], 1).into());
        Endpoint::without_lease(mesh, me, gossip, Arc::unwrap_or_clone(keyring(&[1])))
    }

    async fn pair(a: &Endpoint, b: &Endpoint) -> (Channel, Channel) {
        let (near, far) = tokio::io::duplex(256);
        let near = a.initiate(Port::Steal, Box::new(near));
        let (near, far) = tokio::join!(near, b.respond(Port::Steal, Box::new(far), |_| true));
        (near.unwrap().0, far.unwrap().0)
    }

    #[test_macros::actix]
    async fn send_times_out_when_peer_stops_reading() {
        tokio::time::pause();
        let (mut near, _far) = pair(&endpoint("a", 1), &endpoint("b", 1)).await;
        let error = near.send(&"x".repeat(1_000)).await.unwrap_err();
        assert!(matches!(error, LinkError::WriteTimeout), "{error}");
    }

    #[test_macros::actix]
    async fn channel_keeps_working_during_key_rotation_until_its_encryption_key_is_removed() {
        let (a, b) = (endpoint("a", 1), endpoint("b", 1));
        let (mut near, mut far) = pair(&a, &b).await;
        for (keys, is_outdated) in [([1, 2], false), ([2, 1], true)] {
            [&a, &b].iter().for_each(|end| end.keyring.store(keyring(&keys)));
            assert_eq!(near.is_outdated(), is_outdated);
            near.send(&7_u8).await.unwrap();
            assert_eq!(far.expect::<u8>().await.unwrap(), 7);
        }
        b.keyring.store(keyring(&[2]));
        near.send(&7_u8).await.unwrap();
        assert!(matches!(far.expect::<u8>().await, Err(LinkError::KeyDropped)));
    }
}
