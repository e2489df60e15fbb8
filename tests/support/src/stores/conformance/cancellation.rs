//! Cancellation and expiry.

use std::time::Duration;

use meshwork_protocol::id::Owner;
use meshwork_protocol::job::{Disposition, Due, JobSpec, JobState, Recorded};
use meshwork_protocol::store::*;

use crate::stores::*;

use super::fixtures::*;

pub(super) async fn unstarted_jobs_are_cancelled_immediately(t: Subject) {
    let [a, b] = register(&t.store, ["a", "b"]).await;
    let later = JobSpec { due: Due::At { unix_ms: START_MS + 1 }, ..spec(1) };
    let jobs = vec![unclaimed(later, "a"), unclaimed(spec(2), "a"), claimed(3, &a), claimed(4, &a)];
    insert(&t.store, &a, jobs).await;
    start(&t.store, &a, vec![claim(4, 1)]).await;
    let disposition = Disposition::RetryAfter { delay: Duration::ZERO, error: "e".into() };
    finish(&t.store, vec![FinishedAttempt { claim: claim(4, 1), disposition }]).await;
    let ended = [4, 3, 2, 1].map(id).into();
    assert_eq!(cancel(&t, [4, 3, 2, 1, 9, 2]).await, Cancelled { ended, running: vec![] });
    assert_eq!(recorded(&t, [1, 2, 3, 4]).await, [const { Some(Recorded::Cancelled) }; 4]);
    // The cancelled job's claim can no longer be started, transferred or released.
    assert_eq!(start(&t.store, &a, vec![claim(3, 1)]).await, [false]);
    assert_eq!(ask(&t.store, transfer(&a, &b, vec![claim(3, 1)])).await, Ok(vec![]));
    let owner = a.clone();
    assert_eq!(ask(&t.store, Release { owner, claims: vec![claim(3, 1)] }).await, Ok(0));
    assert_eq!(ask(&t.store, ClaimsOf { owner: a.clone() }).await.unwrap().unstarted, []);
    assert_eq!(claim_due(&t.store, &a, 9).await, []);
}

pub(super) async fn every_lease_renewal_reports_the_running_jobs_that_were_cancelled(t: Subject) {
    let [a, b] = register(&t.store, ["a", "b"]).await;
    insert(&t.store, &a, (1..=4).map(|n| claimed(n, &a)).collect()).await;
    insert(&t.store, &b, vec![claimed(5, &b)]).await;
    start(&t.store, &a, vec![claim(1, 1), claim(2, 1), claim(3, 1)]).await;
    start(&t.store, &b, vec![claim(5, 1)]).await;
    let renew = async |owner: &Owner| {
        let mut claims = ask(&t.store, Renew { owner: owner.clone() }).await.unwrap().cancelled;
        claims.sort_unstable();
        claims
    };
    assert_eq!(renew(&a).await, []);
    let running = |jobs: &[(u64, &str)]| Cancelled {
        ended: vec![],
        running: jobs.iter().map(|(n, name)| (id(*n), node(name))).collect(),
    };
    assert_eq!(cancel(&t, [5, 2, 1]).await, running(&[(5, "b"), (2, "a"), (1, "a")]));
    assert_eq!(cancel(&t, [2]).await, running(&[(2, "a")]), "it still runs");
    assert_eq!(state(&t.store, 2).await, JobState::Running);
    assert_eq!(
        (renew(&a).await, renew(&b).await),
        (vec![claim(1, 1), claim(2, 1)], vec![claim(5, 1)])
    );
    let dropped = FinishedAttempt { claim: claim(1, 1), disposition: Disposition::Cancelled };
    let stale = FinishedAttempt { claim: claim(3, 7), ..dropped.clone() };
    assert_eq!(finish(&t.store, vec![stale, dropped, succeeded(2, 1)]).await, [false, true, true]);
    assert_eq!(renew(&a).await, []);
    let result = Some(Recorded::Succeeded("2".into()));
    assert_eq!(recorded(&t, [1, 2]).await, [Some(Recorded::Cancelled), result]);
    assert_eq!(cancel(&t, [1, 2]).await, Cancelled::default());
}

pub(super) async fn cancelled_running_job_is_never_requeued(t: Subject) {
    let [a, b] = register(&t.store, ["a", "b"]).await;
    insert(&t.store, &a, (1..=5).map(|n| claimed(n, &a)).collect()).await;
    insert(&t.store, &b, vec![claimed(6, &b)]).await;
    start(&t.store, &a, (1..=5).map(|n| claim(n, 1)).collect()).await;
    start(&t.store, &b, vec![claim(6, 1)]).await;
    cancel(&t, [1, 2, 3, 4, 6]).await;
    let (delay, error) = (Duration::ZERO, String::new());
    let again = Disposition::RetryAfter { delay, error: error.clone() };
    let ended = [(1, again), (2, Disposition::GivenUp { delay, error, kind: None })];
    let ended = ended.map(|(n, disposition)| FinishedAttempt { claim: claim(n, 1), disposition });
    assert_eq!(finish(&t.store, ended.into()).await, [true, true]);
    let unstart = Unstart { owner: a.clone(), claims: vec![claim(3, 1)], due_for: None };
    assert_eq!(ask(&t.store, unstart).await, Ok(1));
    let reaped = Reap { owner: a, renewals: 0, ended: true };
    let reaped = ask(&t.store, reaped).await.unwrap().unwrap();
    assert_eq!(reaped, Reaped { interrupted: vec![id(5)], ..Reaped::default() });
    assert_eq!(ask(&t.store, Retire { owner: b }).await, Ok(0));
    let [c] = register(&t.store, ["c"]).await;
    assert_eq!(brief(&claim_due(&t.store, &c, 9).await), [(id(5), 3, 2)]);
    assert_eq!(recorded(&t, [1, 2, 3, 4, 6]).await, [const { Some(Recorded::Cancelled) }; 5]);
}

pub(super) async fn job_not_started_in_time_expires_and_never_runs(t: Subject) {
    let [a, b] = register(&t.store, ["a", "b"]).await;
    let in_5_ms = Due::After { ms: 5 };
    let later = JobSpec { due: Due::After { ms: 9 }, ..expiring(1, in_5_ms) };
    let foreign = JobSpec { handler: handler("nobody"), ..expiring(2, in_5_ms) };
    let held = |n| NewJob { claim: true, ..unclaimed(expiring(n, in_5_ms), "a") };
    let jobs = vec![
        unclaimed(later, "a"),
        unclaimed(foreign, "a"),
        unclaimed(expiring(3, in_5_ms), "a"),
        held(4),
        held(5),
        unclaimed(expiring(6, Due::After { ms: 6 }), "b"),
    ];
    insert(&t.store, &a, jobs).await;
    t.clock.advance(Duration::from_millis(4));
    assert_eq!(start(&t.store, &a, vec![claim(4, 1)]).await, [true], "just in time");
    t.clock.advance(Duration::from_millis(1));
    assert_eq!(start(&t.store, &a, vec![claim(5, 1)]).await, [false]);
    assert_eq!(brief(&claim_due(&t.store, &b, 9).await), [(id(6), 1, 1)]);
    let expired = || Some(Recorded::Expired);
    let ended = [expired(), expired(), expired(), None, expired(), None];
    assert_eq!(recorded(&t, [1, 2, 3, 4, 5, 6]).await, ended);
    t.clock.advance(Duration::from_millis(1));
    renew(&t.store, &a).await.unwrap();
    assert_eq!(recorded(&t, [6]).await, [expired()], "a renewal of anybody ends it");
    assert_eq!(state(&t.store, 6).await, JobState::Cancelled);
    assert_eq!(cancel(&t, [6]).await, Cancelled::default());
}

pub(super) async fn expiry_deadline_applies_only_to_jobs_that_never_ran(t: Subject) {
    let [a] = register(&t.store, ["a"]).await;
    let at_5_ms = Due::At { unix_ms: START_MS + 5 };
    let held = |n| NewJob { claim: true, ..unclaimed(expiring(n, Due::After { ms: 5 }), "a") };
    let jobs = vec![unclaimed(expiring(1, at_5_ms), "a"), held(2), held(3), held(4)];
    insert(&t.store, &a, jobs).await;
    start(&t.store, &a, vec![claim(2, 1), claim(3, 1)]).await;
    // Job 2 has run and will be retried. Job 3 never ran.
    let disposition = Disposition::RetryAfter { delay: Duration::ZERO, error: "io".into() };
    finish(&t.store, vec![FinishedAttempt { claim: claim(2, 1), disposition }]).await;
    let unstart = Unstart { owner: a.clone(), claims: vec![claim(3, 1)], due_for: None };
    assert_eq!(ask(&t.store, unstart).await, Ok(1));
    t.clock.shift_wall_clock(5);
    renew(&t.store, &a).await.unwrap();
    assert_eq!(recorded(&t, [1, 2, 3, 4]).await, [Some(Recorded::Expired), None, None, None]);
    t.clock.advance(Duration::from_millis(5));
    assert_eq!(brief(&claim_due(&t.store, &a, 9).await), [(id(2), 2, 2)]);
    let expired = || Some(Recorded::Expired);
    assert_eq!(recorded(&t, [2, 3, 4]).await, [None, expired(), expired()]);
    assert_eq!(start(&t.store, &a, vec![claim(2, 2)]).await, [true]);
}

/// The expiry time passes while the job's next attempt is claimed but not yet running.
pub(super) async fn job_that_has_run_is_retried_past_its_expiry(t: Subject) {
    let owners = register(&t.store, ["a", "b", "c", "d"]).await;
    for (n, owner) in (1..).zip(&owners) {
        let job = unclaimed(expiring(n, Due::After { ms: 5 }), "a");
        insert(&t.store, owner, vec![NewJob { claim: true, ..job }]).await;
        start(&t.store, owner, vec![claim(n, 1)]).await;
        let again = Disposition::RetryAfter { delay: Duration::ZERO, error: "io".into() };
        finish(&t.store, vec![ended(n, again)]).await;
        assert_eq!(brief(&claim_due(&t.store, owner, 1).await), [(id(n), 2, 2)]);
    }
    t.clock.advance(Duration::from_millis(5));
    let [reaped, retired, _, drained] = owners;
    ask(&t.store, Reap { owner: reaped, renewals: 0, ended: true }).await.unwrap().unwrap();
    assert_eq!(ask(&t.store, Retire { owner: retired }).await, Ok(1));
    let [_, next] = register(&t.store, ["c", "next"]).await;
    assert_eq!(start(&t.store, &drained, vec![claim(4, 2)]).await, [true]);
    let unstart = Unstart { owner: drained, claims: vec![claim(4, 2)], due_for: None };
    assert_eq!(ask(&t.store, unstart).await, Ok(1));
    let again = claim_due(&t.store, &next, 9).await;
    assert_eq!(brief(&again), [1, 2, 3, 4].map(|n| (id(n), 4, 2)));
}
