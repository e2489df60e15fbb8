//! Tests topics and watched actors, on real nodes and in a `TestMesh`.

use std::time::Duration;

use actix::Actor;
use meshwork::Delivery::{Event, Missed, Snapshot};
use meshwork::live::{LiveError, Subscription, Topic};
use meshwork::testing::TestMesh;
use meshwork::{
    Delivery, DurableActor, DurableContext, Handles, Job, JobError, Mesh, Store, Tenant,
};
use meshwork_protocol::live::bounds::SUBJECTS_MAX;
use meshwork_protocol::live::budget::UNREAD_BYTES_MAX;
use meshwork_protocol::live::error::{MESSAGE_BYTES_MAX, SUBSCRIBERS_MAX};
use meshwork_protocol::live::frame::LivePayload;
use meshwork_protocol::live::subject::Subject;
use meshwork_test_support::sized;
use meshwork_test_support::wait::{LIMIT, eventually};
use serde::{Deserialize, Serialize};
use tokio::sync::mpsc;

use crate::fixtures::shared_store;

#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
struct Lot(u64);

impl DurableActor for Lot {
    const NAME: &'static str = "lot";
}

/// A message whose reply is the actor's node. An odd bid fails after changing the state, and a bid
/// of 0 deletes the lot.
#[derive(Serialize, Deserialize)]
struct Bid(u64);

impl Job for Bid {
    const NAME: &'static str = "bid";
    type Output = String;
}

impl Handles<Bid> for Lot {
    async fn handle(
        &mut self,
        Bid(bid): Bid,
        cx: &mut DurableContext<Self>,
    ) -> Result<String, JobError> {
        self.0 = bid;
        if bid == 0 {
            cx.delete();
        }
        if bid % 2 == 1 { Err(JobError::permanent("odd")) } else { Ok(cx.job().node().to_string()) }
    }
}

async fn start(name: &str, store: &Store, seed: Option<&Mesh>) -> Mesh {
    let node = Mesh::builder(name).bind("127.0.0.1:0").store(store.clone()).actor::<Lot, Bid>();
    node.seeds(seed.map(|it| it.gossip_addr().to_string())).start().await.unwrap()
}

async fn test_mesh() -> TestMesh {
    TestMesh::start(Mesh::builder("test").actor::<Lot, Bid>()).await.unwrap()
}

async fn stop(nodes: &[&Mesh]) {
    for node in nodes {
        node.shutdown(Duration::from_secs(5)).await;
    }
}

async fn next<E, S>(subscription: &mut Subscription<E, S>) -> Delivery<E, S> {
    tokio::time::timeout(LIMIT, subscription.recv()).await.unwrap().unwrap()
}

/// Returns the next event, and fails on a gap.
async fn next_event<E>(subscription: &mut Subscription<E>) -> E {
    loop {
        match next(subscription).await {
            Event(event) => return event,
            Missed(count) => panic!("a gap of {count} messages"),
            Snapshot(()) => {}
        }
    }
}

async fn until_wanted(node: &Mesh, topic: &str, is_wanted: bool) {
    let subject = Subject::Topic(Tenant::default_tenant(), topic.into());
    eventually("the registration", async || node.live().is_wanted(&subject) == is_wanted).await;
}

#[test_macros::actix]
async fn topic_delivers_in_order_within_its_tenant_on_linked_and_unlinked_nodes() {
    for is_linked in [true, false] {
        let store = shared_store();
        let a = start("a", &store, None).await;
        let b = start("b", &store, is_linked.then_some(&a)).await;
        let topic = Topic::<u32>::new("news");
        let foreign = topic.clone().tenant(Tenant::new("acme").unwrap());
        let mut remote = b.subscribe_to(&topic).await.unwrap();
        until_wanted(&a, "news", true).await;
        let mut local = a.subscribe_to(&foreign).await.unwrap();
        for number in 0..500 {
            a.publish(&topic, &number).await.unwrap();
            a.try_publish(&foreign, &(number + 500)).unwrap();
        }
        for number in 0..500 {
            assert_eq!(next_event(&mut remote).await, number);
            assert_eq!(next_event(&mut local).await, number + 500);
        }
        drop(remote);
        until_wanted(&a, "news", false).await;
        stop(&[&a, &b]).await;
    }
}

#[test_macros::actix]
async fn subscription_survives_a_restart_of_the_publishing_node() {
    let (store, topic) = (shared_store(), Topic::<u32>::new("news"));
    let a = start("a", &store, None).await;
    let mut news = a.subscribe_to(&topic).await.unwrap();
    assert_eq!(next(&mut news).await, Snapshot(()));
    let mut witness = a.subscribe_to(&topic).await.unwrap();
    assert_eq!(next(&mut witness).await, Snapshot(()));
    for life in 0..2 {
        let b = start("b", &store, Some(&a)).await;
        until_wanted(&b, "news", true).await;
        eventually("b knows a", async || b.members().present().count() == 2).await;
        b.publish(&topic, &life).await.unwrap();
        assert!(life > 0 || next(&mut witness).await == Event(0), "a join is not a gap");
        assert_eq!(next_event(&mut news).await, life);
        stop(&[&b]).await;
    }
    stop(&[&a]).await;
    eventually("the stream ends", async || news.recv().await.is_none()).await;
    assert_eq!(a.publish(&topic, &0).await, Err(LiveError::Stopped));
    assert_eq!(a.subscribe_to(&topic).await.unwrap_err(), LiveError::Stopped);
}

#[test_macros::actix]
async fn topic_flood_does_not_disrupt_leases_or_membership_or_actor_calls() {
    let (store, topic) = (shared_store(), Topic::<String>::new("flood"));
    let a = start("a", &store, None).await;
    let b = start("b", &store, Some(&a)).await;
    let are_linked = || [&a, &b].iter().all(|it| it.members().present().count() == 2);
    eventually("the nodes are linked", async || are_linked()).await;
    let mut flood = b.subscribe_to(&topic).await.unwrap();
    until_wanted(&a, "flood", true).await;
    let (generations, text) = ((a.generation(), b.generation()), "x".repeat(500));
    let total: u64 = sized(30_000, 2_000_000);
    let publish = async {
        for _ in 0..total {
            a.publish(&topic, &text).await.unwrap();
        }
    };
    let call = async {
        for key in 0..20 {
            a.call(Lot::message(key.to_string(), &Bid(2))).await.unwrap();
        }
    };
    tokio::join!(publish, call);
    let mut counted = 0;
    while counted < total {
        counted += match next(&mut flood).await {
            Event(_) => 1,
            Missed(count) => count,
            Snapshot(()) => 0,
        };
    }
    assert_eq!((counted, (a.generation(), b.generation())), (total, generations));
    assert!(are_linked());
    stop(&[&a, &b]).await;
}

#[test_macros::actix]
async fn slow_subscriber_misses_messages_and_delays_nobody() {
    let (test, topic) = (test_mesh().await, Topic::<String>::new("news"));
    let mut slow = test.mesh().subscribe_to(&topic).await.unwrap();
    let mut quick = test.mesh().subscribe_to(&topic).await.unwrap();
    let text = "x".repeat(MESSAGE_BYTES_MAX - 2);
    for _ in 0..20 {
        test.mesh().publish(&topic, &text).await.unwrap();
        assert_eq!(next_event(&mut quick).await.len(), text.len());
    }
    for expected in [Snapshot(()), Missed(20), Snapshot(())] {
        assert_eq!(next(&mut slow).await, expected);
    }
    let metrics = test.mesh().metrics();
    assert_eq!((metrics.live_gaps, metrics.live_messages_missed), (1, 20));
}

#[test_macros::actix]
async fn stalled_subscribers_share_one_memory_budget_and_the_oldest_lose_their_messages() {
    let (test, mut stalled) = (test_mesh().await, Vec::new());
    let mut padded = vec![b' '; MESSAGE_BYTES_MAX];
    padded[0] = b'7';
    for nth in 0..=UNREAD_BYTES_MAX / (8 * MESSAGE_BYTES_MAX) {
        let subject = Subject::Topic(Tenant::default_tenant(), nth.to_string().into());
        stalled.push(test.mesh().subscribe_to(&Topic::<u8>::new(nth.to_string())).await.unwrap());
        assert_eq!(next(&mut stalled[nth]).await, Snapshot(()));
        for _ in 0..8 {
            test.mesh().live().publish(&subject, LivePayload(padded.clone())).await.unwrap();
        }
    }
    assert_eq!(next(&mut stalled[0]).await, Missed(8));
    for recent in stalled.iter_mut().rev().take(3) {
        assert_eq!(next(recent).await, Event(7));
    }
}

#[test_macros::actix]
async fn stopping_server_ends_a_subscription_even_if_it_is_behind() {
    let (test, topic) = (test_mesh().await, Topic::<u32>::new("news"));
    let mut slow = test.mesh().subscribe_to(&topic).await.unwrap();
    let mut fast = test.mesh().subscribe_to(&topic).await.unwrap();
    assert_eq!(next(&mut slow).await, Snapshot(()));
    test.mesh().publish(&topic, &1).await.unwrap();
    assert_eq!(next_event(&mut fast).await, 1);
    test.mesh().live().end_streams();
    assert_eq!((slow.recv().await, fast.recv().await), (None, None));
}

struct Socket(mpsc::UnboundedSender<Delivery<u32, ()>>);

impl Actor for Socket {
    type Context = actix::Context<Self>;
}

impl actix::Handler<Delivery<u32, ()>> for Socket {
    type Result = ();

    fn handle(&mut self, delivery: Delivery<u32, ()>, ctx: &mut Self::Context) {
        if delivery == Event(99) {
            actix::ActorContext::stop(ctx);
        }
        _ = self.0.send(delivery);
    }
}

#[test_macros::actix]
async fn subscription_forwards_messages_to_an_actix_actor_until_the_actor_stops() {
    let (test, topic) = (test_mesh().await, Topic::<u32>::new("news"));
    let (client, (sender, mut received)) = (test.client().await, mpsc::unbounded_channel());
    client.subscribe_to(&topic).await.unwrap().deliver_to(Socket(sender).start().recipient());
    client.publish(&Topic::new("news"), &"no number").await.unwrap();
    for number in 0..100 {
        client.publish(&topic, &number).await.unwrap();
    }
    for expected in [Snapshot(()), Missed(1), Snapshot(())].into_iter().chain((0..100).map(Event)) {
        assert_eq!(received.recv().await, Some(expected));
    }
    until_wanted(test.mesh(), "news", false).await;
}

#[test_macros::actix]
async fn exceeding_the_bounds_on_topics_and_subscriptions_returns_errors() {
    let test = test_mesh().await;
    let mesh = test.mesh();
    for name in [String::new(), "x".repeat(257), "a\0".to_owned()] {
        let (topic, error) = (Topic::<u8>::new(&name), LiveError::BadName(name.len()));
        assert_eq!(mesh.subscribe_to(&topic).await.unwrap_err(), error);
        assert_eq!(mesh.publish(&topic, &0).await, Err(error));
    }
    let large = mesh.try_publish(&Topic::new("news"), &"x".repeat(MESSAGE_BYTES_MAX));
    assert_eq!(large, Err(LiveError::TooLarge(MESSAGE_BYTES_MAX + 2)));
    let subscribe = |nth: usize| {
        mesh.live().subscribe(Subject::Topic(Tenant::default_tenant(), nth.to_string().into()))
    };
    let mut readers: Vec<_> = (0..SUBJECTS_MAX).map(|nth| subscribe(nth).unwrap()).collect();
    assert_eq!(subscribe(SUBJECTS_MAX).err(), Some(LiveError::TooManySubjects));
    readers.extend((1..SUBSCRIBERS_MAX).map(|_| subscribe(0).unwrap()));
    assert_eq!(subscribe(0).err(), Some(LiveError::TooManySubscribers));
    let foreign = Subject::Topic(Tenant::new("acme").unwrap(), "0".into());
    readers.push(mesh.live().subscribe(foreign).unwrap());
    assert_eq!(mesh.metrics().live_refusals, 2);
    drop(readers);
    eventually("there is room again", async || subscribe(SUBJECTS_MAX).is_ok()).await;
}

async fn next_state(states: &mut Subscription<Option<Lot>, Option<Lot>>) -> Option<Lot> {
    loop {
        if let Snapshot(state) | Event(state) = next(states).await {
            return state;
        }
    }
}

#[test_macros::actix]
async fn actor_watcher_sees_only_committed_states_of_its_own_tenant() {
    let (test, tenant) = (test_mesh().await, Tenant::default_tenant());
    let mesh = test.mesh();
    let mut states = mesh.watch_actor::<Lot>(&tenant, "vase").await.unwrap();
    assert_eq!(next(&mut states).await, Snapshot(None));
    for (bid, state) in [(2, Some(Lot(2))), (0, None), (4, Some(Lot(4)))] {
        mesh.enqueue(Lot::message("vase", &Bid(100)).tenant("acme")).await.unwrap();
        mesh.enqueue(Lot::message("vase", &Bid(7))).await.unwrap();
        mesh.enqueue(Lot::message("vase", &Bid(bid))).await.unwrap();
        test.drain().await;
        assert_eq!(next(&mut states).await, Event(state));
    }
    let mut late = mesh.watch_actor::<Lot>(&tenant, "vase").await.unwrap();
    assert_eq!(next(&mut late).await, Snapshot(Some(Lot(4))));
    let (_, version) = mesh.actor_state_versioned::<Lot>(&tenant, "vase").await.unwrap().unwrap();
    mesh.replace_actor(&tenant, "vase", version, &Lot(6)).await.unwrap();
    assert_eq!(next(&mut states).await, Missed(0));
    assert_eq!(next(&mut states).await, Snapshot(Some(Lot(6))));
}

#[test_macros::actix]
async fn watcher_follows_an_actor_to_another_node() {
    let store = shared_store();
    let a = start("a", &store, None).await;
    let b = start("b", &store, Some(&a)).await;
    let mut key = 0_u32;
    eventually("b runs an actor", async || {
        key += 1;
        a.call(Lot::message(key.to_string(), &Bid(2))).await.unwrap() == "b"
    })
    .await;
    let key = key.to_string();
    let mut states = a.watch_actor::<Lot>(&Tenant::default_tenant(), &key).await.unwrap();
    assert_eq!(next(&mut states).await, Snapshot(Some(Lot(2))));
    for bid in [4, 6, 8, 10] {
        if bid == 8 {
            stop(&[&b]).await;
        }
        a.call(Lot::message(&key, &Bid(bid))).await.unwrap();
        assert_eq!(next_state(&mut states).await, Some(Lot(bid)));
    }
    stop(&[&a]).await;
}
