//! Topics and watched actors between processes that share only the database.

use std::time::Duration;

use meshwork::live::{LiveError, Subscription, Topic};
use meshwork::{
    Client, Delivery, DurableActor, DurableContext, Handles, Job, JobError, Mesh, Store, Tenant,
};
use meshwork_protocol::live::subject::Subject;
use meshwork_test_support::postgres::{PoolMode, Pooler};
use meshwork_test_support::stores::SERVER;
use meshwork_test_support::wait::{LIMIT, eventually};
use serde::{Deserialize, Serialize};

use super::fixtures::database;

/// Serves both as an actor and as the message that replaces its state.
#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
struct Price(u64);

impl DurableActor for Price {
    const NAME: &'static str = "price";
}

impl Job for Price {
    const NAME: &'static str = "set-price";
    type Output = ();
}

impl Handles<Price> for Price {
    async fn handle(&mut self, new: Price, _: &mut DurableContext<Self>) -> Result<(), JobError> {
        *self = new;
        Ok(())
    }
}

async fn start(store: Store) -> (Mesh, Client) {
    let node = Mesh::builder("a").store(store.clone()).status_socket(None).actor::<Price, Price>();
    (node.start().await.unwrap(), Client::connect(store).await.unwrap())
}

async fn next<E, S>(subscription: &mut Subscription<E, S>) -> Delivery<E, S> {
    tokio::time::timeout(LIMIT, subscription.recv()).await.unwrap().unwrap()
}

async fn next_event(subscription: &mut Subscription<u32>) -> u32 {
    loop {
        match next(subscription).await {
            Delivery::Event(event) => return event,
            Delivery::Missed(count) => panic!("a gap of {count} messages"),
            Delivery::Snapshot(()) => {}
        }
    }
}

#[test_macros::actix]
async fn client_publishes_and_subscribes_until_it_is_closed() {
    let url = format!("{}&schema=jobs", SERVER.url(&database(&SERVER)));
    let (node, client) = start(Store::postgres(&url).unwrap()).await;
    let topic = Topic::<u32>::new("news");
    let mut of_client = client.subscribe_to(&topic).await.unwrap();
    let subject = Subject::Topic(Tenant::default_tenant(), "news".into());
    eventually("the client is registered", async || node.live().is_wanted(&subject)).await;
    let mut of_node = node.subscribe_to(&topic).await.unwrap();
    for number in 0..6 {
        if number < 3 {
            client.publish(&topic, &number).await.unwrap();
        } else {
            node.publish(&topic, &number).await.unwrap();
        }
        assert_eq!(next_event(&mut of_client).await, number);
        assert_eq!(next_event(&mut of_node).await, number);
    }
    client.close().await;
    eventually("the stream ends", async || of_client.recv().await.is_none()).await;
    node.shutdown(Duration::from_secs(5)).await;
}

#[test_macros::actix]
async fn client_watches_an_actor_with_and_without_notifications() {
    let (pooler, folder) =
        (Pooler::start(&SERVER, PoolMode::Transaction), tempfile::tempdir().unwrap());
    let stores = [
        (Store::postgres(&SERVER.url(&database(&SERVER))).unwrap(), None),
        (Store::postgres(&pooler.url(&database(&SERVER))).unwrap(), Some(LiveError::NoRoute)),
        (Store::sqlite(folder.path().join("jobs.db")), Some(LiveError::NoRoute)),
    ];
    for (store, refusal) in stores {
        let (node, client) = start(store).await;
        assert_eq!(client.subscribe_to(&Topic::<u32>::new("news")).await.err(), refusal);
        let mut prices =
            client.watch_actor::<Price>(&Tenant::default_tenant(), "tea").await.unwrap();
        assert_eq!(next(&mut prices).await, Delivery::Snapshot(None));
        node.call(Price::message("tea", &Price(3))).await.unwrap();
        match next(&mut prices).await {
            Delivery::Missed(_) => {
                assert_eq!(next(&mut prices).await, Delivery::Snapshot(Some(Price(3))));
            }
            event => assert_eq!(event, Delivery::Event(Some(Price(3)))),
        }
        client.close().await;
        node.shutdown(Duration::from_secs(5)).await;
    }
}

/// Starts and stops two replicas in turn, while a node subscribes to a topic. If `of_client` is
/// set, a client subscribes too. Each replica publishes as soon as it has started. The first then
/// stops at once, and the second also receives a message.
async fn deploy(store: Store, of_client: Option<Store>, is_linked: bool) {
    let node = |name: &str| {
        Mesh::builder(name).bind("127.0.0.1:0").store(store.clone()).status_socket(None)
    };
    let (old, topic) = (node("old").start().await.unwrap(), Topic::<u32>::new("news"));
    let (mut subscriptions, mut client) = (vec![old.subscribe_to(&topic).await.unwrap()], None);
    if let Some(store) = of_client {
        let client = client.insert(Client::connect(store).await.unwrap());
        subscriptions.push(client.subscribe_to(&topic).await.unwrap());
    }
    for expected in [vec![0], vec![1, 2]] {
        let new = node("new")
            .seeds(is_linked.then(|| old.gossip_addr().to_string()))
            .start()
            .await
            .unwrap();
        new.publish(&topic, &expected[0]).await.unwrap();
        if let Some(number) = expected.get(1) {
            let mut of_new = new.subscribe_to(&topic).await.unwrap();
            match &client {
                Some(client) => client.publish(&topic, number).await.unwrap(),
                None => old.publish(&topic, number).await.unwrap(),
            }
            assert_eq!(next_event(&mut of_new).await, *number);
        }
        new.shutdown(LIMIT).await;
        for subscription in &mut subscriptions {
            let mut received = Vec::new();
            while received.len() < expected.len() {
                received.push(next_event(subscription).await);
            }
            received.sort_unstable();
            assert_eq!(received, expected);
        }
    }
    old.shutdown(LIMIT).await;
}

#[test_macros::actix]
async fn replicas_that_start_and_stop_lose_no_message_on_any_route() {
    let (pooler, folder) =
        (Pooler::start(&SERVER, PoolMode::Transaction), tempfile::tempdir().unwrap());
    let store = |url: String| Store::postgres(&url).unwrap();
    for is_linked in [false, true] {
        let (direct, pooled) = (store(SERVER.url(&database(&SERVER))), database(&SERVER));
        tokio::join!(
            deploy(direct.clone(), Some(direct), is_linked),
            deploy(store(pooler.url(&pooled)), Some(store(SERVER.url(&pooled))), is_linked),
            deploy(Store::sqlite(folder.path().join(format!("{is_linked}.db"))), None, is_linked),
        );
    }
}
