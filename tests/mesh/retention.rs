//! Tests that a node deletes each finished job after the retention period of its handler or queue.

use std::time::Duration;

use meshwork::stores::Retention;
use meshwork::{Mesh, Store};
use meshwork_protocol::store::NewJob;
use meshwork_protocol::store::jobs::retention::SWEEP_MAX;
use meshwork_protocol::store::jobs::retention::policy::Policy;
use meshwork_protocol::store::jobs::serial_chunks::{CommitSerialChunk, ReadSerialChunk};
use meshwork_test_support::stores::*;
use meshwork_test_support::wait::eventually;

#[test_macros::actix]
async fn rules_can_shorten_or_extend_default_retention() {
    prune_under_rules(None, false).await;
}

#[test_macros::actix]
async fn node_without_its_own_retention_rules_follows_only_the_long_stored_rules() {
    tokio::join!(prune_under_rules(Some("b"), false), prune_under_rules(Some("c"), false));
}

#[test_macros::actix]
async fn node_rewrites_retention_rules_that_the_store_lost_before_it_prunes_jobs() {
    prune_under_rules(None, true).await;
}

/// Checks pruning on a node `b` that has retention rules. If `successor` is given, that node
/// replaces `b` before any job is old enough to delete, and has no rules of its own.
async fn prune_under_rules(successor: Option<&str>, loses_rules: bool) {
    let t = Subject::sqlite();
    let (store, clock) = (t.store.clone(), &t.clock);
    let [a] = register(&store, ["a"]).await;
    let kept = SWEEP_MAX as u64;
    for (numbers, of_handler, queue) in [
        (0..kept, "digest", "audit"),
        (kept..kept + 1, "ping", "audit"),
        (kept + 1..kept + 2, "digest", "mail"),
    ] {
        let job = |n| {
            let mut spec = spec(n);
            (spec.handler, spec.terms.queue) = (handler(of_handler), queue.parse().ok());
            NewJob { claim: true, start: true, ..unclaimed(spec, "a") }
        };
        insert(&store, &a, numbers.clone().map(job).collect()).await;
        finish(&store, numbers.map(|n| succeeded(n, 1)).collect()).await;
        clock.advance(Duration::from_secs(1));
    }
    let age_jobs = || clock.advance(Duration::from_secs(8 * 86_400));
    if successor.is_none() {
        age_jobs();
    }

    let node = Mesh::builder("b")
        .store(Store::shared(store.clone()))
        .queue_retention("audit", Retention::indefinite());
    let mut mesh =
        node.handler_retention("ping", Retention::new().until_delivered()).start().await.unwrap();
    if loses_rules {
        let old = store.call(ReadSerialChunk::state(Policy::key())).await.unwrap().0;
        let change = Some((Policy::key(), old.version, old.with(None, 1)));
        store.call(CommitSerialChunk { change, ..CommitSerialChunk::default() }).await.unwrap();
    }
    if let Some(name) = successor {
        mesh.shutdown(Duration::ZERO).await;
        age_jobs();
        mesh = Mesh::builder(name).store(Store::shared(store)).start().await.unwrap();
    }
    // The short rule of `ping` lapses with `b`, and the long rule of its queue stays.
    let first = kept + u64::from(successor.is_some());
    eventually("the last jobs are deleted", async || {
        mesh.lookup((first..kept + 2).map(id).collect::<Vec<_>>()).await.unwrap().is_empty()
    })
    .await;
    assert_eq!(mesh.counts().await.unwrap().of(meshwork::admin::JobState::Succeeded), first);
}

#[test_macros::actix]
async fn setting_one_retention_period_keeps_other_stored_periods() {
    let (t, week) = (Subject::sqlite(), Retention::new().succeeded);
    for (retention, kept_forever) in [
        (Retention::indefinite(), 9),
        (Retention::new(), 9),
        (Retention::new().succeeded(week), 6),
        (Retention::new().cancelled(week), 3),
        (Retention::new().dead(week), 0),
    ] {
        let node = Mesh::builder("a").store(Store::shared(t.store.clone())).retention(retention);
        let node = node.queue_retention("audit", retention).handler_retention("ping", retention);
        let mesh = node.start().await.unwrap();
        let rules = mesh.retention().await.unwrap();
        assert_eq!(
            rules.iter().filter(|it| it.age_ms.is_none()).count(),
            kept_forever,
            "{rules:?}"
        );
        mesh.shutdown(Duration::ZERO).await;
    }
}
