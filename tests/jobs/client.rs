//! Tests `Client`, which enqueues jobs without a node.

use std::assert_matches;

use meshwork::Client;
use meshwork::jobs::UntypedEnqueue;
use meshwork::prelude::*;
use meshwork::testing::TestMesh;

#[test]
fn a_client_works_on_plain_tokio_with_sqlite() {
    let folder = tempfile::tempdir().unwrap();
    meshwork_test_support::client::check(&Store::sqlite(folder.path().join("jobs.db")));
}

#[tokio::test]
async fn client_refuses_a_memory_store_or_a_file_in_a_missing_folder() {
    let error = Client::connect(Store::memory()).await.unwrap_err();
    assert!(error.to_string().contains("visible only to its own node"), "{error}");
    let folder = tempfile::tempdir().unwrap();
    let error = Client::connect(Store::sqlite(folder.path().join("no/jobs.db"))).await.unwrap_err();
    assert!(error.to_string().contains("jobs.db"), "{error}");
}

#[derive(serde::Serialize, serde::Deserialize)]
struct Mail;

impl Job for Mail {
    const NAME: &'static str = "mail";
    const QUEUE: &'static str = "post";
    type Output = u32;
}

#[tokio::test]
async fn job_from_a_client_waits_while_the_queue_of_its_handler_is_paused() {
    let mail = async |_: Mail, cx: JobContext| Ok::<_, JobError>(cx.max_attempts());
    let node = Mesh::builder("test")
        .store(Store::memory())
        .job_with(mail, JobOptions::new().max_attempts(2));
    let test = TestMesh::start(node).await.unwrap();
    let client = test.client().await;
    test.mesh().pause_queue("post").await.unwrap();
    let job = client.enqueue_untyped(UntypedEnqueue::new("mail", &Mail).unwrap()).await.unwrap();
    assert_eq!(test.drain().await.succeeded, 0);
    test.mesh().resume_queue("post").await.unwrap();
    assert_eq!(test.drain().await.succeeded, 1);
    assert_eq!(client.outcome_of(job.id).await, Ok(Outcome::Succeeded(2)));
    client.close().await;
    assert_eq!(test.mesh().queues().await, Ok(vec![]), "the shared store is still open");
}

#[derive(serde::Serialize, serde::Deserialize)]
struct Misfiled;

impl Job for Misfiled {
    const NAME: &'static str = "misfiled";
    const QUEUE: &'static str = "two words";
    type Output = String;
}

#[tokio::test]
async fn untyped_job_uses_the_default_queue_if_the_handler_queue_is_invalid() {
    let run = async |_: Misfiled, cx: JobContext| Ok::<_, JobError>(cx.queue().to_owned());
    let test = TestMesh::start(Mesh::builder("test").job(run)).await.unwrap();
    let client = test.client().await;
    let error = client.enqueue(Enqueue::new(&Misfiled)).await.unwrap_err();
    assert_matches!(error, EnqueueError::BadName { what: "queue", .. }, "{error}");
    let job = UntypedEnqueue::new("misfiled", &Misfiled).unwrap();
    let job = client.enqueue_untyped(job).await.unwrap();
    assert_eq!(test.drain().await.succeeded, 1);
    assert_eq!(client.outcome_of(job.id).await, Ok(Outcome::Succeeded("default".to_owned())));
}

#[tokio::test]
async fn a_client_does_not_upgrade_a_sqlite_file() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("jobs.db");
    Client::connect(Store::sqlite(&path)).await.unwrap().close().await;
    let file = rusqlite::Connection::open(&path).unwrap();
    file.execute_batch("PRAGMA user_version = 6").unwrap();
    let error = Client::connect(Store::sqlite(&path)).await.unwrap_err();
    assert!(error.to_string().contains("has schema version 6, but"), "{error}");
}
