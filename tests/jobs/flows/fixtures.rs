//! A node with one flow, and steps that write to a log.

use std::time::Duration;

use meshwork::MeshBuilder;
use meshwork::flows::Step;
use meshwork::prelude::*;
use meshwork::testing::TestMesh;
use serde::{Deserialize, Serialize};

pub(super) use crate::fixtures::{Flow, HOUR, Log, Note, Paid, PaidInWords, note, shared_store};

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Month(pub(super) u32);

impl Job for Month {
    const NAME: &'static str = "month";
    type Output = u32;
}

pub(super) type Returned = Result<String, JobError>;

pub(super) trait Handler:
    AsyncFn(FlowContext, Log) -> Returned + Copy + Send + Sync + 'static
{
}

impl<F: AsyncFn(FlowContext, Log) -> Returned + Copy + Send + Sync + 'static> Handler for F {}

/// Returns a step that logs its name. Its first `failures` tries fail.
pub(super) fn flaky(cx: &FlowContext, name: impl Into<String>, failures: usize) -> Step<String> {
    let name = name.into();
    cx.step(name.clone(), async move |step| {
        let is_up = step.data::<Log>()?.add(&name) > failures;
        if is_up { Ok(name.clone()) } else { Err(JobError::retry("unavailable")) }
    })
}

pub(super) fn step(cx: &FlowContext, name: impl Into<String>) -> Step<String> {
    flaky(cx, name, 0)
}

/// Returns a step whose result is the number of the flow's run.
pub(super) fn run(cx: &FlowContext) -> Step<u32> {
    cx.step("run", async |step| Ok(step.job().run()))
}

/// Waits until the log contains `line`.
pub(super) async fn until(step: &StepContext, line: &str) {
    while step.data::<Log>().unwrap().count(line) == 0 {
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
}

/// Returns a node whose steps have three attempts, an hour apart. A `Note` job with the text
/// `panics` or `fails` does just that, until the test adds `fixed` to the log.
pub(super) fn node(log: &Log, handler: impl Handler) -> MeshBuilder {
    node_named("a", log, handler)
}

pub(super) fn node_named(name: &str, log: &Log, handler: impl Handler) -> MeshBuilder {
    let note = async |Note(text), log: Data<Log>| match (&*text, log.count("fixed")) {
        ("panics", 0) => panic!("a bug"),
        ("fails", 0) => Err(JobError::permanent("refused")),
        _ => Ok(log.add(&text).to_string()),
    };
    let flow = move |Flow, cx: FlowContext, log: Data<Log>| async move {
        handler(cx, Log::clone(&log)).await
    };
    let options = JobOptions::new().max_attempts(3).backoff_by(|_| HOUR);
    Mesh::builder(name)
        .store(Store::memory())
        .data(log.clone())
        .job_with(note, JobOptions::new().max_attempts(1))
        .job_with(flow, options)
}

pub(super) async fn start(handler: impl Handler) -> (TestMesh, Ticket<Flow>, Log) {
    start_as(Enqueue::new(&Flow), handler).await
}

/// Returns a flow of the tenant `acme` with the unique key `k` and the serial key `s`. Each of its
/// steps has one attempt.
pub(super) fn keyed() -> Enqueue<Flow> {
    Enqueue::new(&Flow).tenant("acme").unique("k").serial("s").max_attempts(1)
}

pub(super) async fn start_keyed(handler: impl Handler) -> (TestMesh, Ticket<Flow>, Log) {
    start_as(keyed(), handler).await
}

pub(super) async fn start_as(
    job: Enqueue<Flow>,
    handler: impl Handler,
) -> (TestMesh, Ticket<Flow>, Log) {
    let log = Log::default();
    let test = TestMesh::start(node(&log, handler)).await.unwrap();
    let ticket = test.mesh().enqueue(job).await.unwrap();
    (test, ticket, log)
}

/// Runs the due jobs, and returns the result or the error with which the flow has finished.
pub(super) async fn result(test: &TestMesh, ticket: &Ticket<Flow>) -> String {
    test.drain().await;
    test.outcome(ticket).await.unwrap().into_result().unwrap_or_else(|error| error.to_string())
}

/// Runs the due jobs, and returns the error of the one flow that halts.
pub(super) async fn halt(test: &TestMesh) -> String {
    let mut drained = test.drain().await;
    assert_eq!(drained.halted.len(), 1, "{drained:?}");
    drained.halted.remove(0)
}

/// Lets ten hours pass, and returns the flow's result or its latest error.
pub(super) async fn finish(test: &TestMesh, flow: &Ticket<Flow>) -> String {
    for _ in 0..10 {
        test.drain().await;
        test.advance(HOUR);
    }
    match test.outcome(flow).await.map(Outcome::into_result) {
        Some(Ok(result)) => result,
        Some(Err(error)) => format!("dead: {error}"),
        None => {
            let job = test.mesh().job_details(flow.id()).await.unwrap().unwrap().summary;
            format!("{:?}: {}", job.state, job.error.unwrap())
        }
    }
}

pub(super) async fn retry(test: &TestMesh, flow: &Ticket<Flow>) -> String {
    test.mesh().retry(flow).await.unwrap();
    finish(test, flow).await
}

pub(super) async fn pay(test: &TestMesh, flow: &Ticket<Flow>, cents: u64) {
    test.mesh().signal(SendSignal::new(flow, &Paid(cents))).await.unwrap();
}
