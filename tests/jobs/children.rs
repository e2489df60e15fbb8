//! Tests enqueueing child jobs from a handler.

use std::sync::Arc;
use std::time::Duration;

use meshwork::prelude::*;
use meshwork::testing::{self, TestMesh};
use meshwork::{JobId, MeshBuilder};
use serde::{Deserialize, Serialize};
use tokio::sync::Notify;

/// Enqueues five children and one other job, and fails until its second attempt.
#[derive(Serialize, Deserialize)]
struct Parent;

impl Job for Parent {
    const NAME: &'static str = "parent";
    type Output = ();
}

#[derive(Serialize, Deserialize)]
struct Leaf(String);

impl Job for Leaf {
    const NAME: &'static str = "leaf";
    type Output = ();
}

fn leaf(name: &str) -> Enqueue<Leaf> {
    Enqueue::new(&Leaf(name.into()))
}

async fn parent(_: Parent, cx: JobContext) -> Result<(), JobError> {
    let is_repeat = cx.enqueue_detached("one", leaf("one")).await?.is_duplicate();
    assert_eq!(is_repeat, cx.attempt() > 1);
    let mut batch: Batch = ["a", "b"].into_iter().map(|name| cx.child(name, leaf(name))).collect();
    batch.push(cx.child("foreign", leaf("foreign").tenant("other")));
    batch.then(cx.child("last", leaf("last")));
    batch.push(leaf("plain"));
    cx.enqueue_batch(batch).await?;
    if is_repeat { Ok(()) } else { Err(JobError::retry("once more")) }
}

fn node() -> MeshBuilder {
    Mesh::builder("a").store(Store::memory()).job_elsewhere::<Leaf>()
}

async fn leaves(test: &TestMesh) -> Vec<String> {
    let leaves = test.enqueued::<Leaf>().await.into_iter();
    leaves.map(|it| format!("{} of {}", it.job.0, it.summary.tenant)).collect()
}

#[test_macros::actix]
async fn retried_parent_does_not_enqueue_its_children_again() {
    let test = TestMesh::start(node().job(parent)).await.unwrap();
    test.mesh().enqueue(Enqueue::new(&Parent).tenant("acme")).await.unwrap();
    assert_eq!(test.drain().await.retried, ["once more"]);
    test.advance(Duration::from_secs(60));
    assert_eq!(test.drain().await.succeeded, 1);
    let children = ["one of acme", "a of acme", "b of acme", "foreign of other", "last of acme"];
    assert_eq!(leaves(&test).await, [&children[..], &["plain of acme"; 2]].concat());
}

#[test_macros::actix]
async fn test_context_enqueues_children_with_stable_ids() {
    let test = TestMesh::start(node()).await.unwrap();
    let id: JobId = "01890a5d-ac96-774b-bcce-b302099a8057".parse().unwrap();
    let cx = test.context().id(id).tenant("acme").build();
    assert!(testing::run(parent, &Parent, &cx).await.is_err());
    assert_eq!(leaves(&test).await.len(), 6);
    assert_eq!(
        test.assert_enqueued(&Leaf("one".into())).await.id.to_string(),
        "01890a5d-ac96-715f-a6a9-ec7640eae212"
    );
    let error = testing::context().build().enqueue_batch(Batch::new()).await.unwrap_err();
    assert!(error.to_string().contains("TestMesh::context"), "{error}");
}

#[test_macros::actix]
async fn handler_can_enqueue_a_batch_while_its_node_drains() {
    let folder = tempfile::tempdir().unwrap();
    let store = Store::sqlite(folder.path().join("jobs.db"));
    let late = async |_: Parent, begun: Data<Arc<Notify>>, cx: JobContext| {
        begun.notify_one();
        cx.shutting_down().await;
        // Wait for the drain to start, at which point the node rejects jobs from tasks other than
        // handlers.
        let mesh = cx.mesh()?;
        actix::spawn(async move { while mesh.enqueue(leaf("before the drain")).await.is_ok() {} })
            .await?;
        cx.enqueue_batch(Batch::new().with(cx.child("late", leaf("late")))).await?;
        Ok::<_, JobError>(())
    };
    let begun = Arc::new(Notify::new());
    let mesh = node().store(store.clone()).data(begun.clone()).job(late).start().await.unwrap();
    let parent = mesh.enqueue(Enqueue::new(&Parent)).await.unwrap();
    begun.notified().await;
    mesh.shutdown(Duration::from_secs(60)).await;
    let client = meshwork::Client::connect(store).await.unwrap();
    let rows = client.lookup(vec![parent.id(), parent.id().child("late")]).await.unwrap();
    let states: Vec<_> = rows.iter().map(|row| row.state.name()).collect();
    assert_eq!(states, ["succeeded", "queued"]);
}
