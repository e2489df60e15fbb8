//! Manual retries of jobs that have prerequisites.

use std::time::Duration;

use meshwork_protocol::id::{JobId, Owner};
use meshwork_protocol::job::{ClaimedJob, Disposition, Due, JobSpec, JobState, Recorded, Terms};
use meshwork_protocol::store::bounds::{CLAIM_MAX, SETTLE_MAX};
use meshwork_protocol::store::jobs::retry::RetryRefusal;
use meshwork_protocol::store::*;

use crate::stores::*;

use super::fixtures::*;

async fn retry_jobs<const N: usize>(t: &Subject, jobs: [u64; N]) -> Vec<JobId> {
    ask(&t.store, RetryJobs { jobs: jobs.map(id).into() }).await.unwrap()
}

/// Asserts that a retry of job `n` is refused, and returns the reason.
async fn refusal(t: &Subject, n: u64) -> RetryRefusal {
    assert_eq!(retry_jobs(t, [n]).await, []);
    ask(&t.store, CheckRetry { jobs: vec![id(n)] }).await.unwrap()[0].1
}

/// Runs all due jobs, finishes them with `disposition`, and returns their sorted ids.
async fn run_due(t: &Subject, owner: &Owner, disposition: Disposition) -> Vec<JobId> {
    let claims: Vec<_> =
        claim_due(&t.store, owner, CLAIM_MAX).await.iter().map(ClaimedJob::claim).collect();
    start(&t.store, owner, claims.clone()).await;
    let ended =
        claims.iter().map(|&claim| FinishedAttempt { claim, disposition: disposition.clone() });
    finish(&t.store, ended.collect()).await;
    let mut jobs: Vec<_> = claims.iter().map(|claim| claim.job).collect();
    jobs.sort_unstable();
    jobs
}

async fn succeed(t: &Subject, owner: &Owner) -> Vec<JobId> {
    run_due(t, owner, Disposition::Succeeded("1".into())).await
}

async fn fail(t: &Subject, owner: &Owner) -> Vec<JobId> {
    run_due(t, owner, Disposition::Dead("no".into())).await
}

async fn store(t: &Subject, jobs: impl IntoIterator<Item = JobSpec>) -> Owner {
    let [a] = register(&t.store, ["a"]).await;
    insert(&t.store, &a, jobs.into_iter().map(|job| unclaimed(job, "a")).collect()).await;
    a
}

fn of_key(key: &str, spec: JobSpec) -> JobSpec {
    JobSpec { terms: Terms { serial: Some(key.into()), ..spec.terms }, ..spec }
}

pub(super) async fn retried_job_waits_again_for_unfinished_prerequisites(t: Subject) {
    let chain = [after(2, &[(1, true), (1, false)]), after(3, &[(2, true)])];
    let [second, third] = chain.map(|job| of_key("k", job));
    let a = store(&t, [spec(1), second, third, after(4, &[(3, false)])]).await;
    assert_eq!(fail(&t, &a).await, [id(1)]);
    assert_eq!(fail(&t, &a).await, [id(4)]);
    assert_eq!(refusal(&t, 2).await, RetryRefusal::PrerequisiteFailed(id(1), JobState::Dead));
    assert_eq!(refusal(&t, 3).await, RetryRefusal::PrerequisiteFailed(id(2), JobState::Cancelled));
    assert_eq!(retry_jobs(&t, [4]).await, [id(4)], "any outcome of its prerequisite will do");
    assert_eq!(fail(&t, &a).await, [id(4)]);

    assert_eq!(retry_jobs(&t, [1]).await, [id(1)]);
    assert_eq!(retry_jobs(&t, [4, 3, 2, 3]).await, [4, 3, 2].map(id));
    for n in 1..=4 {
        assert_eq!(succeed(&t, &a).await, [id(n)]);
    }
}

pub(super) async fn retried_job_is_cancelled_if_its_prerequisite_fails_again(t: Subject) {
    let a = store(&t, [spec(1), after(2, &[(1, true)])]).await;
    // Cancel the dependant first, so that no job is waiting when the prerequisite dies.
    cancel(&t, [2]).await;
    assert_eq!(fail(&t, &a).await, [id(1)]);
    assert_eq!(retry_jobs(&t, [2, 1]).await, [2, 1].map(id));
    assert_eq!(fail(&t, &a).await, [id(1)]);
    assert_eq!(recorded(&t, [2]).await, [Some(Recorded::DependencyFailed)]);
    assert_eq!(retry_jobs(&t, [1]).await, [id(1)]);
    assert_eq!(succeed(&t, &a).await, [id(1)]);
    assert_eq!(retry_jobs(&t, [2]).await, [id(2)]);
    assert_eq!(succeed(&t, &a).await, [id(2)]);
}

pub(super) async fn missing_prerequisite_blocks_a_retry_unless_it_had_succeeded(t: Subject) {
    let prune = async |state| ask(&t.store, Prune { state, age: Duration::ZERO, max: 9 }).await;
    let unknown = after(1, &[(99, true)]);
    let too_early = after(2, &[(3, true)]);
    let jobs = [unknown, too_early, spec(3), after(4, &[(3, true)]), after(5, &[(3, false)])];
    let a = store(&t, jobs).await;
    cancel(&t, [5]).await;
    assert_eq!(fail(&t, &a).await, [id(3)]);
    let jobs = [spec(6), after(7, &[(6, true), (99, false)])];
    insert(&t.store, &a, jobs.map(|job| unclaimed(job, "a")).into()).await;
    assert_eq!(succeed(&t, &a).await, [id(6)]);
    cancel(&t, [7]).await;
    t.clock.advance(Duration::from_secs(1));
    assert_eq!([prune(JobState::Dead).await, prune(JobState::Succeeded).await], [Ok(1), Ok(1)]);
    for n in [1, 2, 4] {
        assert_eq!(refusal(&t, n).await, RetryRefusal::PrerequisiteMissing, "job {n}");
    }
    assert_eq!(retry_jobs(&t, [5, 7]).await, [5, 7].map(id));
    assert_eq!(succeed(&t, &a).await, [5, 7].map(id));
}

/// After the retry, job 5 must no longer be first in serial key "y". Otherwise there would be a
/// cycle: 3 depends on 2, 2 is behind 5 in key "y", 5 depends on 4, and 4 is behind 3 in key "x".
pub(super) async fn manual_retry_cannot_create_a_wait_cycle_between_prerequisites_and_serial_keys(
    t: Subject,
) {
    let jobs = [
        of_key("x", spec(1)),
        of_key("y", spec(2)),
        of_key("x", after(3, &[(2, true)])),
        of_key("x", spec(4)),
        of_key("y", after(5, &[(4, true)])),
    ];
    let a = store(&t, jobs).await;
    cancel(&t, [2]).await;
    assert_eq!(retry_jobs(&t, [2]).await, [id(2)]);
    assert_eq!(retry_jobs(&t, [3]).await, [id(3)]);
    assert_eq!(succeed(&t, &a).await, [1, 2].map(id));
    for n in [3, 4, 5] {
        assert_eq!(succeed(&t, &a).await, [id(n)]);
    }
}

pub(super) async fn many_cancelled_dependants_are_found_and_retried(t: Subject) {
    let last = SETTLE_MAX as u64 + 9;
    let fan = (3..last).map(|n| after(n, &[(0, true)]));
    let withdrawn = [after(1, &[(0, true)]), after(2, &[(0, false)])];
    let join = after(last, &[(3, true), (4, true)]);
    let a = store(&t, [spec(0)].into_iter().chain(withdrawn).chain(fan).chain([join])).await;
    cancel(&t, [1, 2]).await;
    assert_eq!(fail(&t, &a).await, [id(0)]);
    // One transaction cannot cancel this many dependants. The following claim requests cancel the
    // rest.
    for _ in 0..3 {
        assert_eq!(succeed(&t, &a).await, []);
    }
    let dependants = t.admin().cancelled_because_of(&[id(0)], usize::MAX).await.unwrap();
    assert_eq!(dependants, (3..=last).map(id).collect::<Vec<_>>());
    assert_eq!(t.admin().cancelled_because_of(&[id(0)], 7).await.unwrap().len(), 7);

    let jobs = [dependants, vec![id(0)]].concat();
    assert_eq!(ask(&t.store, RetryJobs { jobs: jobs.clone() }).await, Ok(jobs));
    assert_eq!(succeed(&t, &a).await, [id(0)]);
    let mut ran = Vec::new();
    for _ in 0..4 {
        ran.extend(succeed(&t, &a).await);
    }
    ran.sort_unstable();
    assert_eq!(ran, (3..=last).map(id).collect::<Vec<_>>());
}

pub(super) async fn retried_dependant_keeps_a_future_start_time(t: Subject) {
    let [a] = register(&t.store, ["a"]).await;
    insert(&t.store, &a, vec![claimed(1, &a)]).await;
    let dependant = |n, due| unclaimed(JobSpec { due, ..after(n, &[(1, true)]) }, "a");
    let jobs = [(2, at(9_000)), (3, Due::After { ms: 9_000 }), (4, Due::After { ms: 500 })];
    insert(&t.store, &a, jobs.map(|(n, due)| dependant(n, due)).into()).await;
    start(&t.store, &a, vec![claim(1, 1)]).await;
    finish(&t.store, vec![ended(1, Disposition::Dead("no".into()))]).await;
    t.clock.advance(Duration::from_secs(1));
    let jobs: Vec<_> = (1..=4).map(id).collect();
    assert_eq!(ask(&t.store, RetryJobs { jobs: jobs.clone() }).await.unwrap(), jobs);
    let first = claim_due(&t.store, &a, 9).await[0].claim();
    start(&t.store, &a, vec![first]).await;
    finish(&t.store, vec![succeeded(1, first.token.0)]).await;
    let due =
        async || claim_due(&t.store, &a, 9).await.iter().map(|job| job.spec.id).collect::<Vec<_>>();
    assert_eq!(due().await, [id(4)]);
    t.clock.advance(Duration::from_secs(8));
    assert_eq!(due().await, [id(2), id(3)]);
}
