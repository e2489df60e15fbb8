//! Tests the features around a handler: shutdown notification, custom backoff, hooks, trace context
//! and progress reports.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::StreamExt;
use meshwork::handlers::{AttemptHook, AttemptResult};
use meshwork::jobs::TraceContext;
use meshwork::monitoring::JobEvent;
use meshwork::prelude::*;
use meshwork::{JobId, MeshBuilder};
use serde::{Deserialize, Serialize};
use tokio::sync::{Notify, Semaphore, mpsc};

/// A job whose text selects its behaviour. By default, it returns its attempt number.
#[derive(Serialize, Deserialize)]
struct Act(String);

impl Job for Act {
    const NAME: &'static str = "act";
    type Output = u32;
}

/// Notified when a long-running handler has started.
type Begun = Arc<Notify>;

async fn act(Act(how): Act, begun: Data<Begun>, cx: JobContext) -> Result<u32, JobError> {
    match how.as_str() {
        "fails once" if cx.attempt() == 1 => Err(JobError::retry("not yet")),
        "hangs once" if cx.attempt() == 1 => std::future::pending().await,
        "fails" => Err(JobError::permanent("never")),
        "panics" => panic!("thirteen"),
        "snoozes" => Err(JobError::snooze(Duration::from_secs(3_600), "not paid")),
        "stays" => {
            begun.notify_one();
            std::future::pending().await
        }
        "leaves off" if cx.node().as_str() == "first" => {
            begun.notify_one();
            cx.shutting_down().await;
            assert!(cx.is_shutting_down());
            Err(JobError::snooze(Duration::ZERO, "the node shuts down"))
        }
        _ => Ok(cx.attempt()),
    }
}

fn node(name: &str) -> (MeshBuilder, Begun) {
    let begun = Begun::default();
    (Mesh::builder(name).store(Store::memory()).data(begun.clone()), begun)
}

async fn outcome(mesh: &Mesh, job: Enqueue<Act>) -> Outcome<u32> {
    let ticket = mesh.enqueue(job).await.unwrap();
    mesh.outcome(&ticket).await.unwrap()
}

fn job(how: &str) -> Enqueue<Act> {
    Enqueue::new(&Act(how.into()))
}

#[test_macros::actix]
async fn job_snoozed_at_shutdown_resumes_elsewhere_without_using_attempt() {
    let folder = tempfile::tempdir().unwrap();
    let store = || Store::sqlite(folder.path().join("jobs.db"));
    let (first, begun) = node("first");
    let first = first.store(store()).job(act).start().await.unwrap();
    let ticket = first.enqueue(job("leaves off").max_attempts(1)).await.unwrap();
    begun.notified().await;
    let report = first.shutdown(Duration::from_secs(60)).await;
    assert!(report.finished, "it has returned by itself");
    let second = node("second").0.store(store()).job(act).start().await.unwrap();
    assert_eq!(second.outcome(&ticket).await.unwrap(), Outcome::Succeeded(1));
    second.shutdown(Duration::ZERO).await;
}

#[test_macros::actix]
async fn a_snooze_is_not_reported_or_counted_as_a_failure() {
    let mesh = node("a").0.job(act).start().await.unwrap();
    let mut events = mesh.job_events(64);
    let ticket = mesh.enqueue(job("snoozes")).await.unwrap();
    let error = loop {
        if let Some(Delivery::Event(JobEvent::Ended { error, .. })) = events.next().await {
            break error;
        }
    };
    let record = mesh.job_details(ticket.id()).await.unwrap().unwrap();
    assert_eq!(record.summary.state, meshwork::admin::JobState::Scheduled);
    assert_eq!((error, record.summary.error, record.errors), (None, None, vec![]));
    assert_eq!((mesh.metrics().jobs_retried, mesh.metrics().jobs_failed), (0, 0));
    mesh.shutdown(Duration::ZERO).await;
}

/// A job that waits for a semaphore, enqueues another job, and returns the new job's id.
#[derive(Serialize, Deserialize)]
struct FollowUp;

impl Job for FollowUp {
    const NAME: &'static str = "follow-up";
    type Output = JobId;
}

async fn follow_up(
    _: FollowUp,
    begun: Data<Begun>,
    go_on: Data<Arc<Semaphore>>,
    cx: JobContext,
) -> Result<JobId, JobError> {
    begun.notify_one();
    go_on.acquire().await?.forget();
    Ok(cx.enqueue(job("succeeds")).await?.id())
}

#[test_macros::actix]
async fn job_enqueued_by_handler_during_shutdown_runs_elsewhere() {
    let folder = tempfile::tempdir().unwrap();
    let store = || Store::sqlite(folder.path().join("jobs.db"));
    let (first, begun) = node("first");
    let go_on = Arc::new(Semaphore::new(0));
    let first = first.store(store()).data(go_on.clone()).job(act).job(follow_up);
    let first = first.start().await.unwrap();
    let ticket = first.enqueue(Enqueue::new(&FollowUp).max_attempts(1)).await.unwrap();
    begun.notified().await;
    let closed = async {
        // Clones share an id, so the loop creates at most one job.
        let outside = job("succeeds");
        while !matches!(first.enqueue(outside.clone()).await, Err(EnqueueError::Stopping)) {}
        go_on.add_permits(1);
    };
    let (report, ()) = tokio::join!(first.shutdown(Duration::from_secs(60)), closed);
    assert!(report.finished, "{report:?}");
    let second = node("second").0.store(store()).job(act).start().await.unwrap();
    let next = second.outcome(&ticket).await.unwrap().into_result().unwrap();
    let next = second.outcome(&Ticket::<Act>::of(next)).await.unwrap();
    assert_eq!(next, Outcome::Succeeded(1));
    second.shutdown(Duration::ZERO).await;
}

#[test_macros::actix]
async fn custom_backoff_applies_to_failures_and_timeouts() {
    let asked = Arc::new(Mutex::new(Vec::new()));
    let ask = asked.clone();
    // The retry policy's backoff is so long that the test would time out if it were used.
    let options = JobOptions::new().timeout(Duration::from_millis(100));
    let options = options.backoff(Duration::from_secs(3_600), Duration::MAX).backoff_by(move |n| {
        ask.lock().unwrap().push(n);
        Duration::ZERO
    });
    let mesh = node("worker-1").0.job_with(act, options).start().await.unwrap();
    for how in ["fails once", "hangs once"] {
        let attempts = outcome(&mesh, job(how)).await.into_result().unwrap();
        assert!(attempts > 1, "it {how}");
        let asked = std::mem::take(&mut *asked.lock().unwrap());
        assert_eq!(asked, (1..attempts).collect::<Vec<u32>>(), "once after each that failed");
    }
    let own = job("fails once").backoff(Duration::ZERO, Duration::ZERO);
    outcome(&mesh, own).await.into_result().unwrap();
    assert!(asked.lock().unwrap().is_empty(), "a job's own goes first");
    mesh.shutdown(Duration::ZERO).await;
}

/// A hook that records each call and then panics.
struct RecordingHook(Arc<Mutex<Vec<String>>>);

impl AttemptHook for RecordingHook {
    fn before(&self, cx: &JobContext) {
        self.0.lock().unwrap().push(format!("{} {} begins", cx.handler(), cx.attempt()));
        panic!("after a begin");
    }

    fn after(&self, _: &JobContext, result: AttemptResult<'_>, ran: Duration) {
        assert!(ran < Duration::from_secs(60));
        self.0.lock().unwrap().push(result.name().into());
        panic!("after an end");
    }
}

#[test_macros::actix]
async fn hooks_run_before_and_after_every_attempt_despite_panics() {
    let noted = Arc::new(Mutex::new(Vec::new()));
    let (mesh, begun) = node("worker-1");
    let options = JobOptions::new().max_attempts(1);
    let mesh =
        mesh.hook(RecordingHook(noted.clone())).job_with(act, options).start().await.unwrap();
    let told = || std::mem::take(&mut *noted.lock().unwrap());
    let ends = [
        (job("succeeds"), "succeeded"),
        (job("fails once"), "failed"),
        (job("fails"), "failed for good"),
        (job("panics"), "panicked"),
        (job("hangs once").timeout(Duration::from_millis(50)), "timed out"),
    ];
    for (job, result) in ends {
        outcome(&mesh, job).await;
        assert_eq!(told(), ["act 1 begins", result]);
    }
    mesh.enqueue(job("stays")).await.unwrap();
    begun.notified().await;
    mesh.shutdown(Duration::ZERO).await;
    assert_eq!(told(), ["act 1 begins", "cut off"]);
}

/// A job that starts a chain of this many further `Relay` jobs.
#[derive(Serialize, Deserialize)]
struct Relay(u32);

impl Job for Relay {
    const NAME: &'static str = "relay";
    type Output = ();
}

type Traces = mpsc::UnboundedSender<Option<TraceContext>>;

async fn relay(Relay(left): Relay, seen: Data<Traces>, cx: JobContext) -> Result<(), JobError> {
    seen.send(cx.trace_context().cloned())?;
    if left > 0 {
        cx.enqueue(Enqueue::new(&Relay(left - 1))).await?;
    }
    Ok(())
}

#[test_macros::actix]
async fn trace_context_propagates_to_enqueued_jobs() {
    let folder = tempfile::tempdir().unwrap();
    let (traces, mut seen) = mpsc::unbounded_channel::<Option<TraceContext>>();
    let mesh = Mesh::builder("worker-1").store(Store::sqlite(folder.path().join("jobs.db")));
    let mesh = mesh.data::<Traces>(traces).job(relay).start().await.unwrap();
    let parent = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01";
    let traced = Enqueue::new(&Relay(2)).trace_context(parent, "vendor=1");
    mesh.enqueue(traced).await.unwrap();
    for _ in 0..3 {
        let trace = seen.recv().await.unwrap().unwrap();
        assert_eq!((trace.traceparent(), trace.tracestate()), (parent, "vendor=1"));
    }
    let invalid = Enqueue::new(&Relay(0)).trace_context("no trace", "vendor=1");
    mesh.enqueue(invalid).await.unwrap();
    assert_eq!(seen.recv().await.unwrap(), None);
    mesh.shutdown(Duration::from_secs(10)).await;
}

const STEPS: u64 = 10_000;

async fn count(_: Relay, cx: JobContext) -> Result<(), JobError> {
    (1..=STEPS).for_each(|step| cx.progress(step, STEPS, "counting"));
    std::future::pending().await
}

#[test_macros::actix]
async fn lookup_returns_latest_progress_of_running_job() {
    let mesh = Mesh::builder("worker-1").store(Store::memory()).job(count).start().await.unwrap();
    let mut events = mesh.job_events(64);
    let ticket = mesh.enqueue(Enqueue::new(&Relay(0))).await.unwrap();
    let mut told = 0;
    let last = loop {
        let Delivery::Event(event) = events.next().await.unwrap() else { continue };
        let JobEvent::Progressed { job, progress } = event else { continue };
        assert_eq!(job, ticket.id());
        told += 1;
        if progress.done == STEPS {
            break progress;
        }
    };
    assert!(told < 10, "{told} writes, and one a second is enough");
    assert_eq!(last.to_string(), "10000/10000 counting");
    let rows = mesh.lookup(vec![ticket.id()]).await.unwrap();
    assert_eq!(rows[0].progress, Some(last));
    mesh.shutdown(Duration::ZERO).await;
}
