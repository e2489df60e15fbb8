//! Runs the scenarios of `protocol/src/sim/scenario.rs` on real nodes, with encryption and loopback
//! sockets. The simulator runs the same list with many seeds.

use std::cell::RefCell;
use std::ops::Range;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::mpsc::{Sender, channel};
use std::time::{Duration, Instant};

use actix::clock::sleep;
use actix::{Actor, Arbiter, ArbiterHandle, Context, Handler, Recipient, System};
use meshwork::membership::Change;
use meshwork::messages::SubscribeMembership;
use meshwork::monitoring::MetricsSnapshot;
use meshwork::prelude::*;
use meshwork::testing::Links;
use meshwork::testing::{Link, LinkTable};
use meshwork_actors::membership::messages::Transmit;
use meshwork_actors::runtime::fair::StartFair;
use meshwork_actors::store::memory::MemoryStore;
use meshwork_actors::store::messages::StoreHandle;
use meshwork_actors::transport::links::Connector;
use meshwork_protocol::sim::scenario::{MeshView, Scenario, ScenarioAction, ViewCondition, all};
use meshwork_test_support::sized;
use meshwork_test_support::wait::within_ticks;
use serde::{Deserialize, Serialize};
use tokio::sync::Notify;

use crate::saturation::{Saturation, lock_cpus};

/// The factor by which time limits are extended, because other tests may load the machine. Each
/// wait prints its actual duration.
const TIMEOUT_FACTOR: u32 = 5;

/// Emulates a node's links on its control thread.
///
/// A plain [`LinkTable`] runs on the thread that starts the node. All nodes of a scenario share
/// that thread. If the thread is starved, every datagram is delayed. No node notices the
/// starvation, because each node's own timers still fire on time.
struct ControlLinks {
    table: LinkTable,
    control: ArbiterHandle,
}

impl Links for ControlLinks {
    fn datagrams(&self, socket: Recipient<Transmit>) -> Recipient<Transmit> {
        let table = self.table.clone();
        Forwarder::start_in_arbiter(&self.control, move |_| Forwarder(table.datagrams(socket)))
            .recipient()
    }

    fn connector(&self) -> Arc<dyn Connector> {
        self.table.connector()
    }
}

/// Forwards datagrams to the link emulator, whose address is known only once the control thread has started it.
struct Forwarder(Recipient<Transmit>);

impl Actor for Forwarder {
    type Context = Context<Self>;
}

impl Handler<Transmit> for Forwarder {
    type Result = ();

    fn handle(&mut self, transmit: Transmit, _: &mut Self::Context) {
        self.0.do_send(transmit);
    }
}

struct Node {
    mesh: Mesh,
    links: LinkTable,
    /// The arbiter that runs the node's membership actors.
    control: Arbiter,
    /// The sender that resumes the node, if it is stalled.
    stopped: Option<Sender<()>>,
    is_killed: bool,
    events: Rc<RefCell<Vec<MembershipEvent>>>,
}

struct Cluster {
    scenario: Scenario,
    nodes: Vec<Node>,
    /// Notified on every membership event of any node.
    changed: Rc<Notify>,
}

impl Cluster {
    /// Starts all nodes, configures their links, and then joins them into one mesh.
    async fn start(scenario: Scenario) -> Self {
        let store = StoreHandle::of(&MemoryStore::default().start_fair().into_addr());
        let shared = Arbiter::current();
        let changed = Rc::<Notify>::default();
        let mut nodes = Vec::new();
        for number in 0..scenario.members {
            let (control, links) = (Arbiter::new(), LinkTable::default());
            let placement = Placement::default().control(control.handle());
            let placement = placement.work(shared.clone()).tenant(shared.clone());
            let mesh = Mesh::builder(format!("n{number}"))
                .store(Store::shared(store.clone()))
                .keys([meshwork::encryption::Key::from_bytes(&[1; 32])])
                .swim(scenario.swim())
                .lease_term(Duration::from_secs(120))
                .poll_interval(Duration::from_secs(60))
                .slots(1)
                .job(nap)
                .links(Arc::new(ControlLinks { table: links.clone(), control: control.handle() }))
                .placement(placement.store(shared.clone()))
                .start()
                .await
                .unwrap();
            let events = Rc::<RefCell<Vec<_>>>::default();
            actix::spawn(note_events(mesh.clone(), events.clone(), changed.clone()));
            nodes.push(Node { mesh, links, control, stopped: None, is_killed: false, events });
        }
        let cluster = Self { scenario, nodes, changed };
        cluster.link(|_, _| true);
        let seed = cluster.nodes[0].mesh.gossip_addr().to_string();
        for node in &cluster.nodes[1..] {
            node.mesh.join(vec![seed.clone()]).unwrap();
        }
        cluster
    }

    /// Configures every link. `passes(from, to)` returns whether traffic in that direction is
    /// delivered.
    fn link(&self, passes: impl Fn(usize, usize) -> bool) {
        let network = self.scenario.network;
        for (from, node) in self.nodes.iter().enumerate() {
            for (to, other) in self.nodes.iter().enumerate().filter(|(to, _)| *to != from) {
                let (sends, receives) = (passes(from, to), passes(to, from));
                let link = Link { one_way: network.one_way, loss: network.loss, sends, receives };
                node.links.set(other.mesh.gossip_addr(), link);
                node.links.set(other.mesh.steal_addr(), link);
            }
        }
    }

    async fn act(&mut self, act: &ScenarioAction) {
        let period = self.scenario.period;
        let nodes = |who: &Range<usize>| who.clone();
        match act {
            // Never shorten a stall, because the other nodes need that time to declare the stalled
            // node dead.
            ScenarioAction::Pass(periods)
                if self.nodes.iter().any(|node| node.stopped.is_some()) =>
            {
                sleep(*periods * period).await;
            }
            ScenarioAction::Pass(periods) => sleep(shortened(*periods) * period).await,
            ScenarioAction::Deafen(of) => self.link(|_, to| to != *of),
            ScenarioAction::Mute(of) => self.link(|from, _| from != *of),
            ScenarioAction::Heal => self.link(|_, _| true),
            ScenarioAction::Stop(who) => {
                for node in &mut self.nodes[nodes(who)] {
                    let (go_on, waits) = channel();
                    node.stopped = Some(go_on);
                    node.control.spawn_fn(move || {
                        let _ = waits.recv();
                    });
                }
            }
            ScenarioAction::Continue(who) => {
                self.nodes[nodes(who)].iter_mut().for_each(|node| drop(node.stopped.take()));
            }
            ScenarioAction::Kill(who) => {
                for node in &mut self.nodes[nodes(who)] {
                    node.control.stop();
                    node.is_killed = true;
                }
            }
            ScenarioAction::Await(seen, periods) => self.wait(seen, *periods).await,
            // Only print the number of suspicions, because a shared machine can be slow at any
            // time. The simulator asserts that there are none.
            ScenarioAction::Calm(periods) => {
                let suspected = |node: &Node| {
                    let events = node.events.borrow();
                    events.iter().filter(|event| event.change == Change::Suspected).count()
                };
                let count = || self.nodes.iter().map(suspected).sum::<usize>();
                let before = count();
                sleep(shortened(*periods) * period).await;
                let (name, count) = (self.scenario.name, count() - before);
                println!("{name}: {count} suspicions in {} periods", shortened(*periods));
            }
        }
    }

    async fn wait(&self, seen: &ViewCondition, periods: u32) {
        let (begun, period, name) = (Instant::now(), self.scenario.period, self.scenario.name);
        let limit = TIMEOUT_FACTOR * periods;
        let is_so = async {
            while !self.sees(seen) {
                self.changed.notified().await;
            }
        };
        let is_so = within_ticks(limit, period, is_so).await;
        let took = begun.elapsed().div_duration_f64(period);
        println!("{name}: {seen:?} after {took:.1} periods");
        assert!(is_so.is_some(), "{name}: {seen:?} not within {limit} periods");
    }

    fn sees(&self, seen: &ViewCondition) -> bool {
        let living: Vec<_> = (0..self.nodes.len()).filter(|n| !self.nodes[*n].is_killed).collect();
        seen.is_met(&living, |number| {
            let mesh = &self.nodes[number].mesh;
            let members = mesh.members();
            let present = members.present().map(|member| (member.id.to_string(), member.state));
            MeshView { present: present.collect(), is_isolated: mesh.health().is_isolated }
        })
    }
}

async fn note_events(mesh: Mesh, events: Rc<RefCell<Vec<MembershipEvent>>>, changed: Rc<Notify>) {
    let (subscribe, mut deliveries) = SubscribeMembership::channel(100_000);
    mesh.membership().do_send(subscribe);
    while let Some(delivery) = std::future::poll_fn(|cx| deliveries.poll_recv(cx)).await {
        match delivery {
            Delivery::Event(event) => events.borrow_mut().push(event),
            Delivery::Snapshot(_) => {}
            missed => panic!("the test reads all: {missed:?}"),
        }
        changed.notify_one();
    }
}

/// Returns the number of protocol periods for a phase in which the test only observes. A quick test
/// run limits it to 6.
fn shortened(periods: u32) -> u32 {
    sized(periods.min(6), periods)
}

fn scenario(name: &str) -> Scenario {
    all().into_iter().find(|scenario| scenario.name.starts_with(name)).unwrap()
}

async fn play(scenario: Scenario, is_saturated: bool) {
    let acts = scenario.acts.clone();
    let mut cluster = Cluster::start(scenario).await;
    let _busy = is_saturated.then(Saturation::start);
    for act in &acts {
        cluster.act(act).await;
    }
    for (by, node) in cluster.nodes.iter().enumerate() {
        let events = node.events.borrow();
        for (at, event) in events.iter().enumerate() {
            if let Err(wrong) = cluster.scenario.judge(by, event) {
                let history: Vec<_> = events[..=at].iter().map(describe).collect();
                panic!("{wrong}, after these events: {}", history.join(", "));
            }
        }
    }
    // The nodes stop with the test's `System`.
}

fn describe(event: &MembershipEvent) -> String {
    let (change, member) = (event.change, &event.member);
    let (id, incarnation, accusers) = (&member.id, member.incarnation.0, member.accusers.len());
    format!("{id} {change:?} (incarnation {incarnation}, {accusers} accusers)")
}

/// A job that is long enough to be worth stealing over a slow link.
#[derive(Serialize, Deserialize)]
struct Nap;

impl Job for Nap {
    const NAME: &'static str = "nap";
    type Output = ();
}

async fn nap(_: Nap) -> Result<(), JobError> {
    sleep(Duration::from_millis(300)).await;
    Ok(())
}

/// Checks that stealing works over the network of the scenario `name`. A steal takes three one-way
/// trips, connecting takes two, and a lost segment arrives 200 ms late.
async fn steal_over(name: &str) {
    let cluster = Cluster::start(scenario(name)).await;
    cluster.wait(&ViewCondition::Everybody, 200).await;
    let [busy, others @ ..] = &cluster.nodes[..] else { panic!("there are several") };
    let jobs = busy.mesh.enqueue_all((0..60).map(|_| Enqueue::new(&Nap))).await.unwrap();
    for job in &jobs {
        assert_eq!(busy.mesh.outcome(job).await, Ok(Outcome::Succeeded(())));
    }
    let sum = |of: fn(&MetricsSnapshot) -> u64| -> u64 {
        others.iter().map(|node| of(&node.mesh.metrics())).sum()
    };
    let [begun, succeeded, jobs] =
        [sum(|m| m.steals_initiated), sum(|m| m.steals_succeeded), sum(|m| m.jobs_stolen_in)];
    println!("{name}: {succeeded} of {begun} steals brought work, {jobs} jobs in all");
    // Without stealing, the busy node would run every job. Count the jobs instead of the steals,
    // because some steals return nothing once that node has few jobs left.
    assert!(jobs >= 20, "{jobs} jobs were stolen, by {succeeded} of {begun} steals");
}

/// Runs the scenarios concurrently, each in its own `System`, and returns the names of those that failed.
fn run_concurrently(names: &[&'static str], run: fn(&'static str)) -> Vec<&'static str> {
    let mut threads = Vec::new();
    for &name in names {
        threads.push((name, std::thread::spawn(move || run(name))));
    }
    threads
        .into_iter()
        .filter_map(|(name, thread)| thread.join().is_err().then_some(name))
        .collect()
}

/// Runs at most 30 nodes at a time. All scenarios together saturate two CPUs, and a node that is starved for longer
/// than a suspicion timeout is rightly declared dead.
///
/// A quick test run uses one small mesh for each kind of fault, and leaves the other scenarios to
/// the simulator.
#[test]
fn faults_on_some_nodes_cause_no_false_deaths() {
    let _processors = lock_cpus();
    let (latency, loss) = ("one-way latency is 300 ms", "30 % of datagrams");
    let quick: &[&[&str]] =
        &[&["1 of 6 nodes can send", "1 of 8 nodes can receive", "4 of 8 nodes stall"]];
    let full: &[&[&str]] = &[
        &["1 of 30 nodes is partitioned"],
        &["1 of 20 nodes can send"],
        &["1 of 6 nodes can send", "1 of 10 nodes can send", "1 of 8 nodes can receive"],
        &["4 of 8 nodes stall", latency, loss],
    ];
    let mut failed = Vec::new();
    for names in sized(quick, full) {
        let run = |name| System::new().block_on(play(scenario(name), false));
        failed.extend(run_concurrently(names, run));
    }
    let steal: fn(&'static str) = |name| System::new().block_on(steal_over(name));
    failed.extend(run_concurrently(&[latency, loss], steal));
    assert_eq!(failed, [""; 0], "what went wrong is told above");
}

/// A quick test run kills only 2 of 8 nodes, because detection takes longer in a larger mesh. In
/// that mode, this test runs concurrently with the others.
#[test]
fn survivors_agree_on_killed_nodes_under_cpu_saturation() {
    let _processors = sized(false, true).then(lock_cpus);
    let mut scenario = scenario("16 of 64 nodes are killed");
    scenario.members = sized(8, scenario.members);
    let killed = scenario.members * 3 / 4..scenario.members;
    for act in &mut scenario.acts {
        if let ScenarioAction::Kill(who) = act {
            *who = killed.clone();
        }
    }
    scenario.deaths = vec![(0..scenario.members, killed)];
    System::new().block_on(play(scenario, true));
}

#[test]
fn every_scenario_is_documented() {
    let text = include_str!("../README.md");
    let missing = all().into_iter().filter(|scenario| !text.contains(scenario.name));
    assert_eq!(missing.map(|scenario| scenario.name).collect::<Vec<_>>(), [""; 0]);
}
