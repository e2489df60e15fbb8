//! The mesh that is attacked.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use actix::Arbiter;
use actix::clock::sleep;
use futures_util::StreamExt;
use futures_util::future::join_all;
use meshwork::prelude::*;
use meshwork::{Change, Keyring, MeshBuilder, MetricsSnapshot};
use meshwork_actors::runtime::fair::StartFair;
use meshwork_actors::store::memory::MemoryStore;
use meshwork_actors::store::messages::StoreHandle;
use meshwork_protocol::store::{Delete, Identify};
use meshwork_protocol::wire::datagram::MeshIdentity;
use meshwork_test_support::wait::eventually;
use rustix::time::{ClockId, clock_gettime};
use serde::{Deserialize, Serialize};
use tokio::sync::{Mutex, MutexGuard, oneshot};

use super::attacker::Attacker;
use meshwork_test_support::specimens::key;

/// One mesh at a time: the memory and the descriptors of this process are then its own.
static TURN: Mutex<()> = Mutex::const_new(());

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
    /// Called `n0` and on. The first is the seed, and the target.
    pub(crate) nodes: Vec<Mesh>,
    pub(crate) identity: MeshIdentity,
    pub(crate) store: StoreHandle,
    /// The target's control arbiter.
    control: Arbiter,
    /// What any node has seen since all saw all.
    pub(crate) events: Rc<RefCell<Vec<MembershipEvent>>>,
    _turn: MutexGuard<'static, ()>,
}

impl Cluster {
    /// Nodes that know each other, with these [keys](key).
    pub(crate) async fn start(nodes: usize, keys: &[u8]) -> Self {
        let _turn = TURN.lock().await;
        let store = StoreHandle::of(&MemoryStore::default().start_fair().into_addr());
        let id = store.call(Identify { mesh: "meshwork".into() }).await.unwrap();
        let (identity, control) = (MeshIdentity::new("meshwork", id, 150), Arbiter::new());
        let mut cluster =
            Self { nodes: Vec::new(), identity, store, control, events: Rc::default(), _turn };
        let mut placement = Placement::default().control(cluster.control.handle());
        for n in 0..nodes {
            let node =
                cluster.joiner(&format!("n{n}"), keys).placement(std::mem::take(&mut placement));
            cluster.nodes.push(node.start().await.unwrap());
        }
        cluster.all_see_all().await;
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

    /// A node over the same store, without a seed.
    pub(crate) fn builder(&self, name: &str, keys: &[u8]) -> MeshBuilder {
        let node = Mesh::builder(name).store(Store::shared(self.store.clone())).slots(1).job(echo);
        let node = node.steal_rate_limit(100);
        if keys.is_empty() { node } else { node.keys(keys.iter().copied().map(key)) }
    }

    /// The same, with the target as its seed.
    pub(crate) fn joiner(&self, name: &str, keys: &[u8]) -> MeshBuilder {
        self.builder(name, keys)
            .seeds(self.nodes.first().map(|seed| seed.gossip_addr().to_string()))
    }

    pub(crate) fn target(&self) -> &Mesh {
        &self.nodes[0]
    }

    /// One who knows all about the target, and has these keys.
    pub(crate) fn attacker(&self, keyring: Keyring) -> Attacker {
        Attacker::new(self.target().clone(), self.identity, keyring)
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
        // The store is in this process. Kept jobs would count as a flood's memory, and the slower
        // the flood, the more of them there are.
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

    /// The processor time that the target's membership has taken.
    pub(crate) async fn control_time(&self) -> Duration {
        let (sender, time) = oneshot::channel();
        self.control.spawn_fn(move || sender.send(thread_time()).unwrap());
        time.await.unwrap()
    }

    /// Nobody was lost, has died, has restarted or has joined; jobs are done. Ends the mesh.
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
