//! Measures the CPU use of whole meshes, and the effect of a datagram flood on their probes.

use std::net::UdpSocket;
use std::time::{Duration, Instant};

use actix::Arbiter;
use actix::clock::{sleep, timeout};
use futures_util::StreamExt;
use meshwork::MeshBuilder;
use meshwork::encryption::{Encryption, Keyring};
use meshwork::prelude::*;
use meshwork_actors::runtime::fair::StartFair;
use meshwork_actors::store::memory::MemoryStore;
use meshwork_actors::store::messages::StoreHandle;
use meshwork_bench_support::cluster::Cluster;
use meshwork_bench_support::median::median;
use meshwork_protocol::store::Identify;
use meshwork_protocol::wire::mesh_identity::MeshIdentity;
use rustix::time::{ClockId, clock_gettime};

use crate::datagram::{forged, key};

/// A mesh of nodes with encryption, whose store runs on the caller's thread.
pub(crate) struct SealedMesh {
    pub(crate) nodes: Cluster,
    pub(crate) store: StoreHandle,
    pub(crate) identity: MeshIdentity,
}

impl SealedMesh {
    pub(crate) async fn start(
        count: usize,
        with: impl Fn(usize, MeshBuilder) -> MeshBuilder,
    ) -> Self {
        let store = StoreHandle::of(&MemoryStore::default().start_fair().into_addr());
        let id = store.call(Identify { mesh: "meshwork".into() }).await.expect("the store answers");
        let nodes = Cluster::of(count, |n| {
            let node = Mesh::builder(format!("node-{n}"))
                .store(Store::shared(store.clone()))
                .keys([key()])
                .protocol_period(Duration::from_millis(100));
            with(n, node)
        })
        .await;
        for node in nodes.iter() {
            let mut events = node.events();
            while node.members().present().count() < count {
                timeout(Duration::from_secs(30), events.next()).await.expect("all see all");
            }
        }
        Self { nodes, store, identity: MeshIdentity::new("meshwork", id, 150) }
    }

    pub(crate) async fn set(&self, encryption: Encryption) {
        for node in self.nodes.iter() {
            node.set_keyring(keyring(encryption)).await.expect("on loopback any will do");
        }
    }

    pub(crate) async fn end(self) {
        self.nodes.shutdown(Duration::ZERO).await;
    }
}

/// The encryption mode in which a node sends plaintext, and the one in which it sends ciphertext. A
/// node can switch between them without losing messages.
pub(crate) const CLEAR_AND_SEALED: [Encryption; 2] = [Encryption::Accept, Encryption::Send];

pub(crate) fn keyring(encryption: Encryption) -> Keyring {
    Keyring::new([key()]).expect("one key").with_encryption(encryption)
}

/// Returns the cores that 64 nodes use without encryption, and the ratio of encrypted to plaintext
/// CPU use.
pub(crate) async fn cpu_time() -> (f64, f64) {
    let (control, work) = (Arbiter::new().handle(), Arbiter::current());
    let placement =
        Placement::default().control(control).work(work.clone()).tenant(work.clone()).store(work);
    let cluster = SealedMesh::start(64, |_, node| node.placement(placement.clone())).await;
    cluster.set(Encryption::Send).await;
    // Wait for the gossip about the joins to subside.
    sleep(Duration::from_secs(5)).await;
    let used = || Duration::try_from(clock_gettime(ClockId::ProcessCPUTime)).expect("a time");
    let mut pairs = [[0.0; 2]; 15];
    for pair in &mut pairs {
        for (cores, encryption) in pair.iter_mut().zip(CLEAR_AND_SEALED) {
            cluster.set(encryption).await;
            let (began, before) = (Instant::now(), used());
            sleep(Duration::from_secs(1)).await;
            *cores = (used() - before).div_duration_f64(began.elapsed());
        }
    }
    cluster.end().await;
    (median(pairs.map(|[clear, _]| clear)), median(pairs.map(|[clear, sealed]| sealed / clear)))
}

pub(crate) struct Junk {
    pub(crate) per_s: f64,
    pub(crate) lost: u64,
    pub(crate) missed_probes: u64,
}

/// Floods a node with 60,000 forged datagrams per second for ten seconds.
pub(crate) async fn junk() -> Junk {
    const MILLISECONDS: u64 = 10_000;
    const EACH: u64 = 60;
    let cluster = SealedMesh::start(4, |_, node| node).await;
    let (to, bytes) = (cluster.nodes[0].gossip_addr(), forged(cluster.identity.mark()));
    let flood = tokio::task::spawn_blocking(move || {
        let (socket, began) = (UdpSocket::bind("127.0.0.1:0").expect("a port"), Instant::now());
        for ms in 1..=MILLISECONDS {
            (0..EACH).for_each(|_| drop(socket.send_to(&bytes, to)));
            std::thread::sleep(Duration::from_millis(ms).saturating_sub(began.elapsed()));
        }
        began.elapsed()
    });
    let took = flood.await.expect("the flood ends");
    // Let the probes in flight finish.
    sleep(Duration::from_millis(500)).await;
    let read = cluster.nodes[0].metrics().datagrams_unauthentic;
    let missed_probes = cluster
        .nodes
        .iter()
        .map(Mesh::metrics)
        .map(|it| it.probes_failed + it.probes_answered_by_stream)
        .sum();
    cluster.end().await;
    Junk {
        per_s: read as f64 / took.as_secs_f64(),
        lost: MILLISECONDS * EACH - read,
        missed_probes,
    }
}
