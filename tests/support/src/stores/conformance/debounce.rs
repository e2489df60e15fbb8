//! Debounce keys.

use std::time::Duration;

use meshwork_protocol::id::{JobId, Owner};
use meshwork_protocol::job::{Claim, ClaimedJob, Disposition, JobSpec, JobState, Recorded};
use meshwork_protocol::store::bounds::SETTLE_MAX;
use meshwork_protocol::store::inspect::waits::WaitReason;
use meshwork_protocol::store::jobs::retry::RetryRefusal;
use meshwork_protocol::store::limits::rules::Limit;
use meshwork_protocol::store::*;

use crate::stores::*;

use super::fixtures::*;

/// Enqueues jobs with the same debounce key and a quiet period of 10 ms, in one request.
async fn edit<const N: usize>(t: &Subject, by: &Owner, jobs: [u64; N], max_ms: Option<u64>) {
    let jobs = jobs.map(|n| unclaimed(debounced(n, "a key", 10, max_ms), "a"));
    assert_eq!(insert(&t.store, by, jobs.into()).await, [Inserted::Unclaimed; N]);
}

fn wait(t: &Subject, ms: u64) {
    t.clock.advance(Duration::from_millis(ms));
}

/// Asserts that job `n` is the only one to be claimed, and starts it.
async fn run(t: &Subject, by: &Owner, n: u64) -> Claim {
    let claims: Vec<_> = claim_due(&t.store, by, 9).await.iter().map(ClaimedJob::claim).collect();
    assert_eq!(claims.iter().map(|claim| claim.job).collect::<Vec<_>>(), [id(n)]);
    assert_eq!(start(&t.store, by, claims.clone()).await, [true]);
    claims[0]
}

async fn end(t: &Subject, claim: Claim, disposition: Disposition) {
    assert_eq!(finish(&t.store, vec![FinishedAttempt { claim, disposition }]).await, [true]);
}

async fn retry_jobs(t: &Subject, jobs: &[u64]) -> Vec<JobId> {
    ask(&t.store, RetryJobs { jobs: jobs.iter().copied().map(id).collect() }).await.unwrap()
}

async fn count(t: &Subject, state: JobState) -> u64 {
    ask(&t.store, CountJobs).await.unwrap().of(state)
}

/// The length of a burst of debounced jobs that takes PostgreSQL more than two transactions to
/// process.
const LONG: u64 = 2 * SETTLE_MAX as u64 + 9;

async fn edit_long(t: &Subject, by: &Owner) {
    let jobs = (1..=LONG).map(|n| unclaimed(debounced(n, "a key", 10, None), "a"));
    insert(&t.store, by, jobs.collect()).await;
}

fn result(n: u64) -> Option<Recorded> {
    Some(Recorded::Succeeded(n.to_string().into()))
}

pub(super) async fn debounced_job_replaces_the_waiting_job_and_restarts_the_quiet_period(
    t: Subject,
) {
    let [a] = register(&t.store, ["a"]).await;
    edit(&t, &a, [1], None).await;
    insert(&t.store, &a, vec![unclaimed(after(9, &[(1, true)]), "a")]).await;
    wait(&t, 9);
    edit(&t, &a, [2, 3], Some(99)).await;
    wait(&t, 9);
    // Repeating an insert neither brings back old arguments nor postpones the run.
    let again = [1, 3].map(|n| unclaimed(debounced(n, "a key", 10, None), "a"));
    assert_eq!(insert(&t.store, &a, again.into()).await, [Inserted::Duplicate; 2]);
    assert_eq!(claim_due(&t.store, &a, 9).await, []);
    assert_eq!(due_in(&t).await, Some(Duration::from_millis(1)));
    let waits = ask(&t.store, ReadWaits { jobs: vec![id(1), id(3)] }).await.unwrap();
    assert_eq!(waits, [(id(1), vec![WaitReason::Debounce { job: id(3) }])]);
    wait(&t, 1);
    let claimed = claim_due(&t.store, &a, 9).await;
    assert_eq!(brief(&claimed), [(id(3), 1, 1)]);
    assert_eq!(*claimed[0].spec, debounced(3, "a key", 10, Some(99)));
    start(&t.store, &a, vec![claim(3, 1)]).await;
    assert_eq!(recorded(&t, [1, 2]).await, [None, None]);
    finish(&t.store, vec![succeeded(3, 1)]).await;
    assert_eq!(recorded(&t, [1, 2, 3]).await, [result(3), result(3), result(3)]);
    let first = ask(&t.store, ReadJob { job: id(1) }).await.unwrap().unwrap();
    assert_eq!((first.replaced_by, first.summary.attempts), (Some(id(3)), 0));
    run(&t, &a, 9).await;
}

pub(super) async fn a_debounce_key_is_scoped_to_its_tenant_and_handler(t: Subject) {
    let [a] = register(&t.store, ["a"]).await;
    let jobs = [
        debounced(1, "k", 10, None),
        debounced(2, "l", 10, None),
        JobSpec { tenant: "other".parse().unwrap(), ..debounced(3, "k", 10, None) },
        JobSpec { handler: handler("archive"), ..debounced(4, "k", 10, None) },
    ];
    insert(&t.store, &a, jobs.map(|job| unclaimed(job, "a")).into()).await;
    wait(&t, 10);
    let mut claimed = brief(&claim_due(&t.store, &a, 9).await);
    claimed.sort_unstable();
    assert_eq!(claimed, [1, 2, 3].map(|n| (id(n), 1, 1)));
}

pub(super) async fn debounced_jobs_arriving_during_a_run_cause_one_more_run(t: Subject) {
    let [a, b] = register(&t.store, ["a", "b"]).await;
    edit(&t, &a, [1, 2], None).await;
    wait(&t, 10);
    run(&t, &a, 2).await;
    edit(&t, &b, [3], None).await;
    edit(&t, &a, [4], None).await;
    wait(&t, 10);
    assert_eq!(claim_due(&t.store, &b, 9).await, []);
    let waits = ask(&t.store, ReadWaits { jobs: vec![id(4)] }).await.unwrap();
    assert_eq!(waits, [(id(4), vec![WaitReason::Debounce { job: id(2) }])]);
    finish(&t.store, vec![succeeded(2, 1)]).await;
    assert_eq!(recorded(&t, [1, 3]).await, [result(2), None]);
    let claim = run(&t, &b, 4).await;
    // Storing job 2's result a second time does not pass that result on to the jobs of the next
    // burst.
    finish(&t.store, vec![succeeded(2, 1)]).await;
    end(&t, claim, Disposition::Dead("no".into())).await;
    let dead = Some(Recorded::Dead { error: "no".into(), attempts: 1 });
    assert_eq!(recorded(&t, [1, 3, 4]).await, [result(2), dead.clone(), dead]);
    assert_eq!(claim_due(&t.store, &b, 9).await, []);
}

pub(super) async fn claimed_debounced_job_can_be_replaced_only_until_its_maximum_delay_has_passed(
    t: Subject,
) {
    let [a] = register(&t.store, ["a"]).await;
    edit(&t, &a, [1], Some(15)).await;
    wait(&t, 10);
    assert_eq!(brief(&claim_due(&t.store, &a, 9).await), [(id(1), 1, 1)]);
    edit(&t, &a, [2], Some(15)).await;
    assert_eq!(start(&t.store, &a, vec![claim(1, 1)]).await, [false]);
    assert_eq!(due_in(&t).await, Some(Duration::from_millis(5)), "the first job's deadline");
    wait(&t, 5);
    edit(&t, &a, [3], None).await;
    assert_eq!(brief(&claim_due(&t.store, &a, 9).await), [(id(3), 1, 1)]);
    edit(&t, &a, [4], Some(15)).await;
    assert_eq!(start(&t.store, &a, vec![claim(3, 1)]).await, [true]);
    finish(&t.store, vec![succeeded(3, 1)]).await;
    assert_eq!(recorded(&t, [1, 2, 4]).await, [result(3), result(3), None]);
    assert_eq!(due_in(&t).await, Some(Duration::from_millis(10)), "a new deadline");
}

pub(super) async fn newer_debounced_job_replaces_one_that_awaits_a_retry_or_is_snoozed(t: Subject) {
    let [a, b] = register(&t.store, ["a", "b"]).await;
    let delay = Duration::from_secs(3_600);
    let retry = Disposition::RetryAfter { delay, error: "io".into() };
    edit(&t, &a, [1], Some(10)).await;
    wait(&t, 10);
    end(&t, run(&t, &a, 1).await, retry.clone()).await;
    edit(&t, &a, [2], Some(10)).await;
    assert_eq!(due_in(&t).await, Some(Duration::from_millis(10)), "a whole quiet period");
    // The newer jobs may also arrive before the attempt ends.
    for (n, disposition) in
        [(2, retry), (4, Disposition::Snoozed { delay, reason: "r".into(), kind: None })]
    {
        wait(&t, 10);
        let claim = run(&t, &a, n).await;
        edit(&t, &a, [n + 1, n + 2], None).await;
        end(&t, claim, disposition).await;
    }
    wait(&t, 10);
    run(&t, &a, 6).await;
    edit(&t, &a, [7], None).await;
    ask(&t.store, Reap { owner: a, renewals: 0, ended: false }).await.unwrap().unwrap();
    wait(&t, 10);
    let claim = run(&t, &b, 7).await;
    end(&t, claim, Disposition::Succeeded("7".into())).await;
    assert_eq!(recorded(&t, [1, 2, 3, 4, 5, 6]).await, [7; 6].map(result));
}

pub(super) async fn debounced_job_whose_node_crashed_is_rerun_before_the_newer_job(t: Subject) {
    let [a, b] = register(&t.store, ["a", "b"]).await;
    edit(&t, &a, [1], None).await;
    wait(&t, 10);
    run(&t, &a, 1).await;
    edit(&t, &b, [2], None).await;
    ask(&t.store, Reap { owner: a, renewals: 0, ended: true }).await.unwrap().unwrap();
    wait(&t, 10);
    end(&t, run(&t, &b, 1).await, Disposition::Succeeded("1".into())).await;
    run(&t, &b, 2).await;
}

pub(super) async fn cancelling_a_debounced_job_cancels_those_that_it_replaced(t: Subject) {
    let [a] = register(&t.store, ["a"]).await;
    edit(&t, &a, [1, 2, 3], None).await;
    assert_eq!(cancel(&t, [1]).await.ended, [id(1)]);
    wait(&t, 10);
    run(&t, &a, 3).await;
    edit(&t, &a, [4, 5], None).await;
    insert(&t.store, &a, vec![unclaimed(after(9, &[(4, true)]), "a")]).await;
    cancel(&t, [5]).await;
    let cancelled = || Some(Recorded::Cancelled);
    assert_eq!(
        recorded(&t, [2, 4, 9]).await,
        [None, cancelled(), Some(Recorded::DependencyFailed)]
    );
    finish(&t.store, vec![succeeded(3, 1)]).await;
    assert_eq!(recorded(&t, [1, 2, 4]).await, [cancelled(), result(3), cancelled()]);
    wait(&t, 10);
    assert_eq!(claim_due(&t.store, &a, 9).await, []);
}

pub(super) async fn retried_debounced_job_does_not_override_newer_arguments(t: Subject) {
    let [a] = register(&t.store, ["a"]).await;
    let retry_jobs = async |jobs: &[u64]| retry_jobs(&t, jobs).await;
    let dead = || Disposition::Dead("no".into());
    edit(&t, &a, [1, 2], None).await;
    wait(&t, 10);
    end(&t, run(&t, &a, 2).await, dead()).await;
    let refused = ask(&t.store, CheckRetry { jobs: vec![id(1)] }).await.unwrap();
    assert_eq!(refused, [(id(1), RetryRefusal::Replaced(id(2)))]);
    assert_eq!(retry_jobs(&[1]).await, []);
    assert_eq!(retry_jobs(&[2, 1]).await, [id(2), id(1)]);
    end(&t, run(&t, &a, 2).await, dead()).await;
    assert_eq!(state(&t.store, 1).await, JobState::Dead);
    assert_eq!(retry_jobs(&[1, 2]).await, [id(1), id(2)]);
    cancel(&t, [2]).await;
    edit(&t, &a, [3], None).await;
    assert_eq!(retry_jobs(&[1, 2]).await, []);
    wait(&t, 10);
    end(&t, run(&t, &a, 3).await, Disposition::Succeeded("3".into())).await;
    assert_eq!(retry_jobs(&[2, 1]).await, [id(2), id(1)]);
    assert_eq!(recorded(&t, [1, 2]).await, [result(3), result(3)]);
}

pub(super) async fn dead_debounced_job_cannot_be_rerun_once_a_newer_job_has_replaced_it(
    t: Subject,
) {
    let [a] = register(&t.store, ["a"]).await;
    let all = || [1, 2, 3, 4].map(id).to_vec();
    let dead = || Disposition::Dead("no".into());
    let prune =
        async |state| ask(&t.store, Prune { state, age: Duration::from_millis(1), max: 9 }).await;
    edit(&t, &a, [1], None).await;
    wait(&t, 10);
    end(&t, run(&t, &a, 1).await, dead()).await;
    // Cover both orders: job 2 arrives after job 1 is dead, and job 3 arrives before job 2 is dead.
    edit(&t, &a, [2], None).await;
    wait(&t, 10);
    let claim = run(&t, &a, 2).await;
    edit(&t, &a, [3], None).await;
    assert_eq!(ask(&t.store, RetryJobs { jobs: all() }).await, Ok(vec![]));
    end(&t, claim, dead()).await;
    wait(&t, 10);
    end(&t, run(&t, &a, 3).await, Disposition::Succeeded("3".into())).await;
    wait(&t, 10);
    assert_eq!(prune(JobState::Succeeded).await, Ok(1));
    let refused = ask(&t.store, CheckRetry { jobs: all() }).await.unwrap();
    assert_eq!(
        refused,
        [(id(1), RetryRefusal::Replaced(id(2))), (id(2), RetryRefusal::Replaced(id(3)))]
    );
    edit(&t, &a, [4], None).await;
    wait(&t, 10);
    end(&t, run(&t, &a, 4).await, dead()).await;
    assert_eq!(ask(&t.store, RetryJobs { jobs: all() }).await, Ok(vec![id(4)]));
    end(&t, run(&t, &a, 4).await, dead()).await;
    wait(&t, 10);
    assert_eq!(prune(JobState::Dead).await, Ok(3));
    // After pruning, the debounce key behaves as if it had never been used.
    edit(&t, &a, [4], None).await;
    wait(&t, 10);
    run(&t, &a, 4).await;
}

pub(super) async fn long_debounced_burst_is_cancelled_and_retried_as_a_whole(t: Subject) {
    let [a] = register(&t.store, ["a"]).await;
    edit_long(&t, &a).await;
    assert_eq!(cancel(&t, [LONG]).await.ended, [id(LONG)]);
    let burst = async |n| t.admin().with_bursts(vec![id(n)]).await.unwrap().len() as u64;
    assert_eq!((burst(LONG).await, burst(1).await), (LONG, 1));
    assert_eq!(count(&t, JobState::Cancelled).await, LONG);
    wait(&t, 10);
    assert_eq!(claim_due(&t.store, &a, 9).await, []);
    assert_eq!(retry_jobs(&t, &[LONG]).await, [id(LONG)]);
    assert_eq!(burst(LONG).await, LONG);
    assert_eq!(count(&t, JobState::Cancelled).await, 0);
    end(&t, run(&t, &a, LONG).await, Disposition::Dead("no".into())).await;
    assert_eq!(count(&t, JobState::Dead).await, LONG);
    assert_eq!(retry_jobs(&t, &[LONG]).await, [id(LONG)]);
    end(&t, run(&t, &a, LONG).await, Disposition::Succeeded("1".into())).await;
    assert_eq!(count(&t, JobState::Succeeded).await, LONG);
}

pub(super) async fn cancelling_one_replaced_job_does_not_affect_the_rest_of_a_long_burst(
    t: Subject,
) {
    let [a] = register(&t.store, ["a"]).await;
    edit_long(&t, &a).await;
    cancel(&t, [SETTLE_MAX as u64]).await;
    assert_eq!(
        ask(&t.store, RunNow { jobs: vec![id(LONG)], only_halted: false }).await,
        Ok(vec![id(LONG)])
    );
    end(&t, run(&t, &a, LONG).await, Disposition::Succeeded("1".into())).await;
    assert_eq!(count(&t, JobState::Succeeded).await, LONG - 1);
}

pub(super) async fn retry_of_a_debounced_job_covers_the_jobs_it_replaced_and_their_dependants(
    t: Subject,
) {
    let [a] = register(&t.store, ["a"]).await;
    let dependants = async || t.admin().cancelled_because_of(&[id(3)], 9).await.unwrap();
    edit(&t, &a, [1, 2, 3], None).await;
    insert(&t.store, &a, vec![unclaimed(after(9, &[(1, true)]), "a")]).await;
    cancel(&t, [2]).await;
    wait(&t, 10);
    end(&t, run(&t, &a, 3).await, Disposition::Dead("no".into())).await;
    wait(&t, 10);
    assert_eq!(dependants().await, [id(9)]);
    assert_eq!(retry_jobs(&t, &[3]).await, [id(3)]);
    assert_eq!(dependants().await, [id(9)]);
    assert_eq!(retry_jobs(&t, &[9]).await, [id(9)]);
    end(&t, run(&t, &a, 3).await, Disposition::Succeeded("3".into())).await;
    assert_eq!(recorded(&t, [1, 2]).await, [result(3), Some(Recorded::Cancelled)]);
    run(&t, &a, 9).await;
}

pub(super) async fn retrying_a_replaced_job_gives_it_the_result_of_its_replacement(t: Subject) {
    let [a] = register(&t.store, ["a"]).await;
    edit(&t, &a, [1, 2], None).await;
    insert(&t.store, &a, vec![unclaimed(after(9, &[(1, true)]), "a")]).await;
    wait(&t, 10);
    end(&t, run(&t, &a, 2).await, Disposition::Dead("no".into())).await;
    edit(&t, &a, [3], None).await;
    assert_eq!(retry_jobs(&t, &[2, 9]).await, []);
    wait(&t, 10);
    end(&t, run(&t, &a, 3).await, Disposition::Succeeded("3".into())).await;
    assert_eq!(retry_jobs(&t, &[2, 9]).await, [id(2), id(9)]);
    assert_eq!(recorded(&t, [1, 2]).await, [result(3), result(3)]);
    run(&t, &a, 9).await;
}

pub(super) async fn a_large_debounced_result_reaches_every_replaced_job(t: Subject) {
    let [a] = register(&t.store, ["a"]).await;
    edit(&t, &a, [1, 2, 3, 4, 5, 6], None).await;
    wait(&t, 10);
    let text = format!("\"{}\"", "x".repeat((1 << 20) - 2));
    end(&t, run(&t, &a, 6).await, Disposition::Succeeded(text.as_str().into())).await;
    assert_eq!(claim_due(&t.store, &a, 9).await, []);
    let outcome = Some(Recorded::Succeeded(text.into()));
    assert!(recorded(&t, [1, 2, 3, 4, 5]).await.iter().all(|it| *it == outcome));
}

pub(super) async fn a_debounced_job_that_waits_for_a_limit_is_replaced(t: Subject) {
    let [a] = register(&t.store, ["a"]).await;
    let limit = Some(Limit::new().concurrency(1));
    ask(&t.store, SetLimit { target: "l".into(), limit, is_default: false }).await.unwrap();
    let enqueue = async |mut job: JobSpec| {
        job.terms.limit = Some("l".into());
        insert(&t.store, &a, vec![unclaimed(job, "a")]).await;
        wait(&t, 10);
    };
    enqueue(spec(1)).await;
    let holder = run(&t, &a, 1).await;
    for n in [2, 3] {
        enqueue(debounced(n, "k", 10, None)).await;
        assert_eq!(claim_due(&t.store, &a, 9).await, []);
    }
    end(&t, holder, Disposition::Succeeded("1".into())).await;
    assert_eq!(brief(&claim_due(&t.store, &a, 9).await), [(id(3), 1, 1)]);
    // When a claimed job is replaced, it releases the limit's permit along with its claim.
    enqueue(debounced(4, "k", 10, None)).await;
    end(&t, run(&t, &a, 4).await, Disposition::Succeeded("4".into())).await;
    assert_eq!(recorded(&t, [2, 3]).await, [result(4), result(4)]);
}

pub(super) async fn debounced_job_does_not_inherit_the_stored_steps_of_the_job_it_replaces(
    t: Subject,
) {
    let [a] = register(&t.store, ["a"]).await;
    edit(&t, &a, [1], None).await;
    wait(&t, 10);
    let claim = run(&t, &a, 1).await;
    let step = || SaveStep::new(claim, "s", StepValue::Result("1".into()));
    assert_eq!(ask(&t.store, step()).await, Ok(Saved::Stored));
    let delay = Duration::from_secs(3_600);
    end(&t, claim, Disposition::Snoozed { delay, reason: "r".into(), kind: None }).await;
    edit(&t, &a, [2], None).await;
    assert_eq!(
        ask(&t.store, SaveStep { name: "late".into(), ..step() }).await,
        Ok(Saved::NotOwner)
    );
    wait(&t, 10);
    run(&t, &a, 2).await;
    assert_eq!(ask(&t.store, ReadSteps::all(id(2))).await, Ok(vec![]));
}
