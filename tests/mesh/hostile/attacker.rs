//! A test peer that implements the wire protocol directly. If it is given the mesh's encryption
//! key, it simulates a member whose traffic is recorded or modified in transit.

use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::time::Duration;

use actix::clock::{sleep, timeout};
use meshwork::Mesh;
use meshwork::encryption::Keyring;
use meshwork::membership::Member;
use meshwork_actors::platform::entropy::random;
use meshwork_protocol::transport::datagrams::Datagrams;
use meshwork_protocol::transport::handshake::{Cipher, Initiator, Local, Port};
use meshwork_protocol::wire::datagram::Addressee;
use meshwork_protocol::wire::datagram::{DatagramBody, Sender};
use meshwork_protocol::wire::mesh_identity::MeshIdentity;
use meshwork_protocol::wire::stream::Credentials;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpSocket, TcpStream};

use meshwork_test_support::specimens::{message, sender};

pub(crate) struct Attacker {
    pub(crate) target: Mesh,
    /// The identity that the attacker claims.
    pub(crate) me: Sender,
    pub(crate) udp: UdpSocket,
    /// The number of source addresses that the attacker cycles through. No member uses any of them.
    pub(crate) sources: u32,
    pub(crate) credentials: Credentials,
    connections: u32,
    mesh: MeshIdentity,
    keyring: Keyring,
    datagrams: Datagrams,
}

impl Attacker {
    pub(crate) fn new(target: Mesh, mesh: MeshIdentity, keyring: Keyring) -> Self {
        let (me, udp) = (sender("stranger"), UdpSocket::bind("127.0.0.1:0").unwrap());
        udp.connect(target.gossip_addr()).unwrap();
        udp.set_nonblocking(true).unwrap();
        let datagrams = Datagrams::new(mesh.mark(), me.clone());
        Self {
            target,
            me,
            udp,
            sources: 1_000,
            credentials: Credentials::default(),
            connections: 0,
            mesh,
            keyring,
            datagrams,
        }
    }

    pub(crate) fn datagram(&mut self, body: DatagramBody, updates: &[Member]) -> Vec<u8> {
        let to = Addressee { node: self.target.id().clone(), generation: self.target.generation() };
        self.datagrams.outgoing(
            &self.keyring,
            self.credentials.group,
            &to,
            &message(&self.me, body, updates),
            || *random(),
        )
    }

    pub(crate) fn ping(&mut self) -> Vec<u8> {
        self.datagram(DatagramBody::Ping { seq: 1, to: self.target.id().clone() }, &[])
    }

    /// Returns the number of datagrams that the target has rejected.
    pub(crate) fn refused(&self) -> u64 {
        let it = self.target.metrics();
        let by_seal = it.datagrams_wrong_key + it.datagrams_unauthentic + it.datagrams_replayed;
        by_seal + it.datagrams_foreign + it.datagrams_of_other_mesh
    }

    /// Sends datagrams, and asserts that the target rejects every one.
    pub(crate) async fn assert_rejected(&self, datagrams: impl IntoIterator<Item = Vec<u8>>) {
        let mut expected = self.refused();
        // Send small batches, because the node never sees datagrams that overflow the socket
        // buffer.
        for part in datagrams.into_iter().collect::<Vec<_>>().chunks(32) {
            part.iter().for_each(|bytes| assert_eq!(self.udp.send(bytes).unwrap(), bytes.len()));
            expected += part.len() as u64;
            let counted = async {
                while self.refused() < expected {
                    sleep(Duration::ZERO).await;
                }
            };
            assert!(timeout(LIMIT, counted).await.is_ok(), "one of these was taken: {part:?}");
        }
    }

    /// Returns the number of datagrams received since the last call.
    pub(crate) fn answers(&self) -> usize {
        std::iter::from_fn(|| self.udp.recv(&mut [0; 2_000]).ok()).count()
    }

    pub(crate) async fn connect(&mut self, port: Port) -> TcpStream {
        self.connections += 1;
        let source = Ipv4Addr::new(127, 1, 0, 1).to_bits() + self.connections % self.sources;
        let socket = TcpSocket::new_v4().unwrap();
        // Binding fails on macOS, which has only one loopback address. The unbound socket then uses
        // that address.
        if let Err(error) = socket.bind(SocketAddr::new(Ipv4Addr::from_bits(source).into(), 0)) {
            assert_eq!(error.kind(), std::io::ErrorKind::AddrNotAvailable);
        }
        socket.set_nodelay(true).unwrap();
        let to = match port {
            Port::Gossip => self.target.gossip_addr(),
            Port::Steal => self.target.steal_addr(),
        };
        socket.connect(to).await.unwrap()
    }

    pub(crate) fn opening(&self, port: Port) -> (Initiator, Vec<u8>) {
        let local = Local {
            port,
            mesh: self.mesh,
            me: self.me.clone(),
            keyring: self.keyring.clone(),
            credentials: Some(self.credentials),
        };
        Initiator::open(&local, &random())
    }

    /// Performs a handshake, except for sending the final confirmation.
    pub(crate) async fn handshake(&mut self, port: Port) -> Handshake {
        let (mut stream, (initiator, opening)) = (self.connect(port).await, self.opening(port));
        stream.write_all(&opening).await.unwrap();
        let mut reply = vec![0; stream.read_u32().await.unwrap() as usize];
        stream.read_exact(&mut reply).await.unwrap();
        let (_, cipher, confirmation) = initiator.finish(&reply).unwrap();
        Handshake { stream, cipher, opening, confirmation }
    }
}

pub(crate) struct Handshake {
    pub(crate) stream: TcpStream,
    pub(crate) cipher: Cipher,
    pub(crate) opening: Vec<u8>,
    pub(crate) confirmation: Vec<u8>,
}

const LIMIT: Duration = Duration::from_secs(20);

/// Sends `parts` and closes the write half. Returns all bytes received until the node closes the
/// connection.
pub(crate) async fn answer_to(mut stream: TcpStream, parts: &[&[u8]]) -> Vec<u8> {
    // The node may close the connection before everything is written.
    let _ = stream.write_all(&parts.concat()).await;
    let _ = stream.shutdown().await;
    until_closed(&mut stream).await
}

pub(crate) async fn until_closed(stream: &mut TcpStream) -> Vec<u8> {
    let mut answer = Vec::new();
    // A connection reset also counts as closed.
    let _ = timeout(LIMIT, stream.read_to_end(&mut answer)).await.expect("the node hangs up");
    answer
}
