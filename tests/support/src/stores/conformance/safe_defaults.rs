//! The rules that keep a retry or a restore from repeating or losing work.

use std::time::Duration;

use meshwork_protocol::job::{Disposition, JobSpec, JobState};
use meshwork_protocol::store::flows::compensation::IsKeyUnwinding;
use meshwork_protocol::store::flows::mailbox::ChildKind;
use meshwork_protocol::store::jobs::retention::requests::PruneListed;
use meshwork_protocol::store::jobs::retry::RetryRefusal;
use meshwork_protocol::store::*;

use super::fixtures::*;
use super::flow_fixtures::*;
use crate::stores::*;

const HOUR: Duration = Duration::from_secs(3_600);

/// Prunes every finished job that retention may delete, and returns those of `jobs` that are left.
async fn left_by_pruning(t: &Subject, jobs: impl Iterator<Item = u64> + Clone) -> Vec<u64> {
    t.clock.advance(HOUR);
    for state in [JobState::Succeeded, JobState::Cancelled] {
        ask(&t.store, Prune { state, age: Duration::ZERO, max: 99 }).await.unwrap();
    }
    let rows = ask(&t.store, Lookup { jobs: jobs.clone().map(id).collect() }).await.unwrap();
    jobs.filter(|n| rows.iter().any(|row| row.id == id(*n))).collect()
}

pub(super) async fn claim_reports_the_time_since_the_first_failure_of_a_series(t: Subject) {
    let a = begin(&t, [JobSpec { max_attempts: 9, ..spec(1) }]).await;
    let (delay, error) = (Duration::ZERO, String::from("down"));
    let failed = Disposition::RetryAfter { delay, error: error.clone() };
    let given_up = Disposition::GivenUp { delay, error: error.clone(), kind: None };
    let snoozed = Disposition::Snoozed { delay, reason: error, kind: None };
    let mut current = claim(1, 1);
    for (disposition, hours) in
        [(&given_up, 0), (&failed, 1), (&given_up, 2), (&failed, 3), (&snoozed, 0), (&failed, 1)]
    {
        finish(
            &t.store,
            vec![FinishedAttempt { claim: current, disposition: disposition.clone() }],
        )
        .await;
        t.clock.advance(HOUR);
        let job = claim_due(&t.store, &a, 1).await.remove(0);
        assert_eq!(job.failing_for, hours * HOUR, "{disposition:?}");
        current = job.claim();
        start(&t.store, &a, vec![current]).await;
    }
    let disposition = Disposition::Dead("down".into());
    finish(&t.store, vec![FinishedAttempt { claim: current, disposition }]).await;
    assert!(retry(&t, 1).await);
    assert_eq!(claim_due(&t.store, &a, 1).await[0].failing_for, Duration::ZERO);
}

pub(super) async fn dead_job_keeps_its_children_and_dependants_from_retention(t: Subject) {
    let mut named = spec(2);
    named.terms.named_by = Some((id(1), 1).into());
    let a = begin(&t, [spec(1), named, spec(6)]).await;
    let dependants = [after(4, &[(1, true)]), after(5, &[(4, true)])];
    insert(&t.store, &a, dependants.map(|job| unclaimed(job, "a")).into()).await;
    tie(&t, claim(1, 1), "c", ChildKind::Attached, vec![spec(3)]).await;
    assert_eq!(run(&t, &a).await, [id(3)]);
    finish(&t.store, [2, 3, 6].map(|n| succeeded(n, 1)).into()).await;
    die(&t, 1).await;
    run(&t, &a).await;
    assert_eq!(left_by_pruning(&t, 1..7).await, [1, 2, 3, 4, 5]);
    delete(&t, 1).await;
    left_by_pruning(&t, 1..7).await;
    assert!(left_by_pruning(&t, 1..7).await.is_empty());
}

pub(super) async fn dead_compensation_stays_until_an_operator_deletes_it(t: Subject) {
    let a = begin(&t, [spec(1)]).await;
    tie(&t, claim(1, 1), "u", ChildKind::Undo, vec![spec(2)]).await;
    die(&t, 1).await;
    assert_eq!(run(&t, &a).await, [id(2)]);
    die(&t, 2).await;
    t.clock.advance(HOUR);
    let pruned = ask(&t.store, Prune { state: JobState::Dead, age: Duration::ZERO, max: 99 }).await;
    let listed = PruneListed { state: JobState::Dead, until_ms: u64::MAX >> 2, jobs: vec![id(2)] };
    assert_eq!((pruned, ask(&t.store, listed).await), (Ok(1), Ok(Vec::new())));
    delete(&t, 2).await;
    assert!(left_by_pruning(&t, 1..3).await.is_empty());
}

pub(super) async fn unique_key_is_unwinding_until_its_last_compensation_has_finished(t: Subject) {
    let flow = unique(1, "site");
    let is_unwinding = async |key: &str| {
        let (handler, tenant) = (flow.handler.clone(), flow.tenant.clone());
        ask(&t.store, IsKeyUnwinding { handler, tenant, key: key.into() }).await.unwrap()
    };
    let a = begin(&t, [flow.clone()]).await;
    tie(&t, claim(1, 1), "u", ChildKind::Undo, vec![spec(2)]).await;
    tie(&t, claim(1, 1), "v", ChildKind::Undo, vec![spec(3)]).await;
    assert!(!is_unwinding("site").await);
    die(&t, 1).await;
    for compensation in [3, 2] {
        assert_eq!([is_unwinding("site").await, is_unwinding("other").await], [true, false]);
        assert_eq!(run(&t, &a).await, [id(compensation)]);
        finish(&t.store, vec![succeeded(compensation, 1)]).await;
    }
    assert!(!is_unwinding("site").await);
}

pub(super) async fn flow_whose_compensations_were_dropped_undoes_nothing(t: Subject) {
    let a = begin(&t, [spec(1), spec(5)]).await;
    tie(&t, claim(1, 1), "c", ChildKind::Attached, vec![spec(2)]).await;
    assert_eq!(run(&t, &a).await, [id(2)]);
    for (flow, undo) in [(1, 3), (2, 4), (5, 6)] {
        tie(&t, claim(flow, 1), "u", ChildKind::Undo, vec![spec(undo)]).await;
    }
    t.admin().drop_compensations(vec![id(1), id(99)]).await.unwrap();
    for flow in [2, 1, 5] {
        die(&t, flow).await;
    }
    assert_eq!(run(&t, &a).await, [id(6)]);
}

pub(super) async fn cancelled_debounced_job_cannot_be_retried_after_a_newer_one(t: Subject) {
    let [a] = register(&t.store, ["a"]).await;
    insert(&t.store, &a, vec![unclaimed(debounced(1, "k", 5, None), "a")]).await;
    cancel(&t, [1]).await;
    insert(&t.store, &a, vec![unclaimed(debounced(2, "k", 5, None), "a")]).await;
    t.clock.advance(HOUR);
    assert_eq!(run(&t, &a).await, [id(2)]);
    let refusals = ask(&t.store, CheckRetry { jobs: vec![id(1)] }).await.unwrap();
    assert_eq!(refusals, [(id(1), RetryRefusal::Replaced(id(2)))]);
}
