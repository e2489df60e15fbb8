//! Tests that claims leave a job with a routing key to the node that owns the key, and that routing
//! changes the affinities of jobs.

use std::sync::Arc;
use std::time::Duration;

use meshwork_protocol::fair::ClaimFilter;
use meshwork_protocol::id::{JobId, Owner, Tenant};
use meshwork_protocol::job::JobSpec;
use meshwork_protocol::membership::hash_ring::HashRing;
use meshwork_protocol::routing::peers::Peers;
use meshwork_protocol::routing::router::Router;
use meshwork_protocol::store::jobs::affinity::{Reserve, ReservedRange};
use meshwork_protocol::store::*;

use super::fixtures::{in_queue, serial, set_paused};
use crate::stores::*;

const WAIT: Duration = Duration::from_millis(50);

fn keyed(n: u64, key: &str, affinity: &str) -> NewJob {
    unclaimed(JobSpec { key: Some(key.into()), ..spec(n) }, affinity)
}

fn left(affinity: &str, due_for: Duration) -> ReservedRange {
    ReservedRange { node: node(affinity), priority: 0, tenant: Tenant::default_tenant(), due_for }
}

async fn claim_needing(
    t: &Subject,
    owner: &Owner,
    need: usize,
) -> (Vec<JobId>, Vec<ReservedRange>) {
    let except =
        ClaimFilter { reserve: Some(Reserve { age: WAIT, need }), ..ClaimFilter::default() };
    let claim = ClaimDue { owner: owner.clone(), max: 20, start: 0, except: except.into() };
    let mut claimed = ask(&t.store, ClaimAndReport(claim)).await.unwrap();
    claimed.left.sort();
    (claimed.jobs.iter().map(|job| job.spec.id).collect(), claimed.left)
}

pub(super) async fn idle_node_can_claim_a_reserved_job_only_after_the_reservation_expires(
    t: Subject,
) {
    let [a, _] = register(&t.store, ["a", "b"]).await;
    let mut jobs: Vec<_> = (1..=4).map(|n| keyed(n, "k", "b")).collect();
    jobs.extend([unclaimed(spec(5), "b"), keyed(6, "l", "a")]);
    insert(&t.store, &a, jobs).await;
    let young = vec![left("b", Duration::ZERO)];
    assert_eq!(claim_needing(&t, &a, 20).await, (vec![id(6), id(5)], young));

    t.clock.advance(WAIT);
    assert_eq!(claim_needing(&t, &a, 0).await, (vec![], vec![left("b", WAIT)]));
    insert(&t.store, &a, vec![keyed(7, "l", "a")]).await;
    assert_eq!(claim_needing(&t, &a, 3).await.0, [7, 1, 2].map(id));
    assert_eq!(brief(&claim_due(&t.store, &a, 9).await), [3, 4].map(|n| (id(n), 1, 1)));
}

pub(super) async fn affinity_reorders_only_jobs_with_a_key_and_only_within_a_window(t: Subject) {
    let [a, _] = register(&t.store, ["a", "b"]).await;
    let window = ClaimFilter::default().affinity_window().unwrap();
    insert(&t.store, &a, vec![unclaimed(spec(1), "gone"), unclaimed(spec(2), "a")]).await;
    t.clock.advance(window);
    insert(&t.store, &a, vec![keyed(3, "k", "b"), keyed(4, "l", "a")]).await;
    t.clock.advance(WAIT);
    insert(&t.store, &a, vec![keyed(5, "l", "a")]).await;
    let claimed = claim_due(&t.store, &a, 3).await;
    assert_eq!(brief(&claimed), [4, 1, 2].map(|n| (id(n), 1, 1)));
    assert_eq!(brief(&claim_due(&t.store, &a, 3).await), [5, 3].map(|n| (id(n), 1, 1)));
}

pub(super) async fn jobs_whose_reservation_has_expired_take_turns_with_the_jobs_of_other_tenants(
    t: Subject,
) {
    let [a, _] = register(&t.store, ["a", "b"]).await;
    let tenant = Tenant::new("other").unwrap();
    let other = |n| unclaimed(JobSpec { tenant: tenant.clone(), ..spec(n) }, "a");
    insert(&t.store, &a, vec![keyed(1, "k", "b"), keyed(2, "k", "b"), other(3), other(4)]).await;
    t.clock.advance(WAIT);
    assert_eq!(claim_needing(&t, &a, 0).await.0, [1, 3, 2, 4].map(id));
}

pub(super) async fn tenant_without_a_claimable_job_does_not_make_a_node_take_reserved_jobs(
    t: Subject,
) {
    let [a, _] = register(&t.store, ["a", "b"]).await;
    let of = |tenant, n, affinity| {
        let tenant = Tenant::new(tenant).unwrap();
        unclaimed(JobSpec { tenant, key: Some("k".into()), ..spec(n) }, affinity)
    };
    insert(&t.store, &a, (1..=4).map(|n| of("y", n, "b")).collect()).await;
    t.clock.advance(WAIT);
    // The only job of `x` is still reserved, so `y` counts as the only waiting tenant.
    insert(&t.store, &a, vec![of("x", 5, "b")]).await;
    assert_eq!(claim_needing(&t, &a, 1).await.0, [id(1)]);

    // A small claim looks at few tenants, and must still find `z` behind `x`.
    insert(&t.store, &a, vec![of("z", 6, "a")]).await;
    let reserve = Some(Reserve { age: WAIT, need: 0 });
    let except = ClaimFilter { reserve, ..ClaimFilter::default() }.into();
    let claimed = ask(&t.store, ClaimDue { owner: a, max: 2, start: 0, except }).await.unwrap();
    assert_eq!(claimed.iter().map(|job| job.spec.id).collect::<Vec<_>>(), [2, 6].map(id));
}

pub(super) async fn routing_assigns_jobs_to_key_owners_and_gives_overflow_to_the_caller(
    t: Subject,
) {
    let [a, b] = register(&t.store, ["a", "b"]).await;
    let ring = Arc::new(HashRing::from_members([node("a"), node("b")], 150));
    let key_of = |owner: &Owner| {
        let mut keys = (0..).map(|n| format!("it's key {n}"));
        keys.find(|key| ring.owner_of(key) == Some(&owner.node)).unwrap()
    };
    let (of_a, of_b) = (key_of(&a), key_of(&b));
    let mut jobs = vec![keyed(1, &of_a, "gone")];
    jobs.extend((2..=4).map(|n| keyed(n, &of_b, "gone")));
    insert(&t.store, &a, jobs).await;
    let peers = Peers::new(node("a"), handlers(), [(node("b"), handlers())]);
    let router = Arc::new(Router::new(ring.clone(), peers.into()));
    let route = async |ranges, overflow| {
        let route = Route { router: router.clone(), ranges, overflow };
        ask(&t.store, route).await.unwrap().into_keys().collect::<Vec<_>>()
    };

    let (claimed, ranges) = claim_needing(&t, &a, 9).await;
    assert_eq!((claimed, &ranges), (vec![], &vec![left("gone", Duration::ZERO)]));
    assert_eq!(route(ranges.clone(), 0).await, [node("a"), node("b")]);
    assert_eq!(route(ranges, 0).await, [], "a repeat finds nothing");

    let (claimed, ranges) = claim_needing(&t, &a, 9).await;
    assert_eq!(claimed, [id(1)]);
    assert_eq!(route(ranges, 1).await, [node("a")]);
    assert_eq!(claim_needing(&t, &b, 9).await.0, [3, 4].map(id));
    assert_eq!(claim_needing(&t, &a, 9).await, (vec![id(2)], vec![]));
}

pub(super) async fn routing_skips_queues_that_are_paused_or_that_the_sender_does_not_serve(
    t: Subject,
) {
    // On PostgreSQL, the queues after a handler's eighth share a lane.
    let names: Vec<_> = (0..12).map(|n| format!("q{n}")).collect();
    let (paused, unserved) = ([0, 9], [1, 10]);
    let served = (0..12).filter(|n| !unserved.contains(n)).map(|n| names[n].parse().ok());
    let accepted = handlers().in_queues(served.collect());
    let a = register_for(&t.store, "a", accepted.clone()).await;
    register(&t.store, ["b"]).await;
    for (n, name) in (0..).zip(&names) {
        let job = JobSpec { key: Some("k".into()), ..in_queue(n, name) };
        insert(&t.store, &a, vec![unclaimed(job, &format!("gone-{n}"))]).await;
    }
    for n in paused {
        set_paused(&t, &names[n], true).await;
    }

    let ring = HashRing::from_members([node("a"), node("b")], 150);
    let peers = Peers::new(node("a"), accepted, [(node("b"), handlers())]);
    let router = Arc::new(Router::new(ring.into(), peers.into()));
    for (n, name) in names.iter().enumerate() {
        let ranges = vec![left(&format!("gone-{n}"), Duration::ZERO)];
        let routed = ask(&t.store, Route { router: router.clone(), ranges, overflow: 0 }).await;
        let is_skipped = paused.contains(&n) || unserved.contains(&n);
        assert_eq!(routed.unwrap().is_empty(), is_skipped, "{name}");
    }
}

pub(super) async fn actor_messages_are_reserved_for_the_same_time_as_other_jobs_with_a_routing_key(
    t: Subject,
) {
    let [a, _] = register(&t.store, ["a", "b"]).await;
    let jobs = [(1, "k", "k", true), (2, "l", "l", false), (3, "m", "other", true)];
    let jobs = jobs.map(|(n, key, of, pinned)| {
        unclaimed(JobSpec { key: Some(key.into()), pinned, ..serial(n, of) }, "b")
    });
    insert(&t.store, &a, jobs.into()).await;
    t.clock.advance(WAIT / 2);
    assert_eq!(claim_needing(&t, &a, 9).await, (vec![], vec![left("b", WAIT / 2)]));
    t.clock.advance(WAIT / 2);
    assert_eq!(claim_needing(&t, &a, 9).await.0, [1, 2, 3].map(id));
}
