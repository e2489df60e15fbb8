//! Inserts, duplicates and unique keys.

use std::sync::Arc;
use std::time::Duration;

use meshwork_protocol::id::FencingToken;
use meshwork_protocol::job::{Disposition, Due, JobSpec, JobState, Recorded};
use meshwork_protocol::store::*;

use crate::stores::*;

use super::fixtures::*;

pub(super) async fn an_insert_sent_again_writes_nothing(t: Subject) {
    let [a] = register(&t.store, ["a"]).await;
    let jobs = vec![claimed(1, &a), unclaimed(spec(2), "a")];
    assert_eq!(
        insert(&t.store, &a, jobs.clone()).await,
        [Inserted::Claimed(FencingToken(1)), Inserted::Unclaimed]
    );
    assert_eq!(insert(&t.store, &a, jobs).await, [Inserted::Duplicate, Inserted::Duplicate]);
    assert_eq!(ask(&t.store, CountJobs).await.unwrap().total(), 2);
    assert_eq!(start(&t.store, &a, vec![claim(1, 1)]).await, [true], "the first claim stands");
}

pub(super) async fn duplicate_job_in_an_insert_does_not_prevent_storing_the_other_jobs(t: Subject) {
    let [a] = register(&t.store, ["a"]).await;
    insert(&t.store, &a, vec![unclaimed(spec(2), "a")]).await;
    let mut other = spec(2);
    other.arguments = "\"another\"".into();
    let jobs = vec![
        unclaimed(spec(1), "a"),
        unclaimed(other, "a"),
        unclaimed(spec(3), "a"),
        unclaimed(spec(3), "a"),
    ];
    assert_eq!(
        insert(&t.store, &a, jobs).await,
        [Inserted::Unclaimed, Inserted::Duplicate, Inserted::Unclaimed, Inserted::Duplicate]
    );
    let claimed = claim_due(&t.store, &a, 10).await;
    assert_eq!(brief(&claimed), [(id(2), 1, 1), (id(1), 1, 1), (id(3), 1, 1)]);
    assert_eq!(claimed[0].spec.arguments, spec(2).arguments, "the first one is kept");
}

pub(super) async fn only_one_unfinished_job_can_have_a_given_unique_key(t: Subject) {
    let [a, b] = register(&t.store, ["a", "b"]).await;
    let elsewhere = JobSpec { handler: handler("archive"), ..unique(4, "k") };
    let jobs = vec![
        unclaimed(unique(1, "k"), "a"),
        NewJob { claim: true, ..unclaimed(unique(2, "k"), "a") },
        unclaimed(unique(3, "other"), "a"),
        unclaimed(elsewhere, "a"),
        unclaimed(spec(5), "a"),
        unclaimed(unique(1, "k"), "a"),
    ];
    assert_eq!(
        insert(&t.store, &a, jobs).await,
        [
            Inserted::Unclaimed,
            Inserted::Another(id(1)),
            Inserted::Unclaimed,
            Inserted::Unclaimed,
            Inserted::Unclaimed,
            Inserted::Duplicate
        ]
    );
    assert_eq!(ask(&t.store, Lookup { jobs: vec![id(2)] }).await, Ok(vec![]), "it is not there");
    let again = || insert(&t.store, &b, vec![unclaimed(unique(6, "k"), "b")]);
    let another = [Inserted::Another(id(1))];
    assert_eq!(claim_due(&t.store, &a, 1).await[0].spec.terms.unique.as_deref(), Some("k"));
    assert_eq!(again().await, another, "claimed");
    start(&t.store, &a, vec![claim(1, 1)]).await;
    assert_eq!(again().await, another, "running");
    let disposition = Disposition::RetryAfter { delay: Duration::ZERO, error: "io".into() };
    finish(&t.store, vec![FinishedAttempt { claim: claim(1, 1), disposition }]).await;
    assert_eq!(again().await, another, "to be tried again");
    claim_due(&t.store, &a, 1).await;
    start(&t.store, &a, vec![claim(1, 2)]).await;
    ask(&t.store, Reap { owner: a, renewals: 0, ended: true }).await.unwrap().unwrap();
    assert_eq!(again().await, another, "requeued");
    ask(&t.store, Cancel { jobs: vec![id(1)] }).await.unwrap();
    assert_eq!(again().await, [Inserted::Unclaimed]);
    let old = insert(&t.store, &b, vec![unclaimed(unique(1, "k"), "b")]).await;
    assert_eq!(old, [Inserted::Duplicate], "its id has an outcome, and another has the key");
}

pub(super) async fn unique_key_is_freed_when_its_job_finishes_with_any_outcome(t: Subject) {
    let [a] = register(&t.store, ["a"]).await;
    let ends = [
        Disposition::Succeeded("1".into()),
        Disposition::Dead("no".into()),
        Disposition::Interrupted("cut off".into()),
    ];
    for (n, disposition) in (0..).zip(ends) {
        let job = NewJob { claim: true, ..unclaimed(unique(n, "k"), "a") };
        assert_eq!(insert(&t.store, &a, vec![job]).await, [Inserted::Claimed(FencingToken(1))]);
        start(&t.store, &a, vec![claim(n, 1)]).await;
        finish(&t.store, vec![FinishedAttempt { claim: claim(n, 1), disposition }]).await;
    }
}

pub(super) async fn unique_keys_are_scoped_to_their_tenant(t: Subject) {
    let [a] = register(&t.store, ["a"]).await;
    let of = |n, tenant: &str| {
        unclaimed(JobSpec { tenant: tenant.parse().unwrap(), ..unique(n, "k") }, "a")
    };
    let jobs = vec![of(1, "x"), of(2, "y"), of(3, "x"), of(4, "y")];
    assert_eq!(
        insert(&t.store, &a, jobs).await,
        [
            Inserted::Unclaimed,
            Inserted::Unclaimed,
            Inserted::Another(id(1)),
            Inserted::Another(id(2))
        ]
    );
    cancel(&t, [1, 2]).await;
    assert_eq!(insert(&t.store, &a, vec![of(5, "y")]).await, [Inserted::Unclaimed]);
    let retry = RetryJobs { jobs: vec![id(1), id(2)] };
    assert_eq!(ask(&t.store, retry).await, Ok(vec![id(1)]), "only its own tenant has taken a key");
}

pub(super) async fn insert_claims_a_job_only_if_that_is_requested_and_the_job_is_due(t: Subject) {
    let [a] = register(&t.store, ["a"]).await;
    let mut later = claimed(2, &a);
    later.spec = JobSpec { due: Due::At { unix_ms: START_MS + 1 }, ..spec(2) }.into();
    let mut now = claimed(3, &a);
    now.spec = JobSpec { due: Due::At { unix_ms: START_MS }, ..spec(3) }.into();
    assert_eq!(
        insert(&t.store, &a, vec![claimed(1, &a), later, now, unclaimed(spec(4), "a")]).await,
        [
            Inserted::Claimed(FencingToken(1)),
            Inserted::Unclaimed,
            Inserted::Claimed(FencingToken(1)),
            Inserted::Unclaimed
        ]
    );
    assert_eq!(state(&t.store, 1).await, JobState::Claimed);
    assert_eq!(state(&t.store, 2).await, JobState::Scheduled);
    assert_eq!(state(&t.store, 3).await, JobState::Claimed);
    assert_eq!(state(&t.store, 4).await, JobState::Queued);
}

pub(super) async fn inserting_a_job_needs_no_lease_but_claiming_it_does(t: Subject) {
    let unregistered = owner("a", 1);
    assert_eq!(
        insert(&t.store, &unregistered, vec![unclaimed(spec(1), "a")]).await,
        [Inserted::Unclaimed]
    );
    let jobs = vec![unclaimed(spec(2), "a"), claimed(3, &unregistered)];
    assert_eq!(
        ask(&t.store, Insert { owner: unregistered.clone(), jobs }).await,
        Err(StoreError::LeaseLost(unregistered.clone()))
    );
    assert_eq!(ask(&t.store, CountJobs).await.unwrap().total(), 1, "all or none");
    let claim = ClaimDue { owner: unregistered.clone(), max: 1, start: 0, except: Arc::default() };
    assert_eq!(ask(&t.store, claim).await, Err(StoreError::LeaseLost(unregistered)));
}

fn unique_until(n: u64, key: &str, expires: Due) -> JobSpec {
    let mut job = unique(n, key);
    job.terms.expires = Some(expires);
    job
}

pub(super) async fn a_job_past_its_expiry_holds_no_unique_key(t: Subject) {
    let [a] = register(&t.store, ["a"]).await;
    let keys = [(1, "queued"), (2, "claimed"), (3, "running")];
    let holder = |(n, key)| NewJob {
        claim: n > 1,
        ..unclaimed(unique_until(n, key, if n == 1 { at(5) } else { Due::After { ms: 5 } }), "a")
    };
    insert(&t.store, &a, keys.map(holder).into()).await;
    insert(&t.store, &a, vec![unclaimed(after(4, &[(1, true)]), "a")]).await;
    start(&t.store, &a, vec![claim(3, 1)]).await;
    let again = || keys.map(|(n, key)| unclaimed(unique(10 + n, key), "a")).to_vec();
    t.clock.advance(Duration::from_millis(4));
    assert_eq!(insert(&t.store, &a, again()).await, [1, 2, 3].map(|n| Inserted::Another(id(n))));
    t.clock.advance(Duration::from_millis(1));
    assert_eq!(insert(&t.store, &a, vec![holder(keys[0])]).await, [Inserted::Duplicate]);
    let inserted = [Inserted::Unclaimed, Inserted::Unclaimed, Inserted::Another(id(3))];
    assert_eq!(insert(&t.store, &a, again()).await, inserted);
    let expired = || Some(Recorded::Expired);
    let outcomes = [expired(), expired(), None, Some(Recorded::DependencyFailed)];
    assert_eq!(recorded(&t, [1, 2, 3, 4]).await, outcomes);
    assert_eq!(brief(&claim_due(&t.store, &a, 9).await), [(id(11), 1, 1), (id(12), 1, 1)]);
}

pub(super) async fn job_that_is_already_expired_when_inserted_holds_no_unique_or_serial_key(
    t: Subject,
) {
    let [a] = register(&t.store, ["a"]).await;
    let late = |n| {
        let mut job = unique_until(n, "k", at(0));
        (job.terms.serial, job.terms.after) =
            (Some("s".into()), after(n, &[(1, true)]).terms.after);
        job
    };
    let jobs = [spec(1), late(2), after(3, &[(2, true)]), late(4), unique(5, "k"), unique(6, "k")];
    let jobs = jobs.into_iter().chain([serial(7, "s")]).map(|job| unclaimed(job, "a"));
    let mut inserted = [Inserted::Unclaimed; 7];
    inserted[5] = Inserted::Another(id(5));
    assert_eq!(insert(&t.store, &a, jobs.collect()).await, inserted);
    assert_eq!(brief(&claim_due(&t.store, &a, 9).await), [1, 5, 7].map(|n| (id(n), 1, 1)));
    let outcomes = [Recorded::Expired, Recorded::DependencyFailed, Recorded::Expired];
    assert_eq!(recorded(&t, [2, 3, 4]).await, outcomes.map(Some));
}

pub(super) async fn expired_job_does_not_block_the_retry_of_a_job_with_the_same_unique_key(
    t: Subject,
) {
    let [a] = register(&t.store, ["a"]).await;
    let retry = async || ask(&t.store, RetryJobs { jobs: vec![id(1)] }).await.unwrap();
    insert(&t.store, &a, vec![unclaimed(unique(1, "k"), "a")]).await;
    cancel(&t, [1]).await;
    insert(&t.store, &a, vec![unclaimed(unique_until(2, "k", at(5)), "a")]).await;
    assert_eq!(retry().await, []);
    t.clock.advance(Duration::from_millis(5));
    assert_eq!(retry().await, [id(1)]);
    assert_eq!(recorded(&t, [2]).await, [Some(Recorded::Expired)]);
}
