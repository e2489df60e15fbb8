//! Runs the scenarios on flexiq-mesh, calling its public API in the way that its own worker does.
//!
//! That worker creates a [`MeshNode`], calls `spawn_gossip` and `spawn_steal_server` on a
//! two-thread runtime, and calls `try_steal` from its dispatch loop.
//!
//! This benchmark favours flexiq-mesh in two ways. First, the seed is running before any other node
//! starts, because flexiq-mesh sends its join request only once, and never finds a seed that starts
//! later. Second, idle nodes try to steal every 10 ms, whereas flexiq-mesh's own loop tries once
//! and then sleeps until the scheduler delivers a job.

use std::hint::black_box;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, bail, ensure};
use flexiq_core::job::{Job, NewJob, now_millis};
use flexiq_mesh::ring::HashRing;
use flexiq_mesh::state::Member;
use flexiq_mesh::swim::message::GossipMessage;
use flexiq_mesh::{MemberState, MeshConfig, MeshNode, WorkerInfo};
use tokio::net::UdpSocket;
use tokio::runtime::Runtime;
use tokio::task::JoinHandle;

use crate::hash_ring::{Ring, VIRTUAL_NODES};
use crate::scenario::{
    CONVERGE_LIMIT, PERIOD, Ports, STEAL_JOBS, STEAL_NODES, STEAL_WINDOW, ensure_free, fresh_ports,
    node_name, wait_until,
};

/// The number of slots that each node advertises, which matches the demo.
const THREADS: u16 = 4;

/// The timeout for a node's loops to exit after a shutdown request.
const STOP_GRACE: Duration = Duration::from_millis(500);

/// Measures the time from when the seed answers until all `nodes` nodes see each other as alive.
/// Returns `None` if that exceeds [`CONVERGE_LIMIT`].
pub(crate) fn converge(nodes: usize) -> anyhow::Result<Option<Duration>> {
    let (mesh, started) = PeerMesh::start(nodes)?;
    let took = mesh.all_see_all(started);
    mesh.stop()?;
    Ok(took)
}

/// The source of the thieves' information about the victim's backlog.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Backlog {
    /// The victim's gossip, which is the only source available to users of flexiq-mesh.
    Gossiped,
    /// The true backlog, written directly into each thief's member table. This control shows that
    /// nothing else in the scenario prevents stealing.
    WrittenByHand,
}

/// Returns how many jobs are stolen within [`STEAL_WINDOW`] from the node that starts with all of
/// them.
///
/// The victim runs nothing. A thief drains its stolen jobs immediately, like a dispatcher with free
/// capacity, so it always needs more work.
pub(crate) fn steal(backlog: Backlog) -> anyhow::Result<u64> {
    let (mesh, started) = PeerMesh::start(STEAL_NODES)?;
    ensure!(
        mesh.all_see_all(started).is_some(),
        "the peer's {STEAL_NODES} nodes did not find each other"
    );

    let (victim, thieves) = mesh.nodes.split_first().context("a mesh of no nodes")?;
    let buffered =
        victim.prefetch((0..STEAL_JOBS).map(|i| job(&format!("job-{i}"), Vec::new())).collect());
    ensure!(buffered == STEAL_JOBS, "the victim's buffer took {buffered} of {STEAL_JOBS} jobs");
    if backlog == Backlog::WrittenByHand {
        for thief in thieves {
            let mut member = thief
                .state()
                .get_member(victim.state().local_worker_id())
                .context("victim unknown")?;
            member.info.local_buffer_len = victim.local_len() as u16;
            thief.state().upsert_member(member);
        }
    }

    let thieves_at_work: Vec<_> =
        thieves.iter().cloned().map(|thief| mesh.runtime.spawn(keep_stealing(thief))).collect();
    mesh.runtime.block_on(async { tokio::time::sleep(STEAL_WINDOW).await });
    thieves_at_work.iter().for_each(JoinHandle::abort);

    let stolen = thieves.iter().map(|thief| thief.metrics().jobs_stolen_in).sum();
    mesh.stop()?;
    Ok(stolen)
}

/// Repeats the stealing part of flexiq-mesh's dispatch loop every 10 ms.
async fn keep_stealing(thief: Arc<MeshNode>) {
    loop {
        if thief.should_steal() {
            thief.try_steal().await;
            while let Some(job) = thief.pop_local() {
                black_box(job);
            }
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

/// Returns a loopback node's configuration, with flexiq-mesh's defaults except for the addresses
/// and the protocol period.
pub(crate) fn config(ports: Ports, seeds: Vec<String>) -> MeshConfig {
    MeshConfig {
        gossip_port: ports.gossip,
        steal_port: ports.steal,
        bind_addr: "127.0.0.1".to_owned(),
        seeds,
        protocol_period_ms: PERIOD.as_millis() as u64,
        ..MeshConfig::default()
    }
}

/// Creates a job like those from flexiq's scheduler.
pub(crate) fn job(task: &str, payload: Vec<u8>) -> Job {
    NewJob {
        queue: "default".to_owned(),
        task_name: task.to_owned(),
        payload,
        priority: 0,
        scheduled_at: now_millis(),
        max_retries: 0,
        timeout_ms: 30_000,
        unique_key: None,
        metadata: None,
        notes: None,
        depends_on: Vec::new(),
        expires_at: None,
        result_ttl_ms: None,
        namespace: None,
        debounce_key: None,
        enqueued_by: None,
    }
    .into_job()
}

/// Creates flexiq-mesh's gossip record of a live member.
pub(crate) fn member(name: &str, ports: Ports) -> Member {
    Member {
        info: WorkerInfo {
            worker_id: name.to_owned(),
            gossip_addr: ports.gossip_address(),
            steal_addr: (std::net::Ipv4Addr::LOCALHOST, ports.steal).into(),
            queues: vec!["default".to_owned()],
            threads: THREADS,
            current_load: 0,
            local_buffer_len: 0,
            capacity: THREADS,
            updated_at: now_millis(),
        },
        state: MemberState::Alive,
        incarnation: 1,
    }
}

/// A group of flexiq-mesh nodes on a dedicated runtime.
///
/// Only dropping the runtime stops the nodes reliably, because each `request_shutdown` stops just
/// one of a node's two loops.
pub(crate) struct PeerMesh {
    pub(crate) runtime: Runtime,
    pub(crate) nodes: Vec<Arc<MeshNode>>,
    pub(crate) loops: Vec<Loops>,
    ports: Vec<Ports>,
}

/// The two tasks of one node.
pub(crate) struct Loops {
    pub(crate) gossip: JoinHandle<()>,
    pub(crate) steal: JoinHandle<()>,
}

impl PeerMesh {
    /// Creates a mesh without nodes.
    pub(crate) fn empty() -> anyhow::Result<Self> {
        let runtime =
            tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build()?;
        Ok(Self { runtime, nodes: Vec::new(), loops: Vec::new(), ports: Vec::new() })
    }

    /// Starts `nodes` nodes, with the first as the seed. Also returns the time just before the
    /// second node started.
    pub(crate) fn start(nodes: usize) -> anyhow::Result<(Self, Instant)> {
        let ports = fresh_ports(nodes)?;
        let mut mesh = Self::empty()?;
        mesh.add(&node_name(0), config(ports[0], Vec::new()));
        mesh.await_answer(ports[0])?;
        let started = Instant::now();
        for (index, &own) in ports.iter().enumerate().skip(1) {
            mesh.add(&node_name(index), config(own, vec![ports[0].gossip_address().to_string()]));
        }
        Ok((mesh, started))
    }

    /// Starts one more node.
    pub(crate) fn add(&mut self, name: &str, config: MeshConfig) {
        let _guard = self.runtime.enter();
        self.ports.push(Ports { gossip: config.gossip_port, steal: config.steal_port });
        let node = Arc::new(MeshNode::new(name.to_owned(), config));
        self.loops.push(Loops {
            gossip: node.spawn_gossip(vec!["default".to_owned()], THREADS),
            steal: node.spawn_steal_server(),
        });
        self.nodes.push(node);
    }

    /// Waits until the node at `ports` answers a ping that carries no gossip.
    pub(crate) fn await_answer(&self, ports: Ports) -> anyhow::Result<()> {
        self.runtime.block_on(async {
            let socket = UdpSocket::bind("127.0.0.1:0").await?;
            let ping = GossipMessage::Ping {
                seq: 0,
                from: "probe".to_owned(),
                from_addr: socket.local_addr()?,
            }
            .encode()?;
            let mut answer = [0; 2048];
            for _ in 0..200 {
                socket.send_to(&ping, ports.gossip_address()).await?;
                if tokio::time::timeout(Duration::from_millis(10), socket.recv_from(&mut answer))
                    .await
                    .is_ok_and(|read| read.is_ok())
                {
                    return Ok(());
                }
            }
            bail!("the peer's seed does not answer at {}", ports.gossip_address())
        })
    }

    /// Returns the time from `started` until every node sees all others as alive.
    pub(crate) fn all_see_all(&self, started: Instant) -> Option<Duration> {
        let others = self.nodes.len() - 1;
        self.runtime.block_on(wait_until(started, CONVERGE_LIMIT, || {
            self.nodes.iter().all(|node| node.state().alive_count() == others)
        }))
    }

    /// Stops every node and fails if one of their sockets outlives it.
    pub(crate) fn stop(self) -> anyhow::Result<()> {
        self.nodes.iter().for_each(|node| node.request_shutdown());
        self.runtime.shutdown_timeout(STOP_GRACE);
        ensure_free(&self.ports)
    }
}

/// flexiq-mesh's hash ring, which is modified in place.
pub(crate) struct PeerRing(HashRing);

impl PeerRing {
    /// Builds a hash ring of `names`, with flexiq-mesh's default number of virtual nodes.
    pub(crate) fn new(names: &[String]) -> Self {
        let mut ring = HashRing::new(VIRTUAL_NODES as usize);
        names.iter().for_each(|name| ring.add_worker(name));
        Self(ring)
    }
}

impl Ring for PeerRing {
    fn look_up(&self, keys: &[String]) {
        for key in keys {
            black_box(self.0.preferred_worker(black_box(key)));
        }
    }

    fn join_and_leave(&mut self, newcomer: &str) {
        self.0.add_worker(black_box(newcomer));
        self.0.remove_worker(black_box(newcomer));
    }
}
