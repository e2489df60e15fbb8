//! Tests that a census reports work that makes no progress.

use std::time::Duration;

use meshwork_actors::store::census::take_census;
use meshwork_protocol::durable::Holder;
use meshwork_protocol::id::JobId;
use meshwork_protocol::job::{Disposition, Due, JobSpec};
use meshwork_protocol::overview::actors::add_absent;
use meshwork_protocol::overview::count::{CensusBudget, CensusFindings};
use meshwork_protocol::overview::{AttentionKind, Urgency};
use meshwork_protocol::store::FinishedAttempt;
use meshwork_protocol::store::actors::state::State;
use meshwork_protocol::store::flows::mailbox::ChildKind;
use meshwork_protocol::store::jobs::serial_chunks::CommitSerialChunk;

use super::actor_fixtures::put;
use super::fixtures::*;
use super::flow_fixtures::*;
use super::search::delayed;
use crate::stores::turn_requests::message;
use crate::stores::*;

const SECOND: Duration = Duration::from_secs(1);
const HOUR_MS: u64 = 3_600_000;

/// Takes a census that reads 10 waiting jobs of each kind.
async fn census(t: &Subject) -> CensusFindings {
    take_census(&t.store, CensusBudget { total: 400, ..CensusBudget::default() }, &[], &[])
        .await
        .unwrap()
}

async fn items(t: &Subject) -> Vec<(AttentionKind, Urgency, Option<JobId>)> {
    census(t).await.attention.iter().map(|it| (it.kind, it.severity, it.job)).collect()
}

pub(super) async fn census_finds_a_job_that_keeps_failing_among_many_delayed_jobs(t: Subject) {
    let [a] = register(&t.store, ["a"]).await;
    put(&t, (10..60).map(|n| delayed(n, HOUR_MS))).await;
    for (n, urgency) in [(1, Urgency::Warning), (2, Urgency::Critical)] {
        put(&t, [JobSpec { max_attempts: 9, ..spec(n) }]).await;
        for seconds in [1, 1, 1, 1, 86_400] {
            assert_eq!(items(&t).await, []);
            t.clock.advance(SECOND);
            let claim = claim_due(&t.store, &a, 1).await[0].claim();
            start(&t.store, &a, vec![claim]).await;
            let (delay, error) = (Duration::from_secs(seconds), "why".to_owned());
            let disposition = match urgency {
                Urgency::Warning => Disposition::RetryAfter { delay, error },
                _ => Disposition::GivenUp { delay, error, kind: None },
            };
            finish(&t.store, vec![FinishedAttempt { claim, disposition }]).await;
        }
        assert_eq!(items(&t).await, [(AttentionKind::StuckJob, urgency, Some(id(n)))]);
        assert!(census(&t).await.attention[0].message.ends_with("Its last error: why"));
        cancel(&t, [n]).await;
    }
    assert_eq!(items(&t).await, []);
}

pub(super) async fn serial_key_is_reported_as_blocked_only_if_its_first_job_will_not_run_soon(
    t: Subject,
) {
    register(&t.store, ["a"]).await;
    let late = |job: JobSpec, ms: u64| JobSpec { due: Due::After { ms }, ..job };
    put(
        &t,
        [serial(1, "busy"), serial(2, "busy"), late(serial(3, "soon"), 40_000), serial(4, "soon")],
    )
    .await;
    put(&t, [late(serial(5, "alone"), HOUR_MS)]).await;
    for [first, second] in
        [[serial(6, "k"), serial(7, "k")], [message(8, "a/k"), message(9, "a/k")]]
    {
        let job = first.id;
        put(&t, [late(first, HOUR_MS), second]).await;
        assert_eq!(items(&t).await, []);
        t.clock.advance(31 * SECOND);
        assert_eq!(items(&t).await, [(AttentionKind::BlockedKey, Urgency::Warning, Some(job))]);
        cancel(&t, [job.unix_ms() - START_MS]).await;
    }
    assert_eq!(items(&t).await, []);
}

pub(super) async fn singleton_that_runs_on_no_node_is_reported_until_an_operator_dismisses_it(
    t: Subject,
) {
    let [a] = register(&t.store, ["a"]).await;
    for (name, on) in [("crashed", Some("gone")), ("released", None), ("running", Some("a"))] {
        let holder =
            Holder { token: 7, lease: on.map(|it| (node(it), a.generation)), ..Holder::default() };
        let change = Some((Holder::key(name), 0, holder.encode(&State::default(), 1)));
        ask(&t.store, CommitSerialChunk { change, ..CommitSerialChunk::default() }).await.unwrap();
    }
    let first = census(&t).await;
    let absent = async || {
        let mut found = census(&t).await;
        add_absent(&mut found, &first.absent);
        found.attention.into_iter().filter_map(|it| it.actor).collect::<Vec<_>>().join(" ")
    };
    assert_eq!(absent().await, "", "a takeover takes a moment");
    t.clock.advance(20 * SECOND);
    assert_eq!(absent().await, "crashed released");
    assert_eq!(t.admin().resume_singleton("released").await, Ok(Some(true)));
    assert_eq!(absent().await, "crashed");
}

pub(super) async fn a_dead_compensation_is_reported_until_it_is_retried_or_deleted(t: Subject) {
    let a = begin(&t, [spec(1)]).await;
    let kill = async |n: u64| {
        let claim = claim_due(&t.store, &a, 1).await[0].claim();
        assert_eq!(claim.job, id(n));
        start(&t.store, &a, vec![claim]).await;
        finish(
            &t.store,
            vec![FinishedAttempt { claim, disposition: Disposition::Dead("why".into()) }],
        )
        .await;
    };
    tie(&t, claim(1, 1), "refund", ChildKind::Undo, vec![spec(2)]).await;
    die(&t, 1).await;
    assert_eq!(items(&t).await, []);
    kill(2).await;
    delete(&t, 1).await;
    for n in 10..20 {
        put(&t, [spec(n)]).await;
        kill(n).await;
    }
    let reported = [(AttentionKind::DeadCompensation, Urgency::Critical, Some(id(2)))];
    assert_eq!(items(&t).await, reported);
    assert!(census(&t).await.attention[0].message.ends_with("Its last error: why"));

    assert!(retry(&t, 2).await);
    assert_eq!(items(&t).await, []);
    kill(2).await;
    assert_eq!(items(&t).await, reported);

    // A plain job that reuses the id is not reported as a compensation.
    delete(&t, 2).await;
    put(&t, [spec(2)]).await;
    kill(2).await;
    assert_eq!(items(&t).await, []);
}
