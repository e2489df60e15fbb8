//! A node with one declared flow, and steps that write to a log.

use meshwork::MeshBuilder;
use meshwork::flows::Step;
use meshwork::prelude::*;
use meshwork::testing::TestMesh;

pub(super) use crate::waits::{Flow, HOUR, Log, Note, Paid, note};

pub(super) type Returned = Result<String, JobError>;

pub(super) trait Handler:
    AsyncFn(FlowContext, Log) -> Returned + Copy + Send + Sync + 'static
{
}

impl<F: AsyncFn(FlowContext, Log) -> Returned + Copy + Send + Sync + 'static> Handler for F {}

/// Returns a step that logs its name. Its first `failures` tries fail.
pub(super) fn flaky(cx: &FlowContext, name: &'static str, failures: usize) -> Step<String> {
    cx.step(name, async move |step| {
        let is_up = step.data::<Log>()?.add(name) > failures;
        if is_up { Ok(name.into()) } else { Err(JobError::retry("unavailable")) }
    })
}

pub(super) fn step(cx: &FlowContext, name: &'static str) -> Step<String> {
    flaky(cx, name, 0)
}

/// Returns a node whose steps have three attempts, an hour apart. A `Note` job with the text
/// `panics` or `fails` does just that, until the test adds `fixed` to the log.
pub(super) fn node(log: &Log, handler: impl Handler) -> MeshBuilder {
    let note = async |Note(text), log: Data<Log>| match (&*text, log.count("fixed")) {
        ("panics", 0) => panic!("a bug"),
        ("fails", 0) => Err(JobError::permanent("refused")),
        _ => Ok(log.add(&text).to_string()),
    };
    let flow = move |Flow, cx: FlowContext, log: Data<Log>| async move {
        handler(cx, Log::clone(&log)).await
    };
    let options = JobOptions::new().max_attempts(3).backoff_by(|_| HOUR);
    Mesh::builder("a").data(log.clone()).job(note).job_with(flow, options)
}

pub(super) async fn start(handler: impl Handler) -> (TestMesh, Ticket<Flow>, Log) {
    start_as(Enqueue::new(&Flow), handler).await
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
