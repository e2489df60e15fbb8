//! Tests failure handlers.

use std::assert_matches;
use std::time::Duration;

use meshwork::prelude::*;
use meshwork::testing::TestMesh;
use meshwork::{Failure, MeshBuilder};
use serde::{Deserialize, Serialize};

use crate::fixtures::{HOUR, Log};

/// A job that ends as its text says, until the log has the line `fixed`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct Export(String);

impl Job for Export {
    const NAME: &'static str = "export";
    const QUEUE: &'static str = "exports";
    type Output = ();
}

async fn export(Export(end): Export, log: Data<Log>) -> Result<(), JobError> {
    match (&*end, log.count("fixed")) {
        ("fails", 0) => Err(JobError::permanent("refused")),
        ("retries", 0) => Err(JobError::retry("unavailable")),
        ("panics", 0) => panic!("a bug"),
        ("hangs", 0) => std::future::pending().await,
        _ => Ok(()),
    }
}

async fn apologise(it: Failure<Export>, cx: JobContext, log: Data<Log>) -> Result<(), JobError> {
    log.add(&format!("{} {} of {}: {}", it.id, it.job.0, cx.tenant(), it.error));
    Ok(())
}

fn node(log: &Log) -> MeshBuilder {
    Mesh::builder("a").store(Store::memory()).data(log.clone()).job(apologise)
}

#[test_macros::actix]
async fn failure_handler_runs_once_for_each_kind_of_death() {
    let log = Log::default();
    let options = JobOptions::new().max_attempts(2);
    let test = TestMesh::start(node(&log).job_with(export, options)).await.unwrap();
    let job = |end: &str| Enqueue::new(&Export(end.into())).tenant("acme");
    for (job, end, error) in [
        (job("fails"), "fails", "refused"),
        (job("retries"), "retries", "unavailable"),
        (job("panics"), "panics", "a bug"),
        (job("hangs").timeout(Duration::from_millis(10)), "hangs", "timed out"),
        (job("late").run_after(HOUR).expires_in(HOUR / 2), "late", "expired"),
    ] {
        let id = test.mesh().enqueue(job).await.unwrap().id();
        for _ in 0..3 {
            test.drain().await;
            test.advance(HOUR);
        }
        let [line] = &log.take()[..] else { panic!("{end} is not reported once") };
        assert!(
            line.starts_with(&format!("{id} {end} of acme: ")) && line.contains(error),
            "{line}"
        );
    }
}

#[test_macros::actix]
async fn dead_flow_stays_retryable_and_a_halt_is_not_reported() {
    let log = Log::default();
    let flow = async |job: Export, cx: FlowContext| {
        assert_ne!(job.0, "halts");
        cx.step("work", async move |step| export(job.clone(), step.data()?).await).await
    };
    let test = TestMesh::start(node(&log).job(flow)).await.unwrap();
    test.mesh().enqueue(Export("halts".into())).await.unwrap();
    let ticket = test.mesh().enqueue(Export("fails".into())).await.unwrap();
    let report = format!("{} fails of default: refused", ticket.id());
    test.drain().await;
    test.mesh().retry(&ticket).await.unwrap();
    test.drain().await;
    assert_eq!(log.take(), [report.clone(), report]);

    log.add("fixed");
    test.mesh().retry(&ticket).await.unwrap();
    test.drain().await;
    assert_eq!(test.outcome(&ticket).await, Some(Outcome::Succeeded(())));
    assert_eq!(log.take(), ["fixed"]);
}

#[test_macros::actix]
async fn failure_handler_without_its_job_is_refused() {
    let Err(error) = node(&Log::default()).start().await else { panic!("the node has started") };
    assert_matches!(&error, StartError::Registration { name, problem }
            if name == "export#failure" && problem.contains("`export`, which is not registered"),
        "{error}");
}
