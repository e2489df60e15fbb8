//! Runs the scenarios of the flexiq-mesh comparison on meshwork.

use std::hint::black_box;
use std::sync::Arc;
use std::time::{Duration, Instant};

use actix::{Arbiter, System};
use anyhow::Context;
use arc_swap::ArcSwap;
use futures_util::future::{join_all, try_join_all};
use meshwork::prelude::*;
use meshwork_actors::runtime::start::{DeathReporter, RunningActor, Unstarted};
use meshwork_actors::store::memory::MemoryStore;
use meshwork_actors::store::messages::StoreHandle;
use meshwork_protocol::id::NodeId;
use meshwork_protocol::membership::hash_ring::HashRing;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

use crate::hash_ring::{Ring, VIRTUAL_NODES};
use crate::scenario::{
    CONVERGE_LIMIT, PERIOD, STEAL_JOBS, STEAL_NODES, STEAL_WINDOW, node_name, wait_until,
};

/// A node steals if it has at most this many buffered jobs. This is meshwork's default.
const STEAL_THRESHOLD: u32 = 2;

/// A job that runs until it is released.
#[derive(Serialize, Deserialize)]
struct Hold;

impl Job for Hold {
    const NAME: &'static str = "hold";
    type Output = ();
}

async fn hold(_: Hold, released: Data<watch::Receiver<bool>>) -> Result<(), JobError> {
    let mut released = watch::Receiver::clone(&released);
    released.wait_for(|released| *released).await?;
    Ok(())
}

/// In-process nodes that share two dedicated threads and one in-memory store.
struct Nodes {
    nodes: Vec<Mesh>,
    release: watch::Sender<bool>,
    store: RunningActor,
    arbiters: [Arbiter; 2],
    /// When the nodes other than the seed began to start.
    begun: Instant,
}

impl Nodes {
    /// Starts node 0, and then all other nodes concurrently, with node 0 as their only seed.
    async fn start(count: usize) -> anyhow::Result<Self> {
        let arbiters = [Arbiter::new(), Arbiter::new()];
        let [control, work] = &arbiters;
        let (deaths, _) = DeathReporter::new();
        let slot = Unstarted::<MemoryStore>::new("MemoryStore", 4_096);
        let handle = StoreHandle::of(&slot.addr());
        let store = slot.start(&work.handle(), &deaths, |_| MemoryStore::default());
        let placement = Placement::default()
            .control(control.handle())
            .work(work.handle())
            .tenant(work.handle())
            .store(work.handle());
        let (release, released) = watch::channel(false);
        let node = |index: usize| {
            Mesh::builder(node_name(index))
                .store(Store::shared(handle.clone()))
                .placement(placement.clone())
                .protocol_period(PERIOD)
                .slots(1)
                .data(released.clone())
                .job(hold)
        };
        let seed = node(0).start().await.context("the seed")?;
        let seed_address = seed.gossip_addr().to_string();
        let begun = Instant::now();
        let others = (1..count).map(|index| node(index).seed(seed_address.clone()).start());
        let mut nodes = vec![seed];
        nodes.extend(try_join_all(others).await.context("a node")?);
        Ok(Self { nodes, release, store, arbiters, begun })
    }

    /// Returns the time until every node sees all others as alive.
    async fn converged(&self) -> Option<Duration> {
        let all = |mesh: &Mesh| mesh.members().present().count() == self.nodes.len();
        wait_until(self.begun, CONVERGE_LIMIT, || self.nodes.iter().all(all)).await
    }

    async fn stop(self) {
        self.release.send_replace(true);
        join_all(self.nodes.iter().map(|mesh| mesh.shutdown(Duration::from_secs(5)))).await;
        self.store.stop().await;
        for arbiter in self.arbiters {
            arbiter.stop();
        }
    }
}

/// Measures the time from when the seed is up until all `nodes` nodes see each other as alive.
/// Returns `None` if that exceeds [`CONVERGE_LIMIT`].
///
/// The setup matches flexiq-mesh's. All nodes run in this process with a period of [`PERIOD`]. Node
/// 0 is the only seed, and the others start concurrently. The nodes are polled with [`wait_until`],
/// and stopped at the end.
pub(crate) fn converge(nodes: usize) -> anyhow::Result<Option<Duration>> {
    System::new().block_on(async {
        let nodes = Nodes::start(nodes).await?;
        let took = nodes.converged().await;
        nodes.stop().await;
        Ok(took)
    })
}

/// The result of the work stealing scenario.
#[derive(Clone, Copy, Debug)]
pub(crate) struct StealOutcome {
    /// Jobs that moved to another node.
    pub(crate) stolen: u64,
    /// The time from enqueueing until every node has more queued jobs than its steal threshold, or
    /// `None` if that took longer than [`STEAL_WINDOW`].
    pub(crate) level: Option<Duration>,
}

/// Starts [`STEAL_NODES`] nodes, waits until they see each other, and enqueues [`STEAL_JOBS`] jobs
/// without a routing key on one of them. That node's deque holds all of the jobs.
///
/// As with flexiq-mesh, no job finishes during the measurement and none waits in the store, so a
/// node can get a job only by stealing it.
pub(crate) fn steal() -> anyhow::Result<StealOutcome> {
    System::new().block_on(async {
        let mesh = Nodes::start(STEAL_NODES).await?;
        mesh.converged().await.context("five nodes converge")?;
        let jobs: Batch = (0..STEAL_JOBS).map(|_| Enqueue::new(&Hold)).collect();
        let begun = Instant::now();
        mesh.nodes[0].enqueue_batch(jobs).await?;
        let content = |mesh: &Mesh| mesh.load().queued > STEAL_THRESHOLD;
        let level = wait_until(begun, STEAL_WINDOW, || mesh.nodes.iter().all(content)).await;
        let stolen = mesh.nodes[1..].iter().map(|m| m.metrics().jobs_stolen_in).sum();
        mesh.stop().await;
        Ok(StealOutcome { stolen, level })
    })
}

/// Builds meshwork's hash ring of `names`.
pub(crate) fn hash_ring(names: &[String]) -> anyhow::Result<Box<dyn Ring>> {
    let ids = names.iter().map(NodeId::new).collect::<Result<Vec<_>, _>>()?;
    Ok(Box::new(Published(ArcSwap::from_pointee(HashRing::from_members(ids, VIRTUAL_NODES)))))
}

/// meshwork's hash ring, as a shared snapshot that is replaced on every change.
struct Published(ArcSwap<HashRing>);

impl Ring for Published {
    fn look_up(&self, keys: &[String]) {
        let ring = self.0.load();
        for key in keys {
            black_box(ring.owner_of(black_box(key)));
        }
    }

    fn join_and_leave(&mut self, newcomer: &str) {
        let newcomer = NodeId::new(black_box(newcomer)).expect("the benchmark's names are names");
        let joined = self.0.load().with_member(&newcomer);
        self.0.store(Arc::new(joined));
        let left = self.0.load().without_member(&newcomer);
        self.0.store(Arc::new(left));
    }
}
