//! Tests a store that runs on two arbiters, as that of a node does.

use std::sync::mpsc;
use std::time::Duration;

use actix_rt::Arbiter;
use actix_rt::time::timeout;
use meshwork_actors::runtime::start::{ActorDeath, DeathReporter, RunningActor};
use meshwork_actors::store::messages::StoreHandle;
use meshwork_actors::store::postgres::{PostgresOptions, PostgresStore};
use meshwork_protocol::store::{Inserted, Leases, Reap, StoreError};
use meshwork_test_support::stores::{
    SERVER, claim_due, id, insert, node, owner, register, renew, spec, unclaimed,
};
use tokio::sync::mpsc::UnboundedReceiver;

use super::fixtures::database;

/// Only ends a test that would otherwise hang.
const PATIENCE: Duration = Duration::from_secs(60);

struct SplitStore {
    store: StoreHandle,
    running: RunningActor,
    deaths: UnboundedReceiver<ActorDeath>,
    for_jobs: Arbiter,
    for_leases: Arbiter,
}

async fn start() -> SplitStore {
    let options = PostgresOptions::new(&SERVER.url(&database(&SERVER))).unwrap();
    let postgres = PostgresStore::open(options).await.unwrap();
    let _notices = postgres.notices(&node("a"));
    let connected = postgres.connected_within(PATIENCE);
    let (for_jobs, for_leases) = (Arbiter::new(), Arbiter::new());
    let (reporter, deaths) = DeathReporter::new();
    let (store, running) =
        postgres.start_split(&for_jobs.handle(), &for_leases.handle(), &reporter);
    connected.await.unwrap();
    SplitStore { store, running, deaths, for_jobs, for_leases }
}

/// Blocks the arbiter's thread until the returned value is dropped.
async fn block(arbiter: &Arbiter) -> mpsc::Sender<()> {
    let ((unblock, unblocked), (began, has_begun)) =
        (mpsc::channel(), tokio::sync::oneshot::channel());
    arbiter.spawn_fn(move || {
        began.send(()).unwrap();
        unblocked.recv().unwrap_err();
    });
    has_begun.await.unwrap();
    unblock
}

#[test_macros::actix]
async fn leases_are_kept_and_reaped_while_the_arbiter_for_jobs_is_blocked() {
    let SplitStore { store, for_jobs, running: _running, .. } = start().await;
    let _blocked = block(&for_jobs).await;
    let requests = async {
        let [a, b] = register(&store, ["a", "b"]).await;
        assert_eq!(renew(&store, &a).await, Ok(Vec::new()));
        let leases = store.call(Leases).await.unwrap();
        assert_eq!(leases.len(), 2);
        let reap = Reap { owner: b.clone(), renewals: 0, ended: true };
        assert!(store.call(reap).await.unwrap().is_some());
        assert_eq!(renew(&store, &b).await, Err(StoreError::LeaseLost(b)));
    };
    timeout(PATIENCE, requests).await.expect("no request needs the blocked arbiter");
}

#[test_macros::actix]
async fn jobs_are_inserted_and_claimed_while_the_arbiter_for_leases_is_blocked() {
    let SplitStore { store, for_leases, running: _running, .. } = start().await;
    let [a] = register(&store, ["a"]).await;
    let _blocked = block(&for_leases).await;
    let requests = async {
        assert_eq!(insert(&store, &a, vec![unclaimed(spec(1), "a")]).await, [Inserted::Unclaimed]);
        assert_eq!(claim_due(&store, &a, 1).await[0].spec.id, id(1));
    };
    timeout(PATIENCE, requests).await.expect("no request needs the blocked arbiter");
}

#[test_macros::actix]
async fn closing_the_store_also_ends_requests_about_leases() {
    let SplitStore { store, running, .. } = start().await;
    store.close().await;
    running.stop().await;
    assert_eq!(renew(&store, &owner("a", 1)).await, Err(StoreError::Stopped));
}

#[test_macros::actix]
async fn loss_of_either_arbiter_is_reported() {
    for is_for_jobs in [true, false] {
        let SplitStore { mut deaths, for_jobs, for_leases, running: _running, .. } = start().await;
        assert!(if is_for_jobs { for_jobs.stop() } else { for_leases.stop() });
        let death = timeout(PATIENCE, deaths.recv()).await.unwrap().unwrap();
        assert_eq!((death.actor, &*death.reason), ("PostgresStore", "its arbiter was stopped"));
    }
}
