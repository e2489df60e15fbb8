//! Tests that a job's mesh-wide guarantees hold if its node is killed while it runs.

use std::path::Path;
use std::time::Duration;

use meshwork::admin::JobState;
use meshwork::prelude::*;
use meshwork_test_support::folder_in_memory;

use super::child::{ChildNode, Stuck, play_child, stuck};
use super::common::{node, shut_down, values, within};
use super::starts::stop_between_writes;

/// Starts a node that runs no jobs.
async fn front(folder: &Path) -> Mesh {
    let front = node("front", folder).slots(0).job_elsewhere::<Stuck>();
    front.start().await.unwrap()
}

/// Starts a node on which `Stuck` jobs finish.
async fn another(folder: &Path) -> Mesh {
    let two = node("two", folder).job(stuck);
    two.poll_interval(Duration::from_millis(50)).start().await.unwrap()
}

#[test_macros::actix]
async fn serial_key_order_survives_node_kill() {
    play_child();
    let folder = folder_in_memory();
    let front = front(folder.path()).await;
    let jobs = (0..4).map(|_| Enqueue::new(&Stuck).serial("k"));
    let tickets = front.enqueue_all(jobs).await.unwrap();
    // The child has four slots, but the serial key lets it start only one job.
    ChildNode::join(&front, folder.path(), 4, 1).await.kill();
    let two = another(folder.path()).await;
    assert_eq!(values(&front, &tickets).await, [2, 1, 1, 1], "only the first had begun");
    shut_down(&two).await;
    shut_down(&front).await;
}

#[test_macros::actix]
async fn job_cancelled_while_node_is_unresponsive_is_not_restarted() {
    play_child();
    let folder = folder_in_memory();
    let front = front(folder.path()).await;
    let tickets = front.enqueue_all((0..2).map(|_| Enqueue::new(&Stuck))).await.unwrap();
    let child = ChildNode::join(&front, folder.path(), 2, 2).await;
    stop_between_writes(&child, &folder.path().join("jobs.db"));
    assert_eq!(within(front.cancel(&tickets[0])).await, Ok(true));
    child.kill();
    let two = another(folder.path()).await;
    assert_eq!(within(front.outcome(&tickets[0])).await, Ok(Outcome::Cancelled));
    assert_eq!(values(&front, &tickets[1..]).await, [2], "the other one goes on");
    shut_down(&two).await;
    shut_down(&front).await;
}

#[test_macros::actix]
async fn callback_waits_for_jobs_requeued_after_node_kill() {
    play_child();
    let folder = folder_in_memory();
    let front = front(folder.path()).await;
    let mut batch: Batch = (0..3).map(|_| Enqueue::new(&Stuck)).collect();
    let callback = batch.then(Enqueue::new(&Stuck));
    let tickets = front.enqueue_batch(batch).await.unwrap();
    ChildNode::join(&front, folder.path(), 2, 2).await.kill();
    let two = another(folder.path()).await;
    let callback = tickets.get(&callback).unwrap();
    assert_eq!(values(&front, &[callback]).await, [1]);
    let counts = front.counts().await.unwrap();
    assert_eq!((counts.of(JobState::Succeeded), counts.total()), (4, 4), "it was the last");
    shut_down(&two).await;
    shut_down(&front).await;
}

#[test_macros::actix]
async fn unique_key_stays_taken_after_node_kill() {
    play_child();
    let folder = folder_in_memory();
    let front = front(folder.path()).await;
    let job = || Enqueue::new(&Stuck).unique("k");
    let first = front.enqueue(job()).await.unwrap();
    ChildNode::join(&front, folder.path(), 1, 1).await.kill();
    assert_eq!(front.enqueue(job()).await.unwrap().id(), first.id(), "it will go on");
    let two = another(folder.path()).await;
    assert_eq!(values(&front, std::slice::from_ref(&first)).await, [2]);
    assert_ne!(front.enqueue(job()).await.unwrap().id(), first.id(), "it has ended");
    shut_down(&two).await;
    shut_down(&front).await;
}
