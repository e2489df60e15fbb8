//! Emulates latency, packet loss and partitions between nodes that run on one machine.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use actix::prelude::*;
use actix_rt::time::{Instant, sleep, sleep_until};
use meshwork_actors::runtime::task::spawn;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, DuplexStream};
use tokio::sync::{mpsc, watch};

use crate::wiring::links::{Connecting, Connector, Links, Stream, TcpConnector, Transmit};

/// The maximum number of datagrams in flight from one node. Further ones are dropped, as on a
/// congested link.
const DATAGRAMS_MAX: usize = 4_096;
/// The maximum size of a chunk of stream data, which is delayed as a unit.
const CHUNK_BYTES: usize = 16 << 10;
/// The maximum number of chunks in flight in one direction of a stream, up to 1 MiB in total.
const CHUNKS_MAX: usize = 64;
/// How long TCP waits before it sends a lost segment again.
const RETRANSMIT: Duration = Duration::from_millis(200);

/// The emulated network conditions from one node to one remote address. See [`LinkTable`].
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Link {
    /// The one-way latency.
    pub one_way: Duration,
    /// The probability that a datagram is lost, from 0 to 1. On TCP connections, a lost chunk of data is
    /// delayed by 200 ms instead, to imitate a retransmission.
    pub loss: f64,
    /// Whether outgoing datagrams and outgoing TCP data are delivered.
    pub sends: bool,
    /// Whether incoming data is delivered on TCP connections that this node opened. This does not
    /// affect incoming datagrams. To drop those, change the `Link` on the node that sends them.
    pub receives: bool,
}

impl Link {
    /// A healthy link with no added latency or loss. This is the default.
    pub const WHOLE: Self =
        Self { one_way: Duration::ZERO, loss: 0.0, sends: true, receives: true };

    /// A partitioned link. Datagrams are dropped, and TCP connections stall until the link is restored
    /// or they time out.
    #[doc(alias = "partition")]
    pub const CUT: Self = Self { sends: false, receives: false, ..Self::WHOLE };

    /// Returns a lossless link with the given one-way latency.
    #[doc(alias = "latency")]
    pub const fn far(one_way: Duration) -> Self {
        Self { one_way, ..Self::WHOLE }
    }
}

impl Default for Link {
    fn default() -> Self {
        Self::WHOLE
    }
}

/// A network emulator that injects latency, packet loss and partitions into a node's traffic.
///
/// The table maps each destination address to a [`Link`]. Addresses without an entry use
/// [`Link::WHOLE`]. Each node listens on two addresses, one for gossip and one for work stealing, and
/// each needs its own entry.
///
/// Install the table with [`MeshBuilder::links`](crate::MeshBuilder::links). Clones share the same
/// table, and you can change it while the node runs. The emulation is invisible to the node, so a test
/// can partition a node and observe what happens to its jobs.
///
/// # Examples
///
/// ```no_run
/// # use meshwork::prelude::*;
/// use std::sync::Arc;
///
/// use meshwork::testing::{Link, LinkTable};
///
/// # async fn run() -> Result<(), Box<dyn std::error::Error>> {
/// let links = LinkTable::default();
/// let a = Mesh::builder("a").store(meshwork::Store::memory()).start().await?;
/// let b = Mesh::builder("b").seed(a.gossip_addr().to_string()).links(Arc::new(links.clone()));
/// let b = b.store(meshwork::Store::memory()).start().await?;
/// // Drop all gossip traffic from b to a.
/// links.set(a.gossip_addr(), Link::CUT);
/// # Ok(())
/// # }
/// ```
#[doc(alias = "fault injection")]
#[derive(Clone, Debug, Default)]
pub struct LinkTable(Arc<watch::Sender<HashMap<SocketAddr, Link>>>);

impl LinkTable {
    /// Sets the network conditions for traffic to the address `to`, with immediate effect.
    pub fn set(&self, to: SocketAddr, link: Link) {
        self.0.send_modify(|links| {
            links.insert(to, link);
        });
    }

    /// Returns the link to `to`, or [`Link::WHOLE`] if none was set.
    fn link(&self, to: SocketAddr) -> Link {
        self.0.borrow().get(&to).copied().unwrap_or_default()
    }

    /// Waits until the link to `to` satisfies the predicate.
    async fn until(&self, to: SocketAddr, predicate: impl Fn(&Link) -> bool) {
        let mut links = self.0.subscribe();
        let predicate = |links: &HashMap<_, _>| links.get(&to).is_none_or(&predicate);
        // This cannot fail, because `self` keeps the sender alive.
        let _ = links.wait_for(predicate).await;
    }
}

impl Links for LinkTable {
    fn datagrams(&self, socket: Recipient<Transmit>) -> Recipient<Transmit> {
        let context = Context::new();
        let emulator = context.address();
        spawn(context.into_future(LinkEmulator { table: self.clone(), socket, in_flight: 0 }));
        emulator.recipient()
    }

    fn connector(&self) -> Arc<dyn Connector> {
        Arc::new(EmulatedConnector { table: self.clone() })
    }
}

/// Forwards datagrams to the socket after the emulated latency.
///
/// It owns the datagrams in flight, and runs on the arbiter that started the node. It receives
/// [`Transmit`] from the prober, and forwards it to `GossipSocket`. If it dies, no more datagrams
/// are sent, and peers see the node as dead.
struct LinkEmulator {
    table: LinkTable,
    socket: Recipient<Transmit>,
    in_flight: usize,
}

impl Actor for LinkEmulator {
    type Context = Context<Self>;
}

impl Handler<Transmit> for LinkEmulator {
    type Result = ();

    fn handle(&mut self, transmit: Transmit, ctx: &mut Self::Context) {
        let Link { one_way, loss, sends, .. } = self.table.link(transmit.to);
        if !sends || fastrand::f64() < loss {
            return;
        }
        if one_way.is_zero() {
            self.socket.do_send(transmit);
        } else if self.in_flight < DATAGRAMS_MAX {
            self.in_flight += 1;
            ctx.run_later(one_way, |emulator, _| {
                emulator.in_flight -= 1;
                emulator.socket.do_send(transmit);
            });
        }
    }
}

struct EmulatedConnector {
    table: LinkTable,
}

impl Connector for EmulatedConnector {
    fn dial(&self, to: SocketAddr) -> Connecting {
        let table = self.table.clone();
        Box::pin(async move {
            table.until(to, |link| link.sends && link.receives).await;
            sleep(2 * chunk_delay(&table.link(to))).await;
            let stream = TcpConnector.dial(to).await?;
            Ok(Box::new(emulate_stream(stream, &table, to)) as Box<dyn Stream>)
        })
    }
}

/// Returns the one-way delay of a chunk, including a random retransmission.
fn chunk_delay(link: &Link) -> Duration {
    link.one_way + if fastrand::f64() < link.loss { RETRANSMIT } else { Duration::ZERO }
}

/// Wraps a stream to `to` in the emulated link, and returns its local end. Requires a `LocalSet`.
fn emulate_stream<S>(stream: S, table: &LinkTable, to: SocketAddr) -> DuplexStream
where
    S: AsyncRead + AsyncWrite + Unpin + 'static,
{
    let (near, inner) = tokio::io::duplex(CHUNK_BYTES);
    let (inner_read, inner_write) = tokio::io::split(inner);
    let (far_read, far_write) = tokio::io::split(stream);
    let way = |is_open: fn(&Link) -> bool| StreamDirection { table: table.clone(), to, is_open };
    spawn(way(|link| link.sends).carry(inner_read, far_write));
    spawn(way(|link| link.receives).carry(far_read, inner_write));
    near
}

/// One direction of a stream.
struct StreamDirection {
    table: LinkTable,
    to: SocketAddr,
    is_open: fn(&Link) -> bool,
}

impl StreamDirection {
    /// Copies bytes from `from` to `to`, delaying each chunk and the end of the stream by the
    /// link's latency. An error on either side ends the copy.
    async fn carry<R, W>(self, mut from: R, mut to: W)
    where
        R: AsyncRead + Unpin,
        W: AsyncWrite + Unpin,
    {
        let (sender, mut receiver) = mpsc::channel::<(Instant, Vec<u8>)>(CHUNKS_MAX);
        let take_in = async {
            let mut chunk = vec![0; CHUNK_BYTES];
            loop {
                let len = from.read(&mut chunk).await.unwrap_or(0);
                let due = Instant::now() + chunk_delay(&self.table.link(self.to));
                if sender.send((due, chunk[..len].to_vec())).await.is_err() || len == 0 {
                    return;
                }
            }
        };
        let put_out = async {
            while let Some((due, piece)) = receiver.recv().await {
                sleep_until(due).await;
                self.table.until(self.to, self.is_open).await;
                // An empty chunk marks the end of the stream.
                if piece.is_empty() || to.write_all(&piece).await.is_err() {
                    break;
                }
            }
            // The peer may already be gone.
            let _ = to.shutdown().await;
        };
        // Stop reading once the writing side has finished.
        tokio::select! {
            () = put_out => {}
            () = async { take_in.await; std::future::pending().await } => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::task::LocalSet;

    use super::*;

    const ONE_WAY: Duration = Duration::from_millis(100);

    fn addr(port: u16) -> SocketAddr {
        SocketAddr::from(([127, 0, 0, 1], port))
    }

    fn transmit(to: SocketAddr, message: Vec<u8>) -> Transmit {
        let (node, generation) =
            (crate::NodeId::new("a").unwrap(), crate::membership::Generation(1));
        Transmit {
            to,
            addressee: meshwork_protocol::wire::datagram::Addressee { node, generation },
            message,
        }
    }

    fn delayed(link: DuplexStream) -> DuplexStream {
        let table = LinkTable::default();
        table.set(addr(1), Link::far(ONE_WAY));
        emulate_stream(link, &table, addr(1))
    }

    async fn read_text<R: AsyncRead + Unpin>(reader: &mut R, len: usize) -> String {
        let mut bytes = vec![0; len];
        reader.read_exact(&mut bytes).await.unwrap();
        String::from_utf8(bytes).unwrap()
    }

    #[tokio::test(start_paused = true)]
    async fn emulated_stream_delivers_data_in_order_after_the_latency_in_both_directions() {
        let test = async {
            let (far, link) = tokio::io::duplex(1 << 10);
            let mut near = delayed(link);
            let (mut far_read, mut far_write) = tokio::io::split(far);
            let begun = Instant::now();
            near.write_all(b"one").await.unwrap();
            sleep(Duration::from_millis(30)).await;
            near.write_all(b"two").await.unwrap();
            assert_eq!(read_text(&mut far_read, 3).await, "one");
            assert_eq!(begun.elapsed(), ONE_WAY);
            assert_eq!(read_text(&mut far_read, 3).await, "two");
            assert_eq!(begun.elapsed(), ONE_WAY + Duration::from_millis(30));
            let answered = Instant::now();
            far_write.write_all(b"back").await.unwrap();
            assert_eq!(read_text(&mut near, 4).await, "back");
            assert_eq!(answered.elapsed(), ONE_WAY);
        };
        LocalSet::new().run_until(test).await;
    }

    #[tokio::test(start_paused = true)]
    async fn end_of_stream_is_delivered_after_the_latency() {
        let test = async {
            let (mut far, link) = tokio::io::duplex(1 << 10);
            let mut near = delayed(link);
            let begun = Instant::now();
            near.write_all(b"last").await.unwrap();
            drop(near);
            let mut all = String::new();
            far.read_to_string(&mut all).await.unwrap();
            assert_eq!((all.as_str(), begun.elapsed()), ("last", ONE_WAY));
        };
        LocalSet::new().run_until(test).await;
    }

    #[tokio::test(start_paused = true)]
    async fn emulated_stream_buffers_a_bounded_amount_of_unread_data() {
        let test = async {
            let (_far, link) = tokio::io::duplex(1 << 10);
            let mut near = delayed(link);
            let mut taken = 0;
            let flood = async {
                loop {
                    taken += near.write(&[0; 1 << 10]).await.unwrap();
                }
            };
            actix_rt::time::timeout(Duration::from_secs(60), flood).await.unwrap_err();
            assert!(taken >= CHUNK_BYTES, "{taken} bytes");
            assert!(taken <= (CHUNKS_MAX + 4) * CHUNK_BYTES, "{taken} bytes");
        };
        LocalSet::new().run_until(test).await;
    }

    #[tokio::test(start_paused = true)]
    async fn opening_an_emulated_connection_takes_one_round_trip() {
        let test = async {
            let listener = tokio::net::TcpListener::bind(addr(0)).await.unwrap();
            let to = listener.local_addr().unwrap();
            let table = LinkTable::default();
            table.set(to, Link::far(ONE_WAY));
            let begun = Instant::now();
            table.connector().dial(to).await.unwrap();
            assert_eq!(begun.elapsed(), 2 * ONE_WAY);
        };
        LocalSet::new().run_until(test).await;
    }

    /// A fake socket that records each datagram and its arrival time.
    #[derive(Default)]
    struct RecordingSocket(Vec<(Instant, Vec<u8>)>);

    impl Actor for RecordingSocket {
        type Context = Context<Self>;
    }

    impl Handler<Transmit> for RecordingSocket {
        type Result = ();

        fn handle(&mut self, transmit: Transmit, _: &mut Self::Context) {
            self.0.push((Instant::now(), transmit.message));
        }
    }

    #[derive(Message)]
    #[rtype(result = "Vec<(Instant, Vec<u8>)>")]
    struct Take;

    impl Handler<Take> for RecordingSocket {
        type Result = MessageResult<Take>;

        fn handle(&mut self, _: Take, _: &mut Self::Context) -> Self::Result {
            MessageResult(std::mem::take(&mut self.0))
        }
    }

    #[tokio::test(start_paused = true)]
    async fn each_datagram_is_delayed_by_the_latency_of_its_link() {
        let test = async {
            let table = LinkTable::default();
            table.set(addr(1), Link::far(ONE_WAY));
            table.set(addr(2), Link::far(ONE_WAY / 2));
            let kept = RecordingSocket::default().start();
            let link = table.datagrams(kept.clone().recipient());
            let begun = Instant::now();
            for port in 1..=3 {
                link.do_send(transmit(addr(port), vec![port as u8]));
            }
            sleep(2 * ONE_WAY).await;
            let kept = kept.send(Take).await.unwrap();
            let arrivals: Vec<_> = kept.iter().map(|(at, m)| (m[0], *at - begun)).collect();
            assert_eq!(arrivals, [(3, Duration::ZERO), (2, ONE_WAY / 2), (1, ONE_WAY)]);
        };
        LocalSet::new().run_until(test).await;
    }

    #[tokio::test(start_paused = true)]
    async fn cut_link_drops_datagrams_and_stalls_streams() {
        let test = async {
            let listener = tokio::net::TcpListener::bind(addr(0)).await.unwrap();
            let to = listener.local_addr().unwrap();
            let table = LinkTable::default();
            let mut stream = table.connector().dial(to).await.unwrap();
            let (mut far, _) = listener.accept().await.unwrap();
            table.set(to, Link::CUT);
            let kept = RecordingSocket::default().start();
            table.datagrams(kept.clone().recipient()).do_send(transmit(to, vec![1]));
            stream.write_all(b"held up").await.unwrap();
            let second = Duration::from_secs(1);
            let early = actix_rt::time::timeout(second, read_text(&mut far, 7)).await;
            assert!(early.is_err() && kept.send(Take).await.unwrap().is_empty());
            assert!(actix_rt::time::timeout(second, table.connector().dial(to)).await.is_err());
            table.set(to, Link::WHOLE);
            assert_eq!(read_text(&mut far, 7).await, "held up");
        };
        LocalSet::new().run_until(test).await;
    }

    #[tokio::test(start_paused = true)]
    async fn emulated_link_drops_datagrams_when_too_many_are_in_flight() {
        let test = async {
            let table = LinkTable::default();
            table.set(addr(1), Link::far(ONE_WAY));
            let kept = RecordingSocket::default().start();
            let link = table.datagrams(kept.clone().recipient());
            for _ in 0..DATAGRAMS_MAX + 10 {
                link.do_send(transmit(addr(1), vec![]));
            }
            sleep(2 * ONE_WAY).await;
            assert_eq!(kept.send(Take).await.unwrap().len(), DATAGRAMS_MAX);
        };
        LocalSet::new().run_until(test).await;
    }
}
