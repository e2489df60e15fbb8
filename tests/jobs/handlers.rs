//! Tests the API that handlers rely on: errors, ordering, access to the node, data provided after
//! startup, and the testing tools.

use std::error::Error;
use std::sync::Mutex;
use std::time::Duration;

use anyhow::Context;
use meshwork::prelude::*;
use meshwork::testing::{self, TestMesh};
use serde::{Deserialize, Serialize};
use serde_json::json;

const HOUR: Duration = Duration::from_secs(3_600);

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Step(u32);

impl Job for Step {
    const NAME: &'static str = "step";
    type Output = u32;
}

#[test]
fn question_mark_converts_any_error_and_keeps_causes() {
    let fail = |Step(kind)| {
        let parsed = "x".parse::<u32>();
        Ok(match kind {
            0 => parsed?,
            1 => parsed.context("the price")?,
            2 => parsed.map_err(Box::<dyn Error + Send + Sync>::from)?,
            _ => parsed.ok().ok_or("none")?,
        })
    };
    let errors = [0, 1, 2, 3]
        .map(|n| testing::run_blocking(fail, &Step(n), &testing::context().build()).unwrap_err());
    let invalid = "invalid digit found in string";
    assert_eq!(
        errors,
        [invalid, &format!("the price: {invalid}"), invalid, "none"].map(JobError::retry)
    );
}

#[cfg(feature = "sqlite")]
#[test_macros::actix]
async fn equal_priority_jobs_start_in_fifo_order_beyond_deque_capacity() {
    let folder = tempfile::tempdir().unwrap();
    for store in [Store::memory(), Store::sqlite(folder.path().join("jobs.db"))] {
        let count = async |_: Step, begun: Data<Mutex<u32>>| {
            tokio::time::sleep(Duration::from_millis(1)).await;
            let mut begun = begun.lock().unwrap();
            *begun += 1;
            Ok(*begun)
        };
        let mesh = Mesh::builder("a").store(store).slots(1).data(Mutex::new(0_u32)).job(count);
        let mesh = mesh.start().await.unwrap();
        let mut tickets =
            mesh.enqueue_all((0..200).map(|n| Enqueue::new(&Step(n)).key("k"))).await.unwrap();
        for n in 200..400 {
            tickets.push(mesh.enqueue(Enqueue::new(&Step(n))).await.unwrap());
        }
        let mut positions = Vec::new();
        for ticket in &tickets {
            positions.push(mesh.outcome(ticket).await.unwrap().into_result().unwrap());
        }
        assert!(positions.is_sorted(), "{positions:?}");
        mesh.shutdown(HOUR).await;
    }
}

#[test_macros::actix]
async fn handler_waits_for_data_that_is_provided_after_the_node_has_started() {
    struct State(Mesh);
    let step = async |_: Step, state: Data<State>, cx: JobContext| {
        assert_eq!(cx.mesh()?.id(), state.0.id());
        Ok(cx.attempt())
    };
    let options = JobOptions::new().timeout(Duration::from_secs(2));
    let mesh = Mesh::builder("a")
        .store(Store::memory())
        .buffer(1)
        .bind("localhost:0")
        .data_later::<State>()
        .job_with(step, options);
    let mesh = mesh.start().await.unwrap();
    let ticket = mesh.enqueue(Enqueue::new(&Step(0))).await.unwrap();
    assert_eq!(mesh.outcome_within(&ticket, Duration::from_secs(6)).await, Ok(None));
    mesh.provide(State(mesh.clone()));
    assert_eq!(mesh.outcome(&ticket).await, Ok(Outcome::Succeeded(1)));
}

async fn step(Step(n): Step, cx: JobContext) -> Result<u32, JobError> {
    match (n, cx.attempt()) {
        (1, 1) => Err(JobError::retry_after(HOUR, "not now")),
        (2, _) => panic!("never"),
        (3, _) => Ok(cx.enqueue(Enqueue::new(&Step(0))).await.map(|_| 3)?),
        (4, _) => Err(JobError::snooze(9 * HOUR, "later")),
        _ => Ok(n),
    }
}

#[tokio::test]
async fn test_mesh_applies_node_rules_on_simulated_clock() {
    let test = TestMesh::start(Mesh::builder("a").seed("no-such-host:1").job(step)).await.unwrap();
    let enqueue = async |job| test.mesh().enqueue(job).await.unwrap();
    let retried = enqueue(Enqueue::new(&Step(1)).key("k").priority(2)).await;
    let follows = enqueue(Enqueue::new(&Step(3)).after(&retried)).await;
    let expires =
        enqueue(Enqueue::new(&Step(5)).run_at(test.now() + HOUR).expires_in(HOUR / 2)).await;
    test.mesh().enqueue_all([2, 4].map(|n| Enqueue::new(&Step(n)).max_attempts(1))).await.unwrap();

    let first = test.drain().await;
    assert_eq!(
        [first.retried, first.snoozed, first.dead],
        [["not now"], ["later"], ["handler panicked: never"]]
    );
    let waiting: Vec<_> = test.enqueued::<Step>().await.iter().map(|it| it.job.0).collect();
    assert_eq!(waiting, [1, 3, 5, 4]);
    test.advance(HOUR - Duration::from_millis(1));
    assert_eq!((test.drain().await.succeeded, test.outcome(&retried).await), (0, None));
    test.advance(Duration::from_millis(1));
    assert_eq!(test.drain().await.succeeded, 3);
    assert_eq!(test.mesh().outcome(&follows).await, Ok(Outcome::Succeeded(3)));
    assert_eq!(test.outcome(&expires).await, Some(Outcome::Expired));

    let record = json!(test.mesh().job_details(retried.id()).await.unwrap());
    let told =
        ["/handler", "/key", "/priority", "/tenant", "/arguments", "/result", "/errors/0/error"];
    assert_eq!(
        json!(told.map(|it| record.pointer(it))),
        json!(["step", "k", 2, "default", 1, 1, "not now"])
    );
    assert_eq!(json!(test.mesh().counts().await.unwrap())["succeeded"], 3);
}

#[test_macros::actix]
#[should_panic(
    expected = "expected exactly one unfinished `step` job with arguments 7, found: [0]"
)]
async fn failed_assert_enqueued_lists_actual_jobs() {
    let test = TestMesh::start(Mesh::builder("a").job(step)).await.unwrap();
    testing::run(step, &Step(3), &test.context().build()).await.unwrap();
    test.assert_enqueued(&Step(7)).await;
}

#[cfg(all(target_os = "linux", feature = "postgres"))]
#[test_macros::actix]
async fn test_mesh_accepts_production_builder_without_using_its_resources() {
    let folder = tempfile::tempdir().unwrap();
    let node = || {
        Mesh::builder("a")
            .store(Store::memory())
            .passes(meshwork::passes::Passes::builder(folder.path()))
    };
    let transacted = async |_: Step, _: meshwork::PgTransaction| Ok(0);
    for node in [node().job(transacted), node().job_in_workers::<Step>(JobOptions::new())] {
        let test = TestMesh::start(node).await.unwrap();
        test.mesh().enqueue(Enqueue::new(&Step(0))).await.unwrap();
        test.drain().await;
        assert_eq!(test.assert_enqueued(&Step(0)).await.attempts, 0);
    }
    assert_eq!(folder.path().read_dir().unwrap().count(), 0);
}
