//! Tests how nodes that were given only a store start, find each other and exit.

use std::assert_matches;
use std::time::Duration;

use meshwork::membership::{Generation, NodeState};
use meshwork::prelude::*;
use meshwork::{MeshBuilder, StartError, StopReason};
use meshwork_protocol::id::Owner;
use meshwork_protocol::store::{Leases, Register, Renew};
use meshwork_test_support::ports;
use meshwork_test_support::specimens::key;
use meshwork_test_support::stores::Subject;
use meshwork_test_support::wait::eventually;
use serde::{Deserialize, Serialize};

use super::common::{shut_down, within};

fn replica(t: &Subject) -> MeshBuilder {
    Mesh::on(Store::shared(t.store.clone())).lease_term(Duration::from_secs(3))
}

/// Registers `id` as a process on another machine would.
async fn register(t: &Subject, id: &str, gossip: Option<std::net::SocketAddr>) -> Owner {
    let register = Register {
        node: id.parse().unwrap(),
        at_least: Generation(1),
        gossip,
        over: None,
        ended: false,
        process: Some("another-machine 1 1 1".into()),
        slots: 1,
        handlers: Default::default(),
        term: None,
    };
    let generation = t.store.call(register).await.unwrap().generation;
    Owner { node: id.parse().unwrap(), generation }
}

#[test_macros::actix]
async fn node_id_can_be_taken_over_only_if_its_lease_is_no_longer_renewed() {
    let t = Subject::sqlite();
    // Cover the case of equal addresses too, because identical replicas on different machines have
    // the same loopback address.
    for is_same_address in [true, false] {
        let own = ports::reserved();
        let other = if is_same_address { own } else { ports::reserved() };
        let owner = register(&t, "web", Some(other)).await;
        let renew = async {
            while t.store.call(Renew { owner: owner.clone() }).await.is_ok() {
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
        };
        let twin = tokio::select! {
            twin = within(replica(&t).id("web").bind(own.to_string()).start()) => twin,
            () = renew => panic!("the holder was evicted"),
        };
        assert_matches!(twin, Err(StartError::IdInUse { .. }));
    }
    let successor = within(replica(&t).id("web").start()).await.unwrap();
    assert!(successor.generation() >= Generation(3));
    shut_down(&successor).await;
}

#[test_macros::actix]
async fn overview_and_doctor_report_a_keyless_replica_as_unlinked() {
    let t = Subject::sqlite();
    let a = replica(&t).id("a").keys([key(1)]).start().await.unwrap();
    let b = replica(&t).id("b").keys([key(1)]).start().await.unwrap();
    let c = replica(&t).id("c").start().await.unwrap();
    for mesh in [&a, &c] {
        eventually("the overview shows the links", async || {
            let overview = mesh.overviews().get().await;
            let links = overview.nodes.iter().map(|it| (it.links, it.unlinked.len()));
            links.eq([(Some(1), 1), (Some(1), 1), (Some(0), 2)])
                && overview.nodes.iter().all(|it| it.state == NodeState::Alive)
                && overview.attention.is_empty()
                && overview.link_advice.is_some()
                && mesh.readiness().await.ok
        })
        .await;
    }
    eventually("the gauge is set", async || c.metrics().nodes_unlinked == 2).await;
    eventually("doctor names the links", async || {
        let found = replica(&t).diagnose().await;
        found.iter().any(|it| it.text == "`c` is linked to 0 of 2 other nodes; not to a, b")
    })
    .await;
    for mesh in [a, b, c] {
        shut_down(&mesh).await;
    }
}

#[test_macros::actix]
async fn replica_with_a_shorter_lease_term_does_not_reap_a_live_replica() {
    let t = Subject::sqlite();
    let long = replica(&t).lease_term(Duration::from_secs(3_600)).start().await.unwrap();
    let short = replica(&t).start().await.unwrap();
    let silent = register(&t, "silent", None).await.node;
    let holders = async || {
        let leases = t.store.call(Leases).await.unwrap();
        leases.into_iter().map(|row| row.owner.node).collect::<Vec<_>>()
    };
    eventually("the short term has passed", async || !holders().await.contains(&silent)).await;
    shut_down(&short).await;
    assert!(holders().await.contains(long.id()));
    assert_eq!(long.generation(), Generation(1));
    shut_down(&long).await;
}

#[test_macros::actix]
async fn serve_returns_an_error_if_its_node_is_replaced() {
    let t = Subject::sqlite();
    let mesh = replica(&t).start().await.unwrap();
    let by = register(&t, mesh.id().as_str(), None).await.generation;
    let (stop, server) = tokio::sync::oneshot::channel::<()>();
    let served =
        mesh.serve(server, move || std::future::ready(stop.send(())), Duration::from_secs(9));
    let error = within(served).await.unwrap_err().to_string();
    assert!(error.contains("has replaced this one"), "{error}");
    assert_eq!(mesh.shutdown(Duration::ZERO).await.fault, Some(StopReason::Fenced { by }));
}

/// Enqueues this many successors, one after the other.
#[derive(Serialize, Deserialize)]
struct Chain(u32);

impl Job for Chain {
    const NAME: &'static str = "chain";
    type Output = ();
}

async fn chain(Chain(left): Chain, cx: JobContext) -> Result<(), JobError> {
    if left > 0 {
        cx.enqueue(Enqueue::new(&Chain(left - 1))).await?;
    }
    Ok(())
}

#[test_macros::actix]
async fn node_is_idle_when_only_scheduled_and_paused_jobs_remain() {
    let mesh = Mesh::on(Store::memory()).job(chain).start().await.unwrap();
    let one = || Enqueue::new(&Chain(0));
    mesh.pause_queue("paused").await.unwrap();
    let later = one().run_after(Duration::from_secs(3_600));
    mesh.enqueue_all([Enqueue::new(&Chain(99)), later, one().queue("paused")]).await.unwrap();
    within(mesh.idle()).await;
    assert_eq!(mesh.metrics().jobs_started, 100);

    mesh.enqueue(one().run_after(Duration::from_secs(1))).await.unwrap();
    let worker = mesh.clone();
    let idle = tokio::spawn(async move { worker.idle_for(Duration::from_secs(60)).await });
    within(idle).await.unwrap();
    assert_eq!(mesh.metrics().jobs_started, 101);
    shut_down(&mesh).await;
    within(mesh.idle_for(Duration::MAX)).await;
}
