//! Measures complete steals from a real node: request, offer, transfer in the store, and
//! settlement.
//!
//! The benchmark acts as the thief under a second member's name, so only the steal is timed. It
//! uses an in-memory store and loopback. With a slower store or network, encryption would take a
//! smaller share of the time.

use std::sync::Arc;
use std::time::Instant;

use meshwork::encryption::Encryption;
use meshwork::monitoring::Load;
use meshwork::prelude::*;
use meshwork_actors::transport::channel::{Channel, Endpoint};
use meshwork_actors::transport::linker::Linker;
use meshwork_actors::transport::links::{TcpConnector, connect};
use meshwork_bench_support::median::median;
use meshwork_protocol::id::Owner;
use meshwork_protocol::store::{LeaseOf, Transfer};
use meshwork_protocol::transport::handshake::Port;
use meshwork_protocol::wire::datagram::Sender;
use meshwork_protocol::wire::stream::{OfferedJob, StealFrame};
use serde::{Deserialize, Serialize};

use crate::mesh::{CLEAR_AND_SEALED, SealedMesh, keyring};

const BATCH: usize = 16;
const PAIRS: usize = 1_001;

#[derive(Serialize, Deserialize)]
struct Digest {
    path: String,
}

impl Job for Digest {
    const NAME: &'static str = "digest";
    type Output = ();
}

async fn hold(_: Digest) -> Result<(), JobError> {
    std::future::pending().await
}

/// Returns the duration of a plaintext steal in microseconds, and the duration of an encrypted
/// steal relative to that.
pub(crate) async fn compare() -> (f64, f64) {
    let cluster = SealedMesh::start(2, |n, node| {
        node.job(hold).slots(1).stealing(n == 0).buffer(8 * BATCH).steal_rate_limit(0)
    });
    let cluster = cluster.await;
    cluster.set(Encryption::Send).await;
    let [clear, sealed] = CLEAR_AND_SEALED.map(|encryption| open(&cluster, encryption));
    let mut channels = [clear.await, sealed.await];
    enqueue(&cluster, 4 * BATCH).await;
    let mut pairs = [[0.0; 2]; PAIRS];
    for pair in &mut pairs {
        for (us, channel) in pair.iter_mut().zip(&mut channels) {
            enqueue(&cluster, BATCH).await;
            let began = Instant::now();
            steal(&cluster, channel).await;
            *us = began.elapsed().as_secs_f64() * 1e6;
        }
    }
    cluster.end().await;
    (median(pairs.map(|[clear, _]| clear)), median(pairs.map(|[clear, sealed]| sealed / clear)))
}

async fn enqueue(cluster: &SealedMesh, jobs: usize) {
    let job = |n| Enqueue::new(&Digest { path: format!("/srv/files/incoming/{n:032}.bin") });
    cluster.nodes[0].enqueue_all((0..jobs).map(job)).await.expect("jobs are accepted");
}

async fn open(cluster: &SealedMesh, encryption: Encryption) -> Channel {
    let thief = &cluster.nodes[1];
    let me = Sender { node: thief.id().clone(), generation: thief.generation() };
    let mut endpoint =
        Endpoint::without_lease(cluster.identity, me, thief.gossip_addr(), keyring(encryption));
    let lease =
        cluster.store.call(LeaseOf { node: thief.id().clone() }).await.expect("the store answers");
    let token = lease.and_then(|lease| lease.token()).expect("the thief has registered");
    endpoint.linker = Some(Arc::new(Linker::new(token, cluster.store.lease_of.clone())));
    let stream = connect(&TcpConnector, cluster.nodes[0].steal_addr()).await.expect("a connection");
    endpoint.initiate(Port::Steal, stream).await.expect("a handshake").0
}

async fn steal(cluster: &SealedMesh, channel: &mut Channel) {
    let load = Load { slots: 64, ..Load::default() };
    channel
        .send(&StealFrame::Request { seq: 1, max: BATCH as u32, load })
        .await
        .expect("it is sent");
    let Ok(StealFrame::Offer(offer)) = channel.expect().await else { panic!("there is no offer") };
    let [from, to] = [0, 1]
        .map(|n| &cluster.nodes[n])
        .map(|it| Owner { node: it.id().clone(), generation: it.generation() });
    let claims: Vec<_> = offer.jobs.iter().map(OfferedJob::claim).collect();
    let taken = claims.iter().map(|claim| claim.job).collect();
    let moved = cluster.store.call(Transfer { from, to, claims, fetch: Default::default() }).await;
    assert_eq!(moved.expect("the store answers").len(), BATCH);
    channel.send(&StealFrame::Settle { offer: offer.offer, taken }).await.expect("it is sent");
}
