//! The test of [`Client`] that every database must pass.

use std::time::Duration;

use futures_util::future::join_all;
use meshwork::admin::JobState;
use meshwork::jobs::UntypedEnqueue;
use meshwork::prelude::*;
use meshwork::{Client, JobId};
use serde::{Deserialize, Serialize};
use tokio::runtime::{Builder, Runtime};

#[derive(Serialize, Deserialize)]
struct Echo(u32);

impl Job for Echo {
    const NAME: &'static str = "echo";
    const QUEUE: &'static str = "echoes";
    type Output = (u32, String, u32);
}

async fn echo(Echo(n): Echo, cx: JobContext) -> Result<(u32, String, u32), JobError> {
    if n == u32::MAX {
        cx.cancelled().await;
        return Err(JobError::retry("cancelled"));
    }
    Ok((n, cx.queue().into(), cx.max_attempts()))
}

/// Uses a client from both kinds of tokio runtime, in a thread without an actix system.
pub fn check(store: &Store) {
    let single = Builder::new_current_thread().enable_all().build().unwrap();
    let multi = Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap();
    let client = single.block_on(Client::connect(store.clone())).unwrap();
    let untyped = UntypedEnqueue::new("echo", &1).unwrap();
    let early = single.block_on(client.enqueue_untyped(untyped)).unwrap();

    let node = Mesh::builder("worker").store(store.clone()).lease_term(Duration::from_secs(6));
    let node = node.job_with(echo, JobOptions::new().max_attempts(9));
    let mesh = single.block_on(node.start_on_own_thread()).unwrap();
    let outcome = single.block_on(client.outcome_of(early.id));
    assert_eq!(outcome, Ok(Outcome::Succeeded((1, "echoes".to_owned(), 9))));

    spawn(&single, enqueues_and_awaits(client.clone()));
    spawn(&multi, enqueues_and_awaits(client.clone()));
    spawn(&multi, cancels(client.clone()));
    // The client outlives the runtime that opened it.
    drop(single);
    spawn(&multi, closes(client));
    multi.block_on(mesh.shutdown(Duration::from_secs(10)));
}

/// Runs the future as a task, which requires it to be `Send`.
fn spawn(runtime: &Runtime, future: impl Future<Output = ()> + Send + 'static) {
    runtime.block_on(runtime.spawn(future)).unwrap();
}

fn in_an_hour() -> Enqueue<Echo> {
    Enqueue::new(&Echo(0)).run_after(Duration::from_secs(3_600))
}

async fn enqueues_and_awaits(client: Client) {
    let named = Enqueue::new(&Echo(2)).queue("default").max_attempts(5).key("k");
    let ticket = client.enqueue(named.clone()).await.unwrap();
    assert_eq!(client.outcome(&ticket).await, Ok(Outcome::Succeeded((2, "default".into(), 5))));
    assert!(client.enqueue(named).await.unwrap().is_duplicate());

    let mut batch: Batch = (0..50).map(|n| Enqueue::new(&Echo(n))).collect();
    batch.then(Enqueue::new(&Echo(50)));
    let tickets = client.enqueue_batch(batch).await.unwrap().of_one_kind::<Echo>();
    let mut outcomes = Vec::new();
    for ticket in &tickets {
        outcomes.push(client.outcome(ticket));
    }
    let expected = (0..=50).map(|n| Ok(Outcome::Succeeded((n, "echoes".to_owned(), 9))));
    assert_eq!(join_all(outcomes).await, expected.collect::<Vec<_>>());

    let (mut batch, mut invalid) = (Batch::new(), UntypedEnqueue::new("echo", &3).unwrap());
    let valid = JobId::new();
    batch.push(Enqueue::new(&Echo(3)).id(valid));
    invalid.max_attempts = Some(0);
    batch.push_untyped(invalid);
    assert_eq!(client.enqueue_batch(batch).await, Err(EnqueueError::NoAttempts));
    assert_eq!(client.outcome_of::<()>(valid).await, Err(OutcomeError::NoSuchJob(valid)));
    assert_eq!(client.enqueue_batch(Batch::new()).await.unwrap().accepted(), []);
}

async fn cancels(client: Client) {
    let later = client.enqueue(in_an_hour()).await.unwrap();
    assert_eq!(client.outcome_within(&later, Duration::from_millis(30)).await, Ok(None));
    let running = client.enqueue(Enqueue::new(&Echo(u32::MAX))).await.unwrap();
    while client.lookup(vec![running.id()]).await.unwrap()[0].state != JobState::Running {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    for ticket in [&later, &running] {
        assert_eq!(client.cancel(ticket).await, Ok(true));
        assert_eq!(client.outcome(ticket).await, Ok(Outcome::Cancelled));
        assert_eq!(client.cancel(ticket).await, Ok(false));
    }
}

async fn closes(client: Client) {
    let later = client.enqueue(in_an_hour()).await.unwrap();
    let (outcome, ()) = tokio::join!(client.outcome(&later), client.close());
    assert_eq!(outcome, Err(OutcomeError::Stopped));
    let refused = client.enqueue(in_an_hour()).await.unwrap_err();
    assert_eq!(refused, EnqueueError::Store(meshwork::StoreError::Stopped));
}
