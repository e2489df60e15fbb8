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
        if let Some(event) = next(subscription).await.event() {
            return event;
        }
    }
}

#[actix::test]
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

#[actix::test]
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
