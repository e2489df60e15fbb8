//! Node reports, and requests to drain a node.

use std::time::Duration;

use meshwork_protocol::id::Owner;
use meshwork_protocol::job::obstacle::{ExcludedJobs, Obstacle};
use meshwork_protocol::report::{AttemptCounts, LastError, NodeReport};
use meshwork_protocol::store::nodes::recovery::LeaseEnd;
use meshwork_protocol::store::*;
use meshwork_protocol::wire::survey::JobScope;
use serde_json::json;

use crate::stores::*;

fn report() -> NodeReport {
    let counts = |succeeded, failed| AttemptCounts { succeeded, failed };
    NodeReport {
        version: "1.2.3".into(),
        lease_term_ms: 30_000,
        drain_limit_ms: Some(30_000),
        running: 2,
        window_ms: 2_000,
        total: counts(40, 8),
        queues: vec![("o'hara".parse().unwrap(), counts(20, 4))],
        quarantined: vec![
            JobScope::new(handler("mail"), None),
            JobScope::new(handler("digest"), "acme".parse().ok()),
        ],
        exclusions: vec![(ExcludedJobs::Queue(None), Obstacle::QueueCap)],
        moving: None,
        links: Some(1),
        unlinked: vec!["b".parse().unwrap()],
        last_error: Some(LastError {
            at_ms: 7,
            text: "mail: meshwork.jobs \0 é'".into(),
            tenant: None,
        }),
    }
}

async fn write(t: &Subject, owner: &Owner, report: String) {
    ask(&t.store, WriteReport { owner: owner.clone(), report }).await.unwrap();
}

async fn list<T>(t: &Subject, read: impl Fn(NodeStatus) -> T) -> Vec<T> {
    ask(&t.store, ListNodes).await.unwrap().into_iter().map(read).collect()
}

pub(super) async fn a_node_is_listed_with_its_latest_report(t: Subject) {
    let [b, a] = register(&t.store, ["b", "a"]).await;
    write(&t, &a, NodeReport::default().to_json()).await;
    t.clock.advance(Duration::from_secs(5));
    write(&t, &a, report().to_json()).await;
    let reported = json!({
        "node": "a", "generation": 1, "state": "alive", "version": "1.2.3", "slots": 2, "running": 2,
        "succeeded_per_s": 20.0, "failed_per_s": 4.0, "quarantined": ["mail", "digest (tenant acme)"],
        "last_error": "mail: meshwork.jobs \0 é'", "last_error_ms": 7, "reported_ms": START_MS + 5_000,
        "queues": [{ "queue": "o'hara", "succeeded_per_s": 10.0, "failed_per_s": 2.0 }],
        "links": 1, "unlinked": ["b"],
    });
    let silent = json!({
        "node": "b", "generation": 1, "state": "alive", "version": null, "slots": 2, "running": 0,
        "succeeded_per_s": 0.0, "failed_per_s": 0.0, "quarantined": [], "last_error": null,
        "last_error_ms": null, "reported_ms": null, "queues": [], "links": null, "unlinked": [],
    });
    let expected = [reported, silent];
    assert_eq!(list(&t, |node| json!(node)).await, expected);
    write(&t, &b, "not JSON".into()).await;
    assert_eq!(list(&t, |node| json!(node)).await, expected);
    write(&t, &b, r#"{"version": "9.0.0", "newer": [1]}"#.into()).await;
    assert_eq!(list(&t, |node| node.version.unwrap()).await, ["1.2.3", "9.0.0"]);
}

pub(super) async fn node_report_is_no_longer_listed_once_the_lease_of_its_node_ends(t: Subject) {
    let [a, b, c] = register(&t.store, ["a", "b", "c"]).await;
    for owner in [&a, &b, &c] {
        write(&t, owner, report().to_json()).await;
    }
    ask(&t.store, Retire { owner: b.clone() }).await.unwrap();
    ask(&t.store, Reap { owner: c, renewals: 0, ended: true }).await.unwrap().unwrap();
    write(&t, &b, report().to_json()).await;
    assert_eq!(list(&t, |it| it.node).await, [node("a")]);
    let [newer, ..] = register(&t.store, ["a", "b", "c"]).await;
    assert_eq!(list(&t, |node| node.reported_ms).await, [None; 3]);
    write(&t, &newer, NodeReport { running: 1, ..report() }.to_json()).await;
    write(&t, &a, report().to_json()).await;
    assert_eq!(list(&t, |node| node.running).await, [1, 0, 0]);
}

pub(super) async fn a_silent_node_becomes_unreachable_and_its_rates_decay(t: Subject) {
    use NodeState::{Alive, Unreachable};
    let [a] = register(&t.store, ["a"]).await;
    write(&t, &a, report().to_json()).await;
    for (seconds, renews, expected) in [
        (10, true, (Alive, 2, 20.0, 1)),
        (25, false, (Alive, 2, 10.0, 1)),
        (25, false, (Unreachable, 0, 0.0, 0)),
        (0, true, (Alive, 2, 0.0, 0)),
    ] {
        t.clock.advance(Duration::from_secs(seconds));
        if renews {
            renew(&t.store, &a).await.unwrap();
        }
        let brief = |it: NodeStatus| (it.state, it.running, it.succeeded_per_s, it.queues.len());
        assert_eq!(list(&t, brief).await, [expected]);
    }
}

pub(super) async fn drain_request_applies_only_to_the_current_generation_of_a_node(t: Subject) {
    use NodeState::{Alive, Draining};
    let drain = async |name| ask(&t.store, RequestDrain { node: node(name) }).await.unwrap();
    let is_asked = async |owner: &Owner| {
        ask(&t.store, Renew { owner: owner.clone() }).await.unwrap().is_drain_requested
    };
    let [a, b] = register(&t.store, ["a", "b"]).await;
    insert(&t.store, &a, vec![unclaimed(spec(1), "only-named")]).await;
    assert_eq!([drain("unknown").await, drain("only-named").await], [false; 2]);
    assert_eq!([drain("a").await, drain("a").await], [true; 2]);
    assert_eq!([is_asked(&a).await, is_asked(&a).await, is_asked(&b).await], [true, true, false]);
    assert_eq!(list(&t, |node| node.state).await, [Draining, Alive]);

    let [a] = register(&t.store, ["a"]).await;
    assert!(!is_asked(&a).await);
    ask(&t.store, DeclareLeaseEnd { owner: b.clone(), end: LeaseEnd::Stop }).await.unwrap();
    assert_eq!(list(&t, |node| node.state).await, [Alive, Draining]);
    ask(&t.store, Retire { owner: b }).await.unwrap();
    assert!(!drain("b").await);
}

pub(super) async fn node_whose_lease_ends_without_a_shutdown_is_listed_as_crashed(t: Subject) {
    let crashed = async || ask(&t.store, ListCrashed).await.unwrap();
    let names = ["alive", "killed", "lapsed", "panicked", "stopped", "stopping"];
    let [alive, killed, lapsed, panicked, stopped, stopping] = register(&t.store, names).await;
    insert(&t.store, &alive, vec![unclaimed(spec(1), "only-named")]).await;
    for (owner, end) in [(panicked.clone(), LeaseEnd::Crash), (stopping.clone(), LeaseEnd::Stop)] {
        ask(&t.store, DeclareLeaseEnd { owner, end }).await.unwrap();
    }
    for owner in [panicked, stopped] {
        ask(&t.store, Retire { owner }).await.unwrap();
    }
    for (owner, ended) in [(killed, true), (lapsed, false), (stopping, true)] {
        ask(&t.store, Reap { owner, renewals: 0, ended }).await.unwrap().unwrap();
    }
    assert_eq!(crashed().await, ["killed", "lapsed", "panicked"].map(node));
    register(&t.store, ["lapsed"]).await;
    t.clock.advance(Duration::from_secs(599));
    assert_eq!(crashed().await, ["killed", "panicked"].map(node));
    t.clock.advance(Duration::from_secs(1));
    assert_eq!(crashed().await, []);
    t.clock.shift_wall_clock(-3_600_000);
    assert_eq!(crashed().await, []);
}
