//! The stored retention rules, and pruning by an operator.

use std::future::pending;
use std::time::Duration;

use futures_util::future::try_join_all;
use meshwork_actors::admin::{PruneOptions, Pruned};
use meshwork_protocol::job::{Disposition, JobState};
use meshwork_protocol::store::bounds::PRUNE_MAX;
use meshwork_protocol::store::jobs::retention::policy::DECLARATION_KEPT;
use meshwork_protocol::store::nodes::reports::DEPARTED_KEPT;
use meshwork_protocol::store::*;

use super::fixtures::*;
use crate::stores::*;

const HOUR: Duration = Duration::from_secs(3_600);

pub(super) async fn retention_settings_of_a_departed_node_expire_after_a_grace_period(t: Subject) {
    let [_, b, _] = register(&t.store, ["a", "b", "c"]).await;
    let declare = async |(name, age): (&str, Option<Duration>)| {
        let settings = [("dead".into(), age)].into();
        t.admin().declare_retention(&node(name), &settings).await
    };
    try_join_all([("a", Some(HOUR)), ("b", None), ("c", Some(2 * HOUR))].map(&declare))
        .await
        .unwrap();
    ask(&t.store, Retire { owner: b }).await.unwrap();
    for expected in [(None, 3), (Some(7_200_000), 2)] {
        declare(("a", Some(HOUR))).await.unwrap();
        let dead = t.admin().retention().await.unwrap().remove(1);
        assert_eq!((dead.age_ms, dead.disagreement.len()), expected);
        t.clock.advance(DECLARATION_KEPT);
    }
}

pub(super) async fn manual_pruning_skips_jobs_that_a_retention_rule_keeps_forever(t: Subject) {
    let [a] = register(&t.store, ["a"]).await;
    // Create a full page of jobs to keep, and then a full page of jobs that finish at the current
    // time.
    let (page, max) = (PRUNE_MAX as u64, PRUNE_MAX);
    for (jobs, queue) in [(0..page, "audit"), (page..2 * page, "mail")] {
        t.clock.advance(HOUR);
        let job = |n| NewJob { claim: true, start: true, ..unclaimed(in_queue(n, queue), "a") };
        insert(&t.store, &a, jobs.clone().map(job).collect()).await;
        finish(&t.store, jobs.map(|n| succeeded(n, 1)).collect()).await;
    }
    let year = Some(8_760 * HOUR);
    for (selector, age, is_dry_run, includes_kept, removed, kept) in [
        ("dead", None, true, false, 2 * max, 0),
        ("succeeded", None, false, false, 0, 2 * max),
        ("succeeded:queue:mail", year, true, false, max, max),
        ("succeeded:queue:audit", None, true, true, 2 * max, 0),
        ("succeeded", year, false, false, max, max),
        ("succeeded:handler:digest", year, true, false, max, 0),
        ("succeeded:handler:digest", None, false, true, max, 0),
    ] {
        t.admin().set_retention(selector, age).await.unwrap();
        let pruning = PruneOptions {
            states: &[JobState::Succeeded],
            age: Duration::ZERO,
            includes_kept,
            is_dry_run,
        };
        let mut counts = Pruned::default();
        t.admin().prune(pruning, &mut counts, pending::<()>()).await.unwrap();
        assert_eq!(counts, Pruned { removed, kept }, "{selector} {age:?}");
    }
}

pub(super) async fn record_of_a_departed_node_is_deleted_once_no_job_refers_to_it(t: Subject) {
    let gone = register(&t.store, ["affinity", "owner", "error", "unused"]).await;
    let [_, ran, failed, _] = &gone;
    let running = |n| vec![NewJob { claim: true, start: true, ..unclaimed(spec(n), "affinity") }];
    insert(&t.store, ran, running(1)).await;
    insert(&t.store, failed, running(2)).await;
    finish(&t.store, vec![succeeded(1, 1), ended(2, Disposition::Dead("no".into()))]).await;
    ask(&t.store, RetryJobs { jobs: vec![id(2)] }).await.unwrap();
    ask(&t.store, Cancel { jobs: vec![id(2)] }).await.unwrap();
    let defaults = register_for(&t.store, "defaults", set(&["rare"])).await;
    for owner in gone.into_iter().chain([defaults]) {
        ask(&t.store, Retire { owner }).await.unwrap();
    }
    let [live] = register(&t.store, ["live"]).await;
    for (wait, forgotten) in [(DEPARTED_KEPT - HOUR, 0), (HOUR, 1), (HOUR, 0)] {
        t.clock.advance(wait);
        assert_eq!(ask(&t.store, ForgetNodes).await, Ok(forgotten));
    }
    assert_eq!(ask(&t.store, LeaseOf { node: node("unused") }).await, Ok(None));
    ask(&t.store, Delete { jobs: vec![id(1), id(2)] }).await.unwrap();
    assert_eq!(ask(&t.store, ForgetNodes).await, Ok(3));
    for owner in [live, register_for(&t.store, "owner", handlers()).await] {
        renew(&t.store, &owner).await.unwrap();
    }
}
