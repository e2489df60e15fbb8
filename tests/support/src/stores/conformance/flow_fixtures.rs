//! Helpers shared by the conformance cases for flows.

use std::time::Duration;

use meshwork_protocol::id::{JobId, Owner};
use meshwork_protocol::job::{Claim, ClaimedJob, Disposition, JobSpec};
use meshwork_protocol::store::flows::mailbox::{ChildKind, ReadMailbox};
use meshwork_protocol::store::flows::signals::{PostSignal, Posted, Receiver};
use meshwork_protocol::store::*;

use super::fixtures::ended;
use crate::stores::*;

pub(super) const MS: Duration = Duration::from_millis(1);

/// Registers a node, and starts job 1 on it.
pub(super) async fn running(t: &Subject) -> Owner {
    let [a] = register(&t.store, ["a"]).await;
    insert(&t.store, &a, vec![NewJob { start: true, ..claimed(1, &a) }]).await;
    a
}

pub(super) async fn send(t: &Subject, name: &str, n: u64) -> Posted {
    ask(&t.store, signal(1, name, n)).await.unwrap()
}

pub(super) async fn poll(
    t: &Subject,
    claim: Claim,
    name: &str,
    sources: &[&str],
    ms: Option<u64>,
) -> Saved {
    ask(&t.store, SaveStep::new(claim, name, wait(sources, ms, 1_000))).await.unwrap()
}

pub(super) fn answered(source: &str, values: &str) -> Saved {
    Saved::Answered(format!(r#"{{"source":"{source}","values":[{values}]}}"#).into())
}

pub(super) async fn tie(
    t: &Subject,
    claim: Claim,
    name: &str,
    tie: ChildKind,
    jobs: Vec<JobSpec>,
) -> Saved {
    let jobs = jobs.into_iter().map(|job| unclaimed(job, "a")).collect();
    let step = SaveStep::new(claim, name, StepValue::Result("0".into()));
    ask(&t.store, SaveStep { jobs, child_kind: tie, ..step }).await.unwrap()
}

pub(super) async fn snooze(t: &Subject, claim: Claim) {
    let disposition =
        Disposition::Snoozed { delay: 1_000_000 * MS, reason: "waits".into(), kind: None };
    assert_eq!(finish(&t.store, vec![FinishedAttempt { claim, disposition }]).await, [true]);
}

/// Starts all due jobs.
pub(super) async fn run(t: &Subject, owner: &Owner) -> Vec<JobId> {
    let jobs = claim_due(&t.store, owner, 99).await;
    start(&t.store, owner, jobs.iter().map(ClaimedJob::claim).collect()).await;
    jobs.iter().map(|job| job.spec.id).collect()
}

pub(super) async fn pending(t: &Subject) -> Vec<String> {
    let mail = ask(&t.store, ReadMailbox { job: id(1) }).await.unwrap().into_iter();
    mail.filter(|it| it.pending).map(|it| format!("{} {}", it.source.0, it.id)).collect()
}

/// Registers a node, inserts `jobs` and starts those that are due.
pub(super) async fn begin(t: &Subject, jobs: impl IntoIterator<Item = JobSpec>) -> Owner {
    let [a] = register(&t.store, ["a"]).await;
    insert(&t.store, &a, jobs.into_iter().map(|job| unclaimed(job, "a")).collect()).await;
    run(t, &a).await;
    a
}

/// Ends the first attempt of a job with a permanent error.
pub(super) async fn die(t: &Subject, n: u64) {
    assert_eq!(finish(&t.store, vec![ended(n, Disposition::Dead("no".into()))]).await, [true]);
}

pub(super) async fn delete(t: &Subject, n: u64) {
    assert_eq!(ask(&t.store, Delete { jobs: vec![id(n)] }).await, Ok(vec![id(n)]));
}

/// Retries job `n` as an operator would, and returns `true` if it was requeued.
pub(super) async fn retry(t: &Subject, n: u64) -> bool {
    ask(&t.store, RetryJobs { jobs: vec![id(n)] }).await.unwrap() == [id(n)]
}

/// Checks that the jobs become due one at a time, each after the previous one has succeeded.
pub(super) async fn run_in_order(t: &Subject, owner: &Owner, jobs: &[u64]) {
    for &n in jobs {
        assert_eq!(run(t, owner).await, [id(n)], "{n} of {jobs:?}");
        assert_eq!(finish(&t.store, vec![succeeded(n, 1)]).await, [true]);
    }
}

/// Returns a signal named `a`, with id and payload `n`, addressed to the holder of the unique key
/// `k`.
pub(super) fn keyed(n: u64) -> PostSignal {
    let JobSpec { handler, tenant, .. } = spec(0);
    PostSignal { to: Receiver::Holder { handler, tenant, unique: "k".into() }, ..signal(0, "a", n) }
}
