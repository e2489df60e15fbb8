//! Converts flows in flight from `JobContext` to `FlowContext`, and rolls that back.
#![allow(deprecated, reason = "the flows begin with the steps of `JobContext`")]

use futures_util::TryStreamExt;
use meshwork::live::OutputUpdate;
use meshwork::prelude::*;
use meshwork::{JobId, MeshBuilder};
use meshwork_test_support::wait::eventually;

use super::fixtures::*;
use crate::waits::{self, shared_store};

async fn before(cx: JobContext) -> Returned {
    cx.emit("loose").await?;
    let card = cx.step("card", async { Err::<(), _>(JobError::retry("declined")) }).await;
    let wallet: String = cx.step("wallet", async { Ok("old wallet".into()) }).await?;
    cx.start_child("child", note("child")).await?;
    cx.receive::<Paid>("paid", HOUR).await?;
    Ok(format!("unconverted: {card:?} {wallet}"))
}

async fn after(cx: FlowContext, _: Log) -> Returned {
    let card = step(&cx, "card").await.unwrap_err();
    let wallet = step(&cx, "wallet").await?;
    let child = cx.start_child("child", note("child")).await?;
    cx.receive::<Paid>("paid", HOUR).await?;
    cx.outcome("outcome", &child).await?;
    Ok(format!("{card}, {wallet}, {}", flaky(&cx, "ship", 1).await?))
}

async fn stop_after(mesh: Mesh, flow: JobId, error: &str) {
    eventually(error, async || {
        let jobs = mesh.search(&Default::default(), None, 9).await.unwrap().jobs;
        let job = jobs.into_iter().find(|it| it.id == flow).unwrap();
        job.waiting.or(job.error).is_some_and(|it| it.contains(error))
    })
    .await;
    mesh.shutdown(HOUR).await;
}

#[test_macros::actix]
async fn converted_flow_keeps_its_results_failures_and_output_and_halts_after_a_rollback() {
    let (log, store) = (Log::default(), shared_store());
    let deploy = async |node: MeshBuilder| {
        node.bind("127.0.0.1:0").store(store.clone()).start().await.unwrap()
    };
    let mesh = deploy(waits::node("a", &log, before)).await;
    let flow = mesh.enqueue(Enqueue::new(&Flow)).await.unwrap();
    stop_after(mesh, flow.id(), "waiting for the signal").await;

    let mesh = deploy(node(&log, after)).await;
    mesh.signal(SendSignal::new(&flow, &Paid(1))).await.unwrap();
    stop_after(mesh, flow.id(), "`ship` failed").await;

    let mesh = deploy(waits::node("a", &log, before)).await;
    mesh.run_now(vec![flow.id()]).await.unwrap();
    stop_after(mesh, flow.id(), "deploy the converted handler").await;

    let mesh = deploy(node(&log, after)).await;
    mesh.retry(&flow).await.unwrap();
    assert_eq!(
        mesh.outcome(&flow).await.unwrap().succeeded().unwrap(),
        "declined, old wallet, ship"
    );
    assert_eq!(log.take(), ["child", "ship", "ship"]);
    let output: Vec<_> = mesh.output::<String, _>(&flow, 0).try_collect().await.unwrap();
    assert!(
        matches!(output[0], OutputUpdate::Item(_))
            && !output.iter().any(|it| matches!(it, OutputUpdate::Reset(_)))
    );
    mesh.shutdown(HOUR).await;
}
