//! Tests that a call fails if, and only if, no live node can advance its actor.

use std::time::Duration;

use futures_util::future::join_all;
use meshwork::actors::ActorStall;
use meshwork::prelude::*;
use meshwork::{CallError, Client, JobId, MeshBuilder};
use serde::{Deserialize, Serialize};
use tokio::time::{sleep, timeout};

use crate::fixtures::{HOUR, shared_store};

#[derive(Default, Serialize, Deserialize)]
struct Cart<const FORMAT: u32>(u32);

impl<const FORMAT: u32> DurableActor for Cart<FORMAT> {
    const NAME: &'static str = "cart";
    const FORMAT: u32 = FORMAT;
}

#[derive(Serialize, Deserialize)]
struct Add;

impl Job for Add {
    const NAME: &'static str = "add";
    type Output = u32;
}

#[derive(Serialize, Deserialize)]
struct Remind;

impl Job for Remind {
    const NAME: &'static str = "remind";
    type Output = u32;
}

impl<const FORMAT: u32, M: Job<Output = u32>> Handles<M> for Cart<FORMAT> {
    async fn handle(&mut self, _: M, _: &mut DurableContext<Self>) -> Result<u32, JobError> {
        self.0 += 1;
        Ok(self.0)
    }
}

fn add() -> Enqueue<Add> {
    Cart::<0>::message("k", &Add)
}

fn node<const FORMAT: u32>(store: &Store) -> MeshBuilder {
    Mesh::builder("a").bind("127.0.0.1:0").store(store.clone()).actor::<Cart<FORMAT>, Add>()
}

async fn on_each_store(test: impl AsyncFn(Store)) {
    #[cfg(feature = "sqlite")]
    let folder = tempfile::tempdir().unwrap();
    let stores = [
        shared_store(),
        #[cfg(feature = "sqlite")]
        Store::sqlite(folder.path().join("jobs.db")),
    ];
    timeout(HOUR / 30, join_all(stores.map(|store| test(store)))).await.unwrap();
}

/// Makes three calls that must stall, and stops the node. Only the call with an id stays queued.
async fn stall_of(mesh: Mesh, store: &Store) -> ActorStall {
    let client = Client::connect(store.clone()).await.unwrap();
    let (plain, of_client, with_id) =
        tokio::join!(mesh.call(add()), client.call(add()), mesh.call(add().id(JobId::new())));
    assert_eq!([&of_client, &with_id], [&plain; 2]);
    mesh.shutdown(HOUR).await;
    let Err(CallError::Stalled(stall)) = plain else { panic!("{plain:?}") };
    stall
}

#[test_macros::actix]
async fn call_fails_while_no_node_can_read_the_state() {
    on_each_store(async |store| {
        let new = node::<1>(&store).start().await.unwrap();
        assert_eq!(new.call(add()).await, Ok(1));
        new.shutdown(HOUR).await;
        let stall = stall_of(node::<0>(&store).start().await.unwrap(), &store).await.to_string();
        assert!(stall.contains("`cart/k`") && stall.contains("format 1 is newer"), "{stall}");
        assert_eq!(node::<1>(&store).start().await.unwrap().call(add()).await, Ok(3));
    })
    .await;
}

#[test_macros::actix]
async fn call_fails_while_no_node_can_handle_the_message_ahead() {
    let test = async |store: Store, has_handler: bool| {
        let whole = || node::<0>(&store).actor::<Cart<0>, Remind>();
        let partial = if has_handler { whole().queues(["default"]) } else { node::<0>(&store) };
        let mesh = partial.start().await.unwrap();
        let client = Client::connect(store.clone()).await.unwrap();
        let ahead = Cart::<0>::message("k", &Remind).queue("mail");
        let message = client.enqueue(ahead).await.unwrap().id();
        let expected = match has_handler {
            true => ActorStall::UnservedQueue { message, queue: "mail".parse().unwrap() },
            false => ActorStall::UnservedHandler { message, handler: "remind".parse().unwrap() },
        };
        assert_eq!(stall_of(mesh, &store).await, expected);
        assert_eq!(whole().start().await.unwrap().call(add()).await, Ok(3));
    };
    tokio::join!(
        on_each_store(async |store| test(store, true).await),
        on_each_store(async |store| test(store, false).await),
    );
}

#[test_macros::actix]
async fn calls_keep_waiting_while_all_nodes_are_down() {
    on_each_store(async |store| {
        node::<0>(&store).start().await.unwrap().shutdown(HOUR).await;
        let client = Client::connect(store.clone()).await.unwrap();
        client.enqueue(add()).await.unwrap();
        let (reply, _node) = tokio::join!(client.call(add()), async {
            sleep(Duration::from_secs(4)).await;
            node::<0>(&store).start().await.unwrap()
        });
        assert_eq!(reply, Ok(2));
    })
    .await;
}
