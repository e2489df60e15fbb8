//! Tests flows whose handler changes its version.

use meshwork::admin::JobState;
use meshwork::prelude::*;
use meshwork_test_support::wait::eventually;

use super::fixtures::*;

#[test_macros::actix]
async fn flow_keeps_its_version_and_does_not_run_on_a_node_with_an_older_one() {
    let store = shared_store();
    let deploy = async |version| {
        let flow = async |Flow, cx: FlowContext| {
            cx.receive::<Paid>("paid", HOUR).await.map(|_| cx.version().to_string())
        };
        let node = Mesh::builder("a").bind("127.0.0.1:0").store(store.clone());
        node.job_with(flow, JobOptions::new().version(version)).start().await.unwrap()
    };
    let mut tickets = Vec::new();
    for version in [0, 2] {
        let mesh = deploy(version).await;
        tickets.push(mesh.enqueue(Enqueue::new(&Flow)).await.unwrap());
        let waiting = async || mesh.counts().await.unwrap().of(JobState::Scheduled);
        eventually("it waits", async || waiting().await == tickets.len() as u64).await;
        mesh.shutdown(HOUR).await;
    }
    let older = deploy(1).await;
    for ticket in &tickets {
        older.signal(SendSignal::new(ticket, &Paid(1))).await.unwrap();
    }
    assert_eq!(older.outcome(&tickets[0]).await, Ok(Outcome::Succeeded("0".into())));
    eventually("the newer flow halts", async || {
        let error = older.lookup(vec![tickets[1].id()]).await.unwrap().remove(0).last_error;
        error.is_some_and(|it| it.ends_with("deploy the newer version"))
    })
    .await;
    older.shutdown(HOUR).await;
    let newer = deploy(3).await;
    assert_eq!(newer.retry(&tickets[1]).await, Ok(true));
    assert_eq!(newer.outcome(&tickets[1]).await, Ok(Outcome::Succeeded("2".into())));
}

#[test_macros::actix]
async fn deadline_is_reset_when_a_rollback_to_an_older_version_halts_the_flow() {
    let store = shared_store();
    let deploy = async |version| {
        let flow = async |Flow, cx: FlowContext| {
            cx.deadline(HOUR).await?;
            cx.receive::<Paid>("paid", HOUR).await.map(|_| String::new())
        };
        let node = Mesh::builder("a").bind("127.0.0.1:0").store(store.clone());
        node.job_with(flow, JobOptions::new().version(version)).start().await.unwrap()
    };
    let newer = deploy(1).await;
    let ticket = newer.enqueue(Enqueue::new(&Flow)).await.unwrap();
    let steps = async |mesh: &Mesh| -> Vec<String> {
        mesh.steps(ticket.id()).await.unwrap().iter().map(|it| it.name.to_string()).collect()
    };
    eventually("it waits", async || steps(&newer).await == ["(deadline)", "paid"]).await;
    newer.shutdown(HOUR).await;
    let older = deploy(0).await;
    older.signal(SendSignal::new(&ticket, &Paid(1))).await.unwrap();
    eventually("it has no deadline", async || steps(&older).await == ["paid"]).await;
}
