//! Tests that nodes discover each other, share work and survive each other's failures.

use std::assert_matches;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::{Stream, StreamExt};
use meshwork::admin::{JobScope, JobState};
use meshwork::membership::{Change, Tags};
use meshwork::messages::SubscribeMembership;
use meshwork::monitoring::{JobEvent, MetricsSnapshot};
use meshwork::prelude::*;
use meshwork::{JobId, MeshBuilder, Tenant};
use meshwork_actors::runtime::start::{DeathReporter, Unstarted};
use meshwork_actors::store::memory::MemoryStore;
use meshwork_actors::store::messages::StoreHandle;
use meshwork_protocol::store::{Leases, Reap, Register};
use meshwork_test_support::specimens::key;
use meshwork_test_support::wait::eventually;
use meshwork_test_support::{is_unlinked, unless_unlinked};
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

#[derive(Serialize, Deserialize)]
struct Nap {
    ms: u64,
}

impl Job for Nap {
    const NAME: &'static str = "nap";
    type Output = String;
}

async fn nap(Nap { ms }: Nap, cx: JobContext) -> Result<String, JobError> {
    tokio::time::sleep(Duration::from_millis(ms)).await;
    Ok(cx.node().to_string())
}

/// Returns a node builder with a short protocol period, so that tests are quick.
fn node(id: &str, store: &Store) -> MeshBuilder {
    Mesh::builder(id)
        .store(store.clone())
        .slots(2)
        .protocol_period(Duration::from_millis(100))
        .job(nap)
}

/// Runs until the test sends `true`.
#[derive(Serialize, Deserialize)]
struct Held;

impl Job for Held {
    const NAME: &'static str = "held";
    type Output = ();
}

fn holding(builder: MeshBuilder, gate: &watch::Sender<bool>) -> MeshBuilder {
    builder.data(gate.clone()).job(async |_: Held, gate: Data<watch::Sender<bool>>| {
        gate.subscribe().wait_for(|is_open| *is_open).await?;
        Ok(())
    })
}

/// Returns an in-memory store that the nodes of one test can share.
fn shared_store() -> Store {
    Store::shared(memory_store())
}

fn memory_store() -> StoreHandle {
    let (deaths, _) = DeathReporter::new();
    let slot = Unstarted::<MemoryStore>::new("MemoryStore", 1_024);
    let handle = StoreHandle::of(&slot.addr());
    // Leak the store, so that it runs until the test's `System` stops.
    std::mem::forget(slot.start(&actix::Arbiter::current(), &deaths, |_| MemoryStore::default()));
    handle
}

async fn start_all(ids: &[&str], store: &Store) -> Vec<Mesh> {
    start_each(ids.iter().map(|id| node(id, store)), ids.len()).await
}

async fn start_each(builders: impl Iterator<Item = MeshBuilder>, count: usize) -> Vec<Mesh> {
    let mut nodes: Vec<Mesh> = Vec::new();
    for builder in builders {
        let seeds = nodes.first().map(|seed| seed.gossip_addr().to_string());
        nodes.push(builder.seeds(seeds).start().await.unwrap());
    }
    for node in &nodes {
        all_see(node, count).await;
    }
    nodes
}

/// Waits until `node` sees `count` members present.
async fn all_see(node: &Mesh, count: usize) {
    let mut events = node.events();
    while node.members().present().count() != count {
        events.next().await.expect("the node lives");
    }
}

/// Waits until `node` has discovered `count` nodes. Unlike [`all_see`], this also works for
/// unlinked nodes.
async fn knows(node: &Mesh, count: usize) {
    if is_unlinked() {
        eventually("the ring has all nodes", async || node.hash_ring().len() == count).await;
    } else {
        all_see(node, count).await;
    }
}

async fn shut_down_all(nodes: &[Mesh]) {
    for node in nodes {
        let report = node.shutdown(Duration::from_secs(10)).await;
        assert!(report.finished && report.retired, "{report:?}");
    }
}

fn naps(count: u64, ms: u64) -> impl Iterator<Item = Enqueue<Nap>> {
    (0..count).map(move |_| Enqueue::new(&Nap { ms }))
}

/// The nodes that have run a job.
type Seen = Arc<watch::Sender<BTreeSet<String>>>;

/// The job of each call of a handler.
type Calls = Arc<Mutex<Vec<JobId>>>;

/// A job that waits until all three nodes have started a `Meet` job, so even a slow thief gets one.
#[derive(Serialize, Deserialize)]
struct Meet;

impl Job for Meet {
    const NAME: &'static str = "meet";
    type Output = String;
}

async fn meet(_: Meet, seen: Data<Seen>, cx: JobContext) -> Result<String, JobError> {
    let me = cx.node().to_string();
    seen.send_modify(|seen| {
        seen.insert(me.clone());
    });
    let met = seen.subscribe().wait_for(|seen| seen.len() == 3).await.map(drop);
    tokio::time::sleep(Duration::from_millis(20)).await;
    met.map(|()| me).map_err(|_| JobError::permanent("the test is over"))
}

#[test_macros::actix]
async fn nodes_one_wire_version_apart_join_gossip_and_steal() {
    // The other two nodes join through the first node, and steal from it. One of them uses the
    // current wire version, and the other uses the next version.
    for (first, key) in [(0, None), (1, None), (0, Some(key(1))), (1, Some(key(1)))] {
        let store = shared_store();
        let seen = Seen::new(watch::Sender::new(BTreeSet::new()));
        let builders = [("a", first), ("b", 0), ("c", 1)].map(|(id, ahead)| {
            let node = node(id, &store).buffer(1_024).wire_versions_ahead(ahead);
            let node = node.data(seen.clone()).job(meet);
            match &key {
                Some(key) => node.keys([key.clone()]),
                None => node,
            }
        });
        let nodes = start_each(builders.into_iter(), 3).await;
        let jobs = (0..60).map(|_| Enqueue::new(&Meet));
        for ticket in &nodes[0].enqueue_all(jobs).await.unwrap() {
            assert!(nodes[0].outcome(ticket).await.unwrap().succeeded().is_some());
        }
        for node in &nodes {
            eventually("datagrams arrive", async || node.metrics().datagrams_received > 10).await;
            let metrics = node.metrics();
            assert_eq!((metrics.datagrams_foreign, metrics.datagrams_unauthentic), (0, 0));
        }
        assert!(nodes[1..].iter().all(|thief| thief.metrics().jobs_stolen_in > 0));
        shut_down_all(&nodes).await;
    }
}

#[test_macros::actix]
async fn join_fails_with_a_clear_error_if_wire_versions_differ_by_two() {
    for (of_seed, of_joiner) in [(0, 2), (2, 0)] {
        let store = shared_store();
        let seed = node("a", &store).wire_versions_ahead(of_seed).start().await.unwrap();
        let joiner = node("b", &store).wire_versions_ahead(of_joiner);
        let reason = match joiner.seed(seed.gossip_addr().to_string()).start().await {
            Ok(joiner) => {
                let reason = joiner.joining().unreachable[0].1.clone();
                shut_down_all(&[joiner]).await;
                reason
            }
            Err(error) => error.to_string(),
        };
        assert!(reason.contains("at most one version apart"), "{reason}");
        assert_eq!(seed.members().present().count(), 1);
        shut_down_all(&[seed]).await;
    }
}

#[test_macros::actix]
async fn idle_nodes_take_work_from_a_busy_one_and_every_job_has_one_outcome() {
    let store = shared_store();
    let seen = Seen::new(watch::Sender::new(BTreeSet::new()));
    let calls = Calls::default();
    let counted = async |job: Meet, calls: Data<Calls>, seen: Data<Seen>, cx: JobContext| {
        calls.lock().unwrap().push(cx.id());
        meet(job, seen, cx).await
    };
    let builder =
        |id| node(id, &store).buffer(1_024).data(seen.clone()).data(calls.clone()).job(counted);
    let nodes = start_each(["a", "b", "c"].map(builder).into_iter(), 3).await;
    let busy = &nodes[0];
    let mut events: Vec<_> = nodes.iter().map(|n| n.job_events(10_000)).collect();
    // All jobs fit in the busy node's deque, so none stay queued in the store and the other nodes
    // must steal.
    let tickets = busy.enqueue_all((0..60).map(|_| Enqueue::new(&Meet))).await.unwrap();
    let mut ran: BTreeMap<String, usize> = BTreeMap::new();
    for ticket in &tickets {
        let outcome = busy.outcome(ticket).await.unwrap();
        *ran.entry(outcome.succeeded().expect("all nodes meet")).or_default() += 1;
    }
    assert_eq!(ran.len(), 3, "all nodes worked: {ran:?}");
    let total = |count: fn(&MetricsSnapshot) -> u64| -> u64 {
        nodes.iter().map(|n| count(&n.metrics())).sum()
    };
    let stolen = total(|m| m.jobs_stolen_in);
    assert!(stolen >= 20, "{stolen} of 60 jobs were stolen");
    assert!(stolen <= 120, "{stolen} times a job was stolen: they are passed around");
    let counts = busy.counts().await.unwrap();
    assert_eq!((counts.of(JobState::Succeeded), counts.total()), (60, 60));
    shut_down_all(&nodes).await;
    let mut started = BTreeSet::new();
    for events in &mut events {
        while let Some(delivery) = events.next().await {
            if let Delivery::Event(JobEvent::Started { job, .. }) = delivery {
                started.insert(job);
            }
        }
    }
    // Starts can be reported twice if a thread stalls, so the handler's calls are counted.
    let mut calls = calls.lock().unwrap().clone();
    calls.sort_unstable();
    assert_eq!(calls.len(), 60, "a job ran twice");
    assert_eq!(calls, Vec::from_iter(started));
}

#[test_macros::actix]
async fn failing_node_is_quarantined_until_it_is_repaired() {
    static IS_BROKEN: AtomicBool = AtomicBool::new(true);
    async fn save(job: Nap, cx: JobContext) -> Result<String, JobError> {
        if cx.node().as_str() == "b" && IS_BROKEN.load(Ordering::Relaxed) {
            return Err(JobError::retry("no space left on device"));
        }
        nap(job, cx).await
    }
    let store = shared_store();
    let builder = |id| Mesh::builder(id).store(store.clone()).slots(2).job(save);
    let mut nodes: Vec<Mesh> = Vec::new();
    for id in ["a", "b", "c"] {
        let seeds = nodes.first().map(|seed| seed.gossip_addr().to_string());
        nodes.push(builder(id).seeds(unless_unlinked(seeds)).start().await.unwrap());
    }
    for node in &nodes {
        knows(node, 3).await;
    }
    let broken = &nodes[1];
    let mut events = broken.job_events(100_000);
    // Returns the nodes on which a round of jobs has succeeded.
    let round = async || {
        let mut runners = BTreeSet::new();
        for ticket in broken.enqueue_all(naps(20, 20)).await.unwrap() {
            runners.insert(broken.outcome(&ticket).await.unwrap().into_result().unwrap());
        }
        runners
    };

    eventually("a quarantine", async || {
        assert!(!round().await.contains("b"));
        !broken.quarantined().await.is_empty()
    })
    .await;
    let scope = JobScope::new("nap".parse().unwrap(), Some(Tenant::default_tenant()));
    assert_eq!(broken.quarantined().await, std::slice::from_ref(&scope));
    assert_eq!(nodes.iter().map(|it| it.metrics().quarantines).collect::<Vec<_>>(), [0, 1, 0]);

    IS_BROKEN.store(false, Ordering::Relaxed);
    eventually("the recovery", async || {
        round().await.contains("b") && broken.metrics().quarantines == 0
    })
    .await;
    shut_down_all(&nodes).await;
    let mut changes = Vec::new();
    while let Some(delivery) = events.next().await {
        match delivery {
            Delivery::Event(JobEvent::Quarantined { scope }) => changes.push((true, scope)),
            Delivery::Event(JobEvent::QuarantineEnded { scope }) => changes.push((false, scope)),
            _ => {}
        }
    }
    assert_eq!(changes, [(true, scope.clone()), (false, scope)]);
}

#[test_macros::actix]
async fn jobs_run_on_the_node_that_owns_their_routing_key() {
    let store = shared_store();
    // The nodes only claim jobs when nudged, so the routing key alone decides where a job runs.
    let mut nodes: Vec<Mesh> = Vec::new();
    for id in ["a", "b", "c"] {
        let seeds = nodes.first().map(|seed| seed.gossip_addr().to_string());
        let builder = node(id, &store).poll_interval(Duration::from_secs(600)).seeds(seeds);
        nodes.push(builder.affinity_wait(Duration::from_secs(60)).start().await.unwrap());
    }
    for node in &nodes {
        eventually("the ring has all nodes", async || node.hash_ring().members().len() == 3).await;
    }
    for n in 0..30 {
        let key = format!("key-{n}");
        let owner = nodes[0].hash_ring().owner_of(&key).cloned().unwrap();
        let accepts = &nodes[n % 3];
        let enqueue = Enqueue::new(&Nap { ms: 0 }).key(&key).pinned();
        let ticket = accepts.enqueue(enqueue).await.unwrap();
        let ran_on = accepts.outcome(&ticket).await.unwrap().succeeded().unwrap();
        assert_eq!(ran_on, owner.as_str(), "{key}");
    }
    shut_down_all(&nodes).await;
}

#[test_macros::actix]
async fn node_cannot_start_with_the_id_of_a_live_node() {
    let store = shared_store();
    let first = node("twin", &store).start().await.unwrap();
    let error = node("twin", &store).start().await.unwrap_err();
    assert_matches!(&error, StartError::IdInUse { holder, .. } if *holder == first.gossip_addr());
    first.shutdown(Duration::from_secs(5)).await;
    let again = node("twin", &store).start().await.unwrap();
    assert!(again.generation() > first.generation());
    again.shutdown(Duration::from_secs(5)).await;
}

#[test_macros::actix]
async fn peers_see_the_tags_of_a_node_and_later_changes_to_them() {
    let store = shared_store();
    let a = node("a", &store).tags([("zone", "eu"), ("role", "db")]).start().await.unwrap();
    let b = node("b", &store).seed(a.gossip_addr().to_string()).start().await.unwrap();
    all_see(&b, 2).await;
    let of_a = |b: &Mesh| b.members().get(a.id()).map_or_default(|a| a.tags.clone());
    assert_eq!(of_a(&b).get("zone"), Some("eu"));
    let mut events = b.events();
    a.set_tags(Tags::new([("zone", "us")]).unwrap());
    while let Some(delivery) = events.next().await {
        let Some(event) = delivery.event() else { continue };
        if event.change == Change::Updated && event.member.id == *a.id() {
            assert_eq!(event.member.tags.to_string(), "zone=us");
            break;
        }
    }
    assert_eq!(of_a(&b).get("role"), None);
    let too_long = node("c", &store).tags([("k", "v".repeat(600))]).start().await.unwrap_err();
    assert!(too_long.to_string().contains("at most 512 are allowed"), "{too_long}");
    shut_down_all(&[a, b]).await;
}

#[test_macros::actix]
async fn seed_may_be_multi_address_hostname_or_ipv6() {
    let store = shared_store();
    // `localhost` also resolves to ::1, where no node listens.
    let first = node("first", &store).start().await.unwrap();
    let by_name = format!("localhost:{}", first.gossip_addr().port());
    let second = node("second", &store).seed(by_name).start().await.unwrap();
    all_see(&second, 2).await;
    shut_down_all(&[first, second]).await;
    if std::net::TcpListener::bind("[::1]:0").is_err() {
        meshwork_test_support::skip("this machine has no IPv6");
        return;
    }
    let first = node("first", &store).bind("[::1]:0").start().await.unwrap();
    let seed = first.gossip_addr().to_string();
    let second = node("second", &store).bind("[::1]:0").seed(seed).start().await.unwrap();
    all_see(&second, 2).await;
    shut_down_all(&[first, second]).await;
}

#[test_macros::actix]
async fn node_reports_round_trip_times_and_health() {
    let store = shared_store();
    let nodes = start_all(&["a", "b"], &store).await;
    let b = nodes[1].id();
    while !nodes[0].round_trips().await.contains_key(b) {
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    let metrics = nodes[0].metrics();
    assert!(metrics.round_trip_us > 0 && metrics.gossip_bytes_sent > 0, "{metrics:?}");
    assert!(!nodes[0].health().is_isolated);
    // The last node shuts down with no peer left to respond to it.
    nodes[1].shutdown(Duration::from_secs(5)).await;
    nodes[0].shutdown(Duration::from_secs(5)).await;
}

#[test_macros::actix]
async fn a_seed_that_is_down_is_reported_and_tried_again() {
    let store = shared_store();
    let free = meshwork_test_support::ports::reserved();
    let early = node("early", &store).seed(free.to_string()).start().await.unwrap();
    let joining = early.joining();
    assert!(!joining.joined);
    assert_eq!(joining.unreachable[0].0, free.to_string());
    let late = node("late", &store).bind(free.to_string()).start().await.unwrap();
    all_see(&early, 2).await;
    all_see(&late, 2).await;
    while !early.joining().joined {
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    shut_down_all(&[early, late]).await;
}

#[test_macros::actix]
async fn membership_stream_has_snapshot_then_ordered_events() {
    let store = shared_store();
    let first = node("first", &store).start().await.unwrap();
    let mut events = first.events();
    let Some(Delivery::Snapshot(snapshot)) = events.next().await else {
        panic!("a snapshot comes first");
    };
    let epoch = snapshot.epoch;
    assert_eq!(snapshot.members.len(), 1);
    let second =
        node("second", &store).seed(first.gossip_addr().to_string()).start().await.unwrap();
    let joined = next_event(&mut events).await;
    assert_eq!((joined.change, &joined.member.id), (Change::Joined, second.id()));
    assert_eq!(joined.epoch, epoch + 1);
    second.shutdown(Duration::from_secs(5)).await;
    let left = next_event(&mut events).await;
    assert_eq!((left.change, left.epoch), (Change::Left, epoch + 2), "{left:?}");
    first.shutdown(Duration::from_secs(5)).await;
    let own = next_event(&mut events).await;
    assert_eq!((own.change, &own.member.id), (Change::Left, first.id()));
    assert!(events.next().await.is_none(), "events end with the node");
}

async fn next_event(
    events: &mut (impl Stream<Item = MembershipDelivery> + Unpin),
) -> MembershipEvent {
    events.next().await.and_then(Delivery::event).expect("the node lives and nothing is missed")
}

#[test_macros::actix]
async fn drain_releases_unstarted_jobs() {
    let store = shared_store();
    let nodes = start_all(&["leaver"], &store).await;
    let tickets = nodes[0].enqueue_all(naps(20, 30)).await.unwrap();
    let report = nodes[0].shutdown(Duration::from_secs(5)).await;
    assert!(report.finished && report.released >= 10, "{report:?}");
    let heir = node("heir", &store).start().await.unwrap();
    for ticket in tickets {
        let outcome = heir.outcome(&ticket).await.unwrap();
        assert_matches!(outcome, Outcome::Succeeded(_));
    }
    heir.shutdown(Duration::from_secs(5)).await;
}

#[test_macros::actix]
async fn reaped_node_reregisters_and_all_jobs_finish() {
    let handle = memory_store();
    let gate = watch::Sender::new(false);
    let mesh =
        holding(node("stalled", &Store::shared(handle.clone())), &gate).start().await.unwrap();
    let before = mesh.generation();
    let mut events = mesh.job_events(1_024);
    let tickets = mesh.enqueue_all((0..40).map(|_| Enqueue::new(&Held))).await.unwrap();
    while !matches!(events.next().await.unwrap(), Delivery::Event(JobEvent::Started { .. })) {}
    // Reap the lease, as a peer would if it saw no renewal for a whole term.
    let reap = async || {
        let lease = handle.call(Leases).await.unwrap().remove(0);
        let reap = Reap { owner: lease.owner, renewals: lease.renewals, ended: false };
        handle.call(reap).await.unwrap()
    };
    let reaped = match reap().await {
        Some(reaped) => reaped,
        None => reap().await.expect("only one renewal can fall between the requests"),
    };
    gate.send_replace(true);
    assert!(!reaped.buffered.is_empty() && !reaped.interrupted.is_empty(), "{reaped:?}");
    for ticket in tickets {
        let outcome = mesh.outcome(&ticket).await.unwrap();
        assert_matches!(outcome, Outcome::Succeeded(_));
    }
    assert!(mesh.generation() > before, "it registered again");
    assert_eq!(mesh.metrics().leases_lost, 1);
    shut_down_all(&[mesh]).await;
}

struct Slow {
    seen: tokio::sync::mpsc::UnboundedSender<MembershipDelivery>,
    resume: watch::Receiver<bool>,
}

impl actix::Actor for Slow {
    type Context = actix::Context<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        ctx.set_mailbox_capacity(1);
    }
}

impl actix::Handler<MembershipDelivery> for Slow {
    type Result = ();

    fn handle(&mut self, delivery: MembershipDelivery, ctx: &mut Self::Context) {
        use actix::{ActorFutureExt, AsyncContext, WrapFuture};
        self.seen.send(delivery).unwrap();
        // Handle no further messages until the test resumes this actor.
        let mut resume = self.resume.clone();
        let wait = async move {
            resume.wait_for(|go| *go).await.unwrap();
        };
        ctx.wait(wait.into_actor(self).map(|(), _, _| ()));
    }
}

#[test_macros::actix]
async fn slow_subscriber_gets_missed_count_and_delays_no_others() {
    use actix::Actor;
    let store = shared_store();
    let first = node("first", &store).start().await.unwrap();
    let (seen, mut events) = tokio::sync::mpsc::unbounded_channel();
    let (go, resume) = watch::channel(false);
    let slow = Slow { seen, resume }.start();
    first.membership().send(SubscribeMembership::new(slow.recipient())).await.unwrap();
    let Delivery::Snapshot(snapshot) = events.recv().await.unwrap() else {
        panic!("a snapshot comes first");
    };
    // Cause more events than the slow subscriber's actix mailbox can hold. Other subscribers still
    // receive them.
    for n in 0..4 {
        let id = format!("guest-{n}");
        let seed = first.gossip_addr().to_string();
        let guest = node(&id, &store).seed(seed).start().await.unwrap();
        all_see(&first, 2).await;
        guest.shutdown(Duration::from_secs(5)).await;
        all_see(&first, 1).await;
    }
    go.send(true).unwrap();
    let (mut last, mut missed) = (snapshot.epoch, 0);
    loop {
        match events.recv().await.unwrap() {
            Delivery::Event(event) => {
                assert_eq!((event.epoch, missed), (last + 1, 0), "in order until it fell behind");
                last = event.epoch;
            }
            Delivery::Missed(events) => missed += events,
            Delivery::Snapshot(fresh) => {
                assert!(missed > 0, "it could not keep up");
                assert_eq!(fresh.epoch, last + missed, "it stands for what was missed");
                break;
            }
        }
    }
    first.shutdown(Duration::from_secs(5)).await;
}

#[test_macros::actix]
async fn node_without_slots_can_enqueue_jobs_but_runs_none() {
    let store = shared_store();
    let front = node("front", &store).slots(0).start().await.unwrap();
    let seed = front.gossip_addr().to_string();
    // Stealing is off, so this node must claim its jobs from the store.
    let back =
        node("back", &store).seeds(unless_unlinked([seed])).stealing(false).start().await.unwrap();
    knows(&front, 2).await;
    for enqueue in [Enqueue::new(&Nap { ms: 0 }), Enqueue::new(&Nap { ms: 0 }).pinned()] {
        let ticket = front.enqueue(enqueue).await.unwrap();
        assert_eq!(front.outcome(&ticket).await, Ok(Outcome::Succeeded("back".into())));
    }
    assert_eq!(front.metrics().jobs_started, 0);
    shut_down_all(&[front, back]).await;
}

#[derive(Serialize, Deserialize)]
struct Rare;

impl Job for Rare {
    const NAME: &'static str = "rare";
    type Output = u32;
}

async fn rare(_: Rare, cx: JobContext) -> Result<u32, JobError> {
    Ok(cx.attempt())
}

#[test_macros::actix]
async fn a_job_that_reaches_a_node_without_its_handler_costs_no_attempt() {
    let store = shared_store();
    // This node accepts the job but cannot run it. The only node with the handler starts later.
    let without = node("without", &store).job_elsewhere::<Rare>().start().await.unwrap();
    let enqueue = Enqueue::new(&Rare).max_attempts(1);
    let ticket = without.enqueue(enqueue).await.unwrap();
    let seed = without.gossip_addr().to_string();
    let with = node("with", &store).job(rare).seeds(unless_unlinked([seed])).start().await.unwrap();
    assert_eq!(without.outcome(&ticket).await, Ok(Outcome::Succeeded(1)));
    shut_down_all(&[without, with]).await;
}

#[test_macros::actix]
async fn dropping_a_handle_or_a_shutdown_future_stops_neither_the_node_nor_its_shutdown() {
    let store = shared_store();
    let gate = watch::Sender::new(false);
    let first = holding(node("first", &store), &gate).start().await.unwrap();
    let guest = node("guest", &store).seed(first.gossip_addr().to_string()).start().await.unwrap();
    all_see(&first, 2).await;
    let mut events = first.events();
    drop(guest);
    let received = || first.metrics().datagrams_received;
    let before = received();
    eventually("the guest keeps gossiping", async || received() >= before + 20).await;
    assert_eq!(first.members().present().count(), 2);

    let mut jobs = first.job_events(64);
    let tickets = first.enqueue_all((0..4).map(|_| Enqueue::new(&Held))).await.unwrap();
    // Wait for a handler to start, because none starts during a shutdown.
    while !matches!(jobs.next().await.unwrap(), Delivery::Event(JobEvent::Started { .. })) {}
    let impatient =
        tokio::time::timeout(Duration::from_millis(50), first.shutdown(Duration::from_secs(10)));
    assert!(impatient.await.is_err(), "the handlers are held");
    gate.send_replace(true);
    let report = first.shutdown(Duration::from_secs(20)).await;
    assert!(report.finished && report.retired, "the earliest deadline counts: {report:?}");
    while events.next().await.is_some() {}
    drop((tickets, jobs));
}

#[test_macros::actix]
async fn concurrent_shutdowns_use_earliest_deadline() {
    let only = node("only", &shared_store()).start().await.unwrap();
    let mut events = only.job_events(64);
    let tickets = only.enqueue_all(naps(1, 600_000)).await.unwrap();
    // Wait for the handler to start.
    while !matches!(events.next().await.unwrap(), Delivery::Event(JobEvent::Started { .. })) {}
    let (patient, hurried) =
        tokio::join!(only.shutdown(Duration::from_secs(600)), only.shutdown(Duration::ZERO));
    assert_eq!(patient, hurried, "every caller gets the same report");
    assert!(!hurried.finished && hurried.retired, "{hurried:?}");
    drop(tickets);
}

#[test_macros::actix]
async fn only_one_of_two_racing_nodes_with_same_id_starts() {
    let store = shared_store();
    let both = [node("twin", &store).start(), node("twin", &store).start()];
    let (lives, refused): (Vec<_>, Vec<_>) =
        futures_util::future::join_all(both).await.into_iter().partition(Result::is_ok);
    assert_matches!(refused[..], [Err(StartError::IdInUse { .. })], "{refused:?}");
    for mesh in lives {
        shut_down_all(&[mesh.unwrap()]).await;
    }
}

#[test_macros::actix]
async fn superseded_node_stops_without_reregistering() {
    let handle = memory_store();
    // Use a short lease, because the node only learns of its replacement when it next renews the
    // lease.
    let mesh = node("frozen", &Store::shared(handle.clone())).lease_term(Duration::from_secs(2));
    let mesh = mesh.start().await.unwrap();
    // Register a replacement, as if the node had been frozen.
    let at_least = meshwork::membership::Generation(1);
    let (node, gossip, over) = (mesh.id().clone(), None, None);
    let replacement = Register {
        node,
        at_least,
        gossip,
        over,
        ended: true,
        process: None,
        slots: 1,
        handlers: Default::default(),
        term: None,
    };
    let newer = handle.call(replacement).await.unwrap().generation;
    assert_eq!(mesh.stopped().await, StopReason::Fenced { by: newer });
    let leases = handle.call(Leases).await.unwrap();
    assert_eq!(leases[0].owner.generation, newer, "the replacement keeps its lease");
}
