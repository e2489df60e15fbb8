//! Two couriers and their listeners, on loopback.

use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::sync::atomic::{AtomicUsize, Ordering};

use meshwork_protocol::bounds::PARCEL_BYTES_MAX;
use meshwork_protocol::dispatch::steal::RateLimit;
use meshwork_protocol::member::MemberState;
use meshwork_protocol::transport::parcels::PARCEL_FRAME_BYTES;
use meshwork_protocol::wire::parcel::ParcelService;

use super::*;
use crate::jobs::steal_listener::tests::{Deque, node, present};
use crate::jobs::steal_listener::{Recipients, StealListener};
use crate::runtime::fair::StartFair;
use crate::transport::channel::tests::{endpoint, keyring};
use crate::transport::links::{Connecting, TcpConnector};
use crate::transport::messages::{LinkLost, Parcels};

/// A payload that the service never finishes handling.
const STALL: &[u8] = b"stall";

/// A service that forwards each payload to the test. It sends a summary for unsent payloads, and
/// `None` for a loss.
struct Sink(mpsc::UnboundedSender<Option<Vec<u8>>>);

impl Actor for Sink {
    type Context = Context<Self>;
}

impl Handler<Parcels> for Sink {
    type Result = ();

    fn handle(&mut self, parcels: Parcels, ctx: &mut Self::Context) {
        for payload in parcels.payloads {
            if payload == STALL {
                ctx.wait(std::future::pending().into_actor(self));
            }
            self.0.send(Some(payload)).ok();
        }
    }
}

impl Handler<LinkLost> for Sink {
    type Result = ();

    fn handle(&mut self, _: LinkLost, _: &mut Self::Context) {
        self.0.send(None).ok();
    }
}

impl Handler<Unsent> for Sink {
    type Result = ();

    fn handle(&mut self, Unsent { cause, payloads, .. }: Unsent, _: &mut Self::Context) {
        self.0.send(Some(format!("{} {cause:?}", payloads.len()).into_bytes())).ok();
    }
}

#[derive(Default)]
struct Dials(AtomicUsize);

impl Connector for Dials {
    fn dial(&self, to: SocketAddr) -> Connecting {
        self.0.fetch_add(1, Ordering::Relaxed);
        TcpConnector.dial(to)
    }
}

struct Node {
    me: Member,
    endpoint: Endpoint,
    table: Arc<ArcSwap<MemberTable>>,
    courier: Addr<Courier>,
    dials: Arc<Dials>,
    events: mpsc::UnboundedReceiver<Option<Vec<u8>>>,
}

fn bind(name: &str) -> (Member, TcpListener) {
    let port = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
    port.set_nonblocking(true).unwrap();
    (Member { steal: port.local_addr().unwrap(), ..present(name, 1) }, port)
}

impl Node {
    fn start(name: &str) -> Self {
        Self::start_with(name, false)
    }

    fn start_with(name: &str, accepts_unsent: bool) -> Self {
        let ((me, port), endpoint) = (bind(name), endpoint(name, 1));
        let (table, dials) = (Arc::<ArcSwap<MemberTable>>::default(), Arc::<Dials>::default());
        let (sink, events) = mpsc::unbounded_channel();
        let (sink, deque) = (Sink(sink).start(), Deque.start_fair().into_addr());
        let unsent = accepts_unsent.then(|| sink.clone().recipient::<Unsent>());
        let services =
            [(ParcelService::Actors, (sink.clone().recipient(), sink.recipient(), unsent))];
        let setup = Setup {
            endpoint: endpoint.clone(),
            table: table.clone(),
            connector: dials.clone(),
            relay: None,
            links: None,
        };
        let courier = Courier::new(setup, Services(services.into())).start_fair().into_addr();
        let (surrender, settle) = (deque.clone().recipient(), deque.recipient());
        let to = Recipients { surrender, settle, attach: courier.clone().recipient() };
        StealListener::new(endpoint.clone(), table.clone(), port, RateLimit::new(1), false, to)
            .start_fair();
        Self { me, endpoint, table, courier, dials, events }
    }

    fn knows(&self, peer: Member) {
        self.table.store(Arc::new(MemberTable { epoch: 1, members: [peer].into() }));
    }

    fn send(&self, to: &str, payload: &[u8]) {
        let payloads = vec![payload.to_vec()];
        self.courier.do_send(Dispatch { to: node(to), service: ParcelService::Actors, payloads });
    }

    async fn next(&mut self) -> Option<Vec<u8>> {
        let limit = std::time::Duration::from_secs(60);
        actix_rt::time::timeout(limit, self.events.recv()).await.unwrap().unwrap()
    }

    fn dials(&self) -> usize {
        self.dials.0.load(Ordering::Relaxed)
    }
}

/// Returns two nodes, with an open stream from the first to the second.
async fn pair() -> [Node; 2] {
    let [a, mut b] = ["a", "b"].map(Node::start);
    a.knows(b.me.clone());
    b.knows(a.me.clone());
    a.send("b", &[]);
    assert_eq!(b.next().await, Some(Vec::new()));
    [a, b]
}

#[test_macros::actix]
async fn round_trips_reuse_one_connection_in_each_direction() {
    let [mut a, mut b] = pair().await;
    for n in 0..100_u32 {
        a.send("b", &n.to_le_bytes());
        let payload = b.next().await.unwrap();
        b.send("a", &payload);
        assert_eq!(a.next().await.unwrap(), n.to_le_bytes());
    }
    assert_eq!((a.dials(), b.dials()), (1, 1));
}

/// Stops the runtime's clock until the returned guard is dropped, for at most five minutes.
fn stop_clock() -> std::sync::mpsc::Sender<()> {
    let (guard, dropped) = std::sync::mpsc::channel();
    tokio::time::pause();
    // A paused clock jumps to the next timer, except while a blocking task runs.
    actix_rt::task::spawn_blocking(move || {
        dropped.recv_timeout(std::time::Duration::from_secs(300))
    });
    guard
}

#[test_macros::actix]
async fn rotating_encryption_keys_under_load_neither_loses_nor_reorders_payloads() {
    // Stop the clock, because both nodes encrypt on this thread. On a busy machine, that can take
    // longer than the timeout for receipts.
    let _stopped = stop_clock();
    let [a, mut b] = pair().await;
    let sizes = [1, 3 * PARCEL_FRAME_BYTES, 0, PARCEL_FRAME_BYTES + 1, 300];
    for keys in [&[1, 2][..], &[2, 1], &[2]] {
        sizes.into_iter().for_each(|size| a.send("b", &vec![7; size]));
        for size in sizes {
            assert!(b.next().await == Some(vec![7; size]), "{size} bytes with keys {keys:?}");
            [&a, &b].iter().for_each(|node| node.endpoint.keyring.store(keyring(keys)));
        }
        a.send("b", &[]);
        assert_eq!(b.next().await, Some(Vec::new()));
    }
    assert_eq!((a.dials(), a.events.len()), (2, 0));
}

#[test_macros::actix]
async fn every_fault_that_can_lose_payloads_is_reported_to_the_service() {
    let faults: [fn(&Node, &Node); 8] = [
        |a, _| a.send("stranger", &[1]),
        |a, _| a.send("b", &vec![0; PARCEL_BYTES_MAX + 1]),
        |a, b| a.knows(Member { state: MemberState::Dead, ..b.me.clone() }),
        |a, b| a.knows(Member { generation: Generation(2), ..b.me.clone() }),
        |a, b| b.knows(Member { state: MemberState::Dead, ..a.me.clone() }),
        |_, b| b.endpoint.keyring.store(keyring(&[2])),
        |a, _| {
            a.send("b", STALL);
            a.send("b", &vec![0; 3 * PARCEL_FRAME_BYTES]);
            a.send("b", &vec![0; 3 * PARCEL_FRAME_BYTES]);
        },
        // Only the return path is broken.
        |a, b| {
            b.knows(Member { steal: b.me.steal, ..a.me.clone() });
            b.send("a", &[1]);
        },
    ];
    let cases = faults.map(async |fault| {
        let [mut a, b] = pair().await;
        fault(&a, &b);
        assert_eq!(a.next().await, None);
    });
    futures_util::future::join_all(cases).await;
}

#[test_macros::actix]
async fn unsent_payloads_are_returned_with_their_cause_instead_of_reported_as_lost() {
    let (mut a, mut b) = (Node::start_with("a", true), Node::start("b"));
    // The handshake fails, because another node answers at that address.
    a.knows(Member { steal: b.me.steal, ..present("c", 1) });
    for to in ["stranger", "c", "c"] {
        a.send(to, &[1]);
        assert_eq!(a.next().await, Some(b"1 Unreachable".to_vec()));
    }
    a.knows(b.me.clone());
    b.knows(a.me.clone());
    let payloads = vec![vec![0; PARCEL_BYTES_MAX + 1], vec![2]];
    a.courier.do_send(Dispatch { to: node("b"), service: ParcelService::Actors, payloads });
    assert_eq!(a.next().await, Some(b"1 Full".to_vec()));
    assert_eq!((b.next().await, a.events.len()), (Some(vec![2]), 0));
}

#[test_macros::actix]
async fn payloads_from_unknown_peer_are_not_delivered() {
    let [mut a, b] = ["a", "b"].map(Node::start);
    a.knows(b.me.clone());
    a.send("b", &[1]);
    assert_eq!((a.next().await, b.events.len()), (None, 0));
}
