//! The mesh that is attacked.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use actix::Arbiter;
use actix::clock::sleep;
use futures_util::StreamExt;
use futures_util::future::join_all;
use meshwork::MeshBuilder;
use meshwork::encryption::Keyring;
use meshwork::membership::Change;
use meshwork::monitoring::MetricsSnapshot;
use meshwork::prelude::*;
use meshwork_actors::runtime::fair::StartFair;
use meshwork_actors::store::memory::MemoryStore;
use meshwork_actors::store::messages::StoreHandle;
use meshwork_protocol::member::process::ProcessToken;
use meshwork_protocol::store::{Delete, Identify, LeaseRow, Leases};
use meshwork_protocol::wire::mesh_identity::MeshIdentity;
use meshwork_test_support::wait::eventually;
use rustix::time::{ClockId, clock_gettime};
use serde::{Deserialize, Serialize};
use tokio::sync::{Mutex, MutexGuard, oneshot};

use super::attacker::Attacker;
use meshwork_test_support::specimens::key;

/// Allows only one mesh at a time, so that the process's memory and file descriptors can be
/// attributed to it.
static MESH_LOCK: Mutex<()> = Mutex::const_new(());

#[derive(Serialize, Deserialize)]
struct Echo(u32);

impl Job for Echo {
    const NAME: &'static str = "echo";
    type Output = u32;
}

async fn echo(Echo(n): Echo) -> Result<u32, JobError> {
    sleep(Duration::from_millis(5)).await;
    Ok(n)
}

pub(crate) struct Cluster {
    /// The nodes, named `n0`, `n1` and so on. The first is both the seed and the attack's target.
    pub(crate) nodes: Vec<Mesh>,
    pub(crate) identity: MeshIdentity,
    pub(crate) store: StoreHandle,
    /// The nodes' link group.
    group: ProcessToken,
    /// The target's control arbiter.
    control: Arbiter,
    /// The membership events of all nodes since the mesh converged.
    pub(crate) events: Rc<RefCell<Vec<MembershipEvent>>>,
    _guard: MutexGuard<'static, ()>,
}

impl Cluster {
    /// Starts a mesh with these encryption [keys](key), and waits until it has converged.
    pub(crate) async fn start(nodes: usize, keys: &[u8]) -> Self {
        let _guard = MESH_LOCK.lock().await;
        let store = StoreHandle::of(&MemoryStore::default().start_fair().into_addr());
        let id = store.call(Identify { mesh: "meshwork".into() }).await.unwrap();
        let (identity, control) = (MeshIdentity::new("meshwork", id, 150), Arbiter::new());
        let mut cluster = Self {
            nodes: Vec::new(),
            identity,
            store,
            control,
            group: ProcessToken::default(),
            events: Rc::default(),
            _guard,
        };
        let mut placement = Placement::default().control(cluster.control.handle());
        for n in 0..nodes {
            let node =
                cluster.joiner(&format!("n{n}"), keys).placement(std::mem::take(&mut placement));
            cluster.nodes.push(node.start().await.unwrap());
        }
        cluster.all_see_all().await;
        let leases = cluster.store.call(Leases).await.unwrap();
        cluster.group = leases.iter().filter_map(LeaseRow::token).min().unwrap_or_default();
        for node in &cluster.nodes {
            let (mut deliveries, events) = (node.events(), cluster.events.clone());
            deliveries.next().await.expect("a snapshot");
            actix::spawn(async move {
                while let Some(delivery) = deliveries.next().await {
                    events.borrow_mut().push(delivery.event().expect("none is missed").clone());
                }
            });
        }
        cluster
    }

    /// Returns a builder for a node on the mesh's store, without a seed.
    pub(crate) fn builder(&self, name: &str, keys: &[u8]) -> MeshBuilder {
        let node = Mesh::builder(name).store(Store::shared(self.store.clone())).slots(1).job(echo);
        let node = node.steal_rate_limit(100);
        if keys.is_empty() { node } else { node.keys(keys.iter().copied().map(key)) }
    }

    /// Like [`Self::builder`], but uses the target as the seed.
    pub(crate) fn joiner(&self, name: &str, keys: &[u8]) -> MeshBuilder {
        self.builder(name, keys)
            .seeds(self.nodes.first().map(|seed| seed.gossip_addr().to_string()))
    }

    pub(crate) fn target(&self) -> &Mesh {
        &self.nodes[0]
    }

    /// Returns an attacker that has `keyring`, and knows the target's addresses and identity.
    pub(crate) fn attacker(&self, keyring: Keyring) -> Attacker {
        let mut attacker = Attacker::new(self.target().clone(), self.identity, keyring);
        attacker.credentials.group = self.group;
        attacker
    }

    pub(crate) fn sum(&self, of: fn(&MetricsSnapshot) -> u64) -> u64 {
        self.nodes.iter().map(|node| of(&node.metrics())).sum()
    }

    pub(crate) async fn all_see_all(&self) {
        let sees_all = |node: &Mesh| {
            let members = node.members();
            let present = members.present().map(|member| (&member.id, member.generation));
            present.eq(self.nodes.iter().map(|node| (node.id(), node.generation())))
        };
        eventually("all see all", async || self.nodes.iter().all(sees_all)).await;
    }

    /// Gives a node more jobs than it runs at once, and checks their outcomes.
    pub(crate) async fn burst(&self, on: usize) {
        let node = &self.nodes[on];
        let tickets = node.enqueue_all((0..40).map(|n| Enqueue::new(&Echo(n)))).await.unwrap();
        for (n, ticket) in (0..).zip(&tickets) {
            assert_eq!(node.outcome(ticket).await, Ok(Outcome::Succeeded(n)));
        }
        // Delete the jobs. The store is in this process, so they would otherwise count as memory
        // used by a flood. The longer a flood took, the more jobs would accumulate.
        let jobs = tickets.iter().map(Ticket::id).collect();
        self.store.call(Delete { jobs }).await.unwrap();
    }

    /// Keeps the target busy until `other` is done.
    pub(crate) async fn working<T>(&self, other: impl Future<Output = T>) -> T {
        let bursts = async {
            for _ in 0..10_000 {
                self.burst(0).await;
            }
        };
        tokio::select! {
            done = other => done,
            () = bursts => panic!("it has no end"),
        }
    }

    /// Returns the CPU time used by the target's control arbiter, which runs its membership actors.
    pub(crate) async fn control_time(&self) -> Duration {
        let (sender, time) = oneshot::channel();
        self.control.spawn_fn(move || sender.send(thread_time()).unwrap());
        time.await.unwrap()
    }

    /// Asserts that jobs still run, and that no member has left, died, restarted or joined. Then
    /// shuts the mesh down.
    pub(crate) async fn end_unharmed(self) {
        self.burst(0).await;
        eventually("no suspicion is open", async || self.sum(|it| it.suspects) == 0).await;
        self.all_see_all().await;
        let mut harm = self.events.take();
        harm.retain(|event| !matches!(event.change, Change::Suspected | Change::Recovered));
        assert_eq!(harm, []);
        self.end().await;
    }

    pub(crate) async fn end(self) {
        join_all(self.nodes.iter().map(|node| node.shutdown(Duration::from_secs(5)))).await;
        self.control.stop();
    }
}

pub(crate) fn thread_time() -> Duration {
    clock_gettime(ClockId::ThreadCPUTime).try_into().unwrap()
}
