//! Tests handlers in tokio programs: their runtime, their errors, and `TestMesh` under each kind of
//! test runtime.

use std::assert_matches;
use std::future::pending;
use std::io;
use std::time::{Duration, SystemTime};

use anyhow::Context;
use meshwork::prelude::*;
use meshwork::testing::{self, TestMesh};
use meshwork::{AnyError, AppRuntime, CallError, DurableActor, DurableContext, Handles};
use meshwork_test_support::wait::{LIMIT, eventually};
use serde::{Deserialize, Serialize};
use tokio::runtime::Builder;
use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};
use tokio::sync::oneshot;
use tokio::task::{JoinHandle, block_in_place, spawn_local};
use tokio::time::timeout;

const HOUR: Duration = Duration::from_hours(1);

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
enum Act {
    BlockInPlace,
    SpawnLocal,
    Step,
    FailOnce,
    CallActor,
    CallJob,
}

impl Job for Act {
    const NAME: &'static str = "act";
    type Output = u32;
}

#[derive(Serialize, Deserialize)]
struct Plain;

impl Job for Plain {
    const NAME: &'static str = "plain";
    type Output = u32;
}

#[derive(Serialize, Deserialize, Job)]
#[job(name = "stepped", output = u32)]
struct Stepped;

#[derive(Serialize, Deserialize)]
struct Count;

impl Job for Count {
    const NAME: &'static str = "count";
    type Output = u32;
}

#[derive(Default, Serialize, Deserialize)]
struct Counter(u32);

impl DurableActor for Counter {
    const NAME: &'static str = "counter";
}

impl Handles<Count> for Counter {
    async fn handle(&mut self, _: Count, _: &mut DurableContext<Self>) -> Result<u32, JobError> {
        self.0 += 1;
        Ok(self.0)
    }
}

async fn act(act: Act, cx: JobContext) -> Result<u32, JobError> {
    Ok(match act {
        Act::BlockInPlace => block_in_place(|| 5),
        Act::SpawnLocal => spawn_local(async { 6 }).await?,
        Act::Step => cx.mesh()?.call(Stepped).await?,
        Act::FailOnce if cx.attempt() == 1 => return Err(JobError::retry("not yet")),
        Act::FailOnce => 8,
        Act::CallActor => cx.mesh()?.call(Counter::message("a", &Count)).await?,
        Act::CallJob => cx.mesh()?.call(Enqueue::new(&Plain)).await?,
    })
}

async fn call_all(mesh: &Mesh) -> Vec<Option<u32>> {
    let mut replies = vec![mesh.call(Counter::message("a", &Count)).await.ok()];
    for act in
        [Act::CallActor, Act::BlockInPlace, Act::SpawnLocal, Act::Step, Act::FailOnce, Act::CallJob]
    {
        replies.push(mesh.call(Enqueue::new(&act)).await.ok());
    }
    replies
}

#[test]
fn a_test_mesh_agrees_with_a_real_node_under_every_runtime() {
    let node = || {
        let options = JobOptions::new().backoff(Duration::from_millis(20), HOUR);
        let node = Mesh::builder("a")
            .store(Store::memory())
            .status_socket(None)
            .slots(2)
            .actor::<Counter, Count>();
        let stepped = async |Stepped, cx: FlowContext| cx.step("step", async |_| Ok(7)).await;
        node.job_with(act, options).job(stepped).job(async |_: Plain| Ok(9))
    };
    let expected = [Some(1), Some(2), None, Some(6), Some(7), Some(8), Some(9)];
    for (kind, runtime) in [
        ("current thread", Builder::new_current_thread().enable_all().build()),
        ("paused", Builder::new_current_thread().enable_all().start_paused(true).build()),
        ("multi-thread", Builder::new_multi_thread().worker_threads(1).enable_all().build()),
    ] {
        runtime.unwrap().block_on(async {
            let test = TestMesh::start(node()).await.unwrap();
            assert_eq!(test.run_until(call_all(test.mesh())).await, expected, "{kind}");
            test.mesh().enqueue_all([(); 3].map(|()| Enqueue::new(&Act::CallJob))).await.unwrap();
            let drained = test.drain().await;
            assert_eq!(drained.succeeded, 6, "{kind}");

            let mesh = node().start_on_own_thread().await.unwrap();
            assert_eq!(call_all(&mesh).await, expected, "{kind}");
            mesh.shutdown(LIMIT).await;
        });
    }
}

#[tokio::test(start_paused = true)]
async fn test_with_a_paused_tokio_clock_skips_sleeps_but_enforces_job_timeouts() {
    for (sleep, succeeded) in [(Some(HOUR), 1), (Some(3 * HOUR), 0), (None, 0)] {
        let handler = move |_: Plain, cx: FlowContext| async move {
            cx.step("before", async |_| Ok(0)).await?;
            let work = async move |_| {
                match sleep {
                    Some(sleep) => tokio::time::sleep(sleep).await,
                    None => pending().await,
                }
                Ok(())
            };
            cx.step("work", work).backoff(HOUR, HOUR).await?;
            cx.step("after", async |_| Ok(0)).await
        };
        let node = Mesh::builder("a")
            .store(Store::memory())
            .job_with(handler, JobOptions::new().timeout(2 * HOUR));
        let test = TestMesh::start(node).await.unwrap();
        test.mesh().enqueue(Enqueue::new(&Plain)).await.unwrap();
        let drained = test.drain().await;
        assert_eq!((drained.succeeded, drained.retried.len()), (succeeded, 1 - succeeded));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_handler_runs_on_the_runtime_of_the_application() {
    async fn moved(act: Act, cx: JobContext) -> Result<u32, JobError> {
        assert!(matches!(act, Act::BlockInPlace), "unlucky");
        let count = cx.mesh()?.call(Counter::message("a", &Count)).await?;
        Ok(block_in_place(|| count))
    }
    let runtime = AppRuntime::current();
    let node =
        Mesh::builder("a").store(Store::memory()).status_socket(None).actor::<Counter, Count>();
    let node = node.job(move |act: Act, cx: JobContext| runtime.run(moved(act, cx)));
    let mesh = node.start_on_own_thread().await.unwrap();
    assert_eq!(mesh.call(Enqueue::new(&Act::BlockInPlace)).await, Ok(1));
    let error: CallError = mesh.call(Enqueue::new(&Act::Step)).await.unwrap_err();
    assert!(error.to_string().contains("handler panicked: unlucky"), "{error}");
    mesh.shutdown(LIMIT).await;
}

#[tokio::test(start_paused = true)]
async fn future_on_the_app_runtime_runs_only_while_its_caller_polls_it() {
    let (done, mut is_done) = oneshot::channel();
    let mut caller = Box::pin(AppRuntime::current().run(async move {
        tokio::time::sleep(2 * HOUR).await;
        Ok(done.send(()))
    }));
    assert!(timeout(HOUR, &mut caller).await.is_err());
    assert!(timeout(9 * HOUR, &mut is_done).await.is_err());
    drop(caller);
    assert!(is_done.await.is_err());
}

#[tokio::test]
async fn stopped_app_runtime_returns_a_retryable_error() {
    let runtime = Builder::new_current_thread().build().unwrap();
    let handle = AppRuntime::from(runtime.handle().clone());
    runtime.shutdown_background();
    assert!(handle.run(async { Ok(()) }).await.unwrap_err().is_retry());
}

#[test_macros::actix]
async fn node_accepts_jobs_but_starts_none_while_the_app_server_shuts_down() {
    async fn last(
        _: Plain,
        cx: JobContext,
        log: Data<UnboundedSender<u32>>,
    ) -> Result<u32, JobError> {
        log.send(1)?;
        cx.shutting_down().await;
        cx.mesh()?.enqueue(Enqueue::new(&Plain)).await?;
        log.send(2)?;
        Ok(0)
    }
    let (log, mut events) = unbounded_channel::<u32>();
    let node = Mesh::on(Store::memory()).slots(2).data(log.clone()).job(last);
    let mesh = node.start().await.unwrap();
    mesh.enqueue(Enqueue::new(&Plain)).await.unwrap();
    assert_eq!(events.recv().await, Some(1));
    let server = async {
        assert_eq!(mesh.drain_node(mesh.id()).await, Ok(true));
        assert_eq!([events.recv().await, events.recv().await], [Some(2), Some(3)]);
        mesh.enqueue(Enqueue::new(&Plain)).await.unwrap();
    };
    let (served, report) = mesh.serve(server, async || log.send(3), HOUR).await.unwrap();
    assert!(served.is_some() && report.finished && events.is_empty());
}

#[test_macros::actix]
async fn handler_threads_exit_when_stopped_node_is_dropped() {
    let (spawned, tasks) = std::sync::mpsc::channel::<JoinHandle<()>>();
    let node = Mesh::on(Store::memory()).actor::<Counter, Count>().job(move |_: Plain| {
        spawned.send(tokio::spawn(pending())).unwrap();
        async { Ok(0) }
    });
    let mesh = node.start().await.unwrap();
    mesh.call(Enqueue::new(&Plain)).await.unwrap();
    mesh.shutdown(LIMIT).await;
    let task = tasks.recv().unwrap();
    assert!(!task.is_finished());
    drop(mesh);
    eventually("the thread ends", async || task.is_finished()).await;
}

#[test]
fn every_kind_of_error_keeps_its_causes() {
    #[derive(Debug, thiserror::Error)]
    #[error("upload failed")]
    struct Upload(#[source] io::Error);

    let (error, text) = (|| Upload(io::Error::other("quota")), "upload failed: quota");
    let now = SystemTime::now();
    assert_eq!(JobError::from(error()), JobError::retry(text));
    assert_eq!(JobError::permanent(error()), JobError::permanent(text));
    assert_eq!(JobError::retry_after(HOUR, error()), JobError::retry_after(HOUR, text));
    assert_eq!(JobError::retry_at(now, error()), JobError::retry_at(now, text));
    assert_eq!(JobError::permanent(anyhow::Error::new(error())), JobError::permanent(text));
}

#[tokio::test]
async fn job_error_keeps_its_kind_through_anyhow() {
    async fn fail(_: Plain, error: Data<JobError>) -> anyhow::Result<u32> {
        Err(JobError::clone(&error).into_std()).context("import")
    }
    let kinds: [fn(&'static str) -> JobError; 3] =
        [JobError::retry, JobError::permanent, |text| JobError::snooze(HOUR, text)];
    for kind in kinds {
        assert_eq!(JobError::from(anyhow::Error::new(kind("busy").into_std())), kind("busy"));
        let cx = testing::context().data(kind("busy")).build();
        assert_eq!(testing::run(AnyError(fail), &Plain, &cx).await, Err(kind("import: busy")));
    }
}

#[tokio::test]
async fn job_is_retried_until_its_retry_period_has_elapsed() {
    // The number of attempts depends on the jitter.
    for (period, attempts) in [(Duration::ZERO, 1..=1), (HOUR / 60, 7..=8), (72 * HOUR, 83..=108)] {
        let fail = async |_: Plain| Err(JobError::retry("down"));
        let node = Mesh::builder("a")
            .store(Store::memory())
            .job_with(fail, JobOptions::new().retry_for(period));
        let test = TestMesh::start(node).await.unwrap();
        let (began, job) = (test.now(), Enqueue::new(&Plain));
        let ticket = test.mesh().enqueue(job).await.unwrap();
        while test.drain().await.dead.is_empty() {
            let backoff = test.assert_enqueued(&Plain).await.due_in.unwrap();
            test.advance(backoff + Duration::from_millis(1));
        }
        assert!(test.now() >= began + period);
        let outcome = test.outcome(&ticket).await;
        assert_matches!(outcome, Some(Outcome::Failed { attempts: n, .. }) if attempts.contains(&n));
    }
}
