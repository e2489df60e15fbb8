//! Tests job dependencies and batch callbacks.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use meshwork::prelude::*;
use meshwork::{JobId, MeshBuilder};
use meshwork_test_support::unless_unlinked;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

fn node(name: &str, store: Store) -> MeshBuilder {
    Mesh::builder(name).store(store).slots(2).protocol_period(Duration::from_millis(100))
}

fn sqlite(folder: &Path) -> Store {
    Store::sqlite(folder.join("jobs.db"))
}

/// A job that returns its number, or fails if the number ends in 7. It hangs on node "c". On other
/// nodes, it first waits until "c" has started a part.
#[derive(Serialize, Deserialize)]
struct Part(u64);

impl Job for Part {
    const NAME: &'static str = "part";
    type Output = u64;
}

/// The nodes that have started a `Part`.
type Seen = Arc<watch::Sender<BTreeSet<String>>>;

async fn part(Part(n): Part, seen: Data<Seen>, cx: JobContext) -> Result<u64, JobError> {
    seen.send_modify(|seen| {
        seen.insert(cx.node().to_string());
    });
    if cx.node().as_str() == "c" {
        std::future::pending::<()>().await;
    }
    seen.subscribe().wait_for(|seen| seen.contains("c")).await?;
    if n % 10 == 7 { Err(JobError::permanent("seven")) } else { Ok(n) }
}

/// A callback that sums the results of its batch, and lists the jobs that did not succeed.
#[derive(Serialize, Deserialize)]
struct Sum;

impl Job for Sum {
    const NAME: &'static str = "sum";
    type Output = (u64, Vec<JobId>);
}

async fn sum(_: Sum, cx: JobContext) -> Result<(u64, Vec<JobId>), JobError> {
    let (mut sum, mut failed, mut parts) = (0, Vec::new(), cx.prerequisites()?);
    while let Some(part) = parts.next().await? {
        match part.outcome::<u64>()? {
            Outcome::Succeeded(n) => sum += n,
            _ => failed.push(part.id()),
        }
    }
    Ok((sum, failed))
}

#[test_macros::actix]
async fn batch_callback_gets_all_outcomes_despite_node_shutdown() {
    const PARTS: u64 = 300;
    let folder = tempfile::tempdir().unwrap();
    let seen = Seen::new(watch::Sender::new(BTreeSet::new()));
    let with = |name| node(name, sqlite(folder.path())).data(seen.clone()).job(part).job(sum);
    let a = with("a").start().await.unwrap();
    let seed = a.gossip_addr().to_string();
    let b = with("b").seeds(unless_unlinked([&seed])).start().await.unwrap();
    let c = with("c").seeds(unless_unlinked([&seed])).start().await.unwrap();
    let mut batch: Batch = (0..PARTS).map(|n| Enqueue::new(&Part(n))).collect();
    let callback = batch.then(Enqueue::new(&Sum));
    let tickets = a.enqueue_batch(batch).await.unwrap();
    let callback = tickets.get(&callback).unwrap();
    seen.subscribe().wait_for(|seen| seen.contains("c")).await.unwrap();
    c.shutdown(Duration::ZERO).await;
    let (sum, failed) = a.outcome(&callback).await.unwrap().into_result().unwrap();
    let (sevens, others) = (0..PARTS).partition::<Vec<_>, _>(|n| n % 10 == 7);
    assert_eq!(sum, others.iter().sum::<u64>());
    let sevens: Vec<JobId> = sevens.iter().map(|n| tickets.accepted()[*n as usize].id).collect();
    assert_eq!(failed, sevens, "in the order of the batch");
    for node in [a, b] {
        node.shutdown(Duration::from_secs(10)).await;
    }
}

/// A job that records its number, and fails if the number is 99.
#[derive(Serialize, Deserialize)]
struct Step(u32);

impl Job for Step {
    const NAME: &'static str = "step";
    type Output = u32;
}

type Notes = Arc<Mutex<Vec<u32>>>;

async fn step(Step(n): Step, notes: Data<Notes>) -> Result<u32, JobError> {
    notes.lock().unwrap().push(n);
    if n == 99 { Err(JobError::permanent("no such step")) } else { Ok(n) }
}

#[test_macros::actix]
async fn dependant_starts_promptly_and_only_if_prerequisite_succeeds() {
    let folder = tempfile::tempdir().unwrap();
    for store in [Store::memory(), sqlite(folder.path())] {
        let notes = Notes::default();
        // The node polls so rarely that only notifications can advance the chain.
        let node = node("a", store).poll_interval(Duration::from_secs(600));
        let mesh = node.data(notes.clone()).job(step).start().await.unwrap();
        let mut last = mesh.enqueue(Enqueue::new(&Step(0))).await.unwrap();
        for n in 1..20 {
            last = mesh.enqueue(Enqueue::new(&Step(n)).after(&last)).await.unwrap();
        }
        assert_eq!(mesh.outcome(&last).await, Ok(Outcome::Succeeded(19)));
        assert_eq!(*notes.lock().unwrap(), (0..20).collect::<Vec<_>>());

        let fails = mesh.enqueue(Enqueue::new(&Step(99))).await.unwrap();
        let both = Enqueue::new(&Step(20)).after(&last).after(fails.id());
        let both = mesh.enqueue(both).await.unwrap();
        let third = mesh.enqueue(Enqueue::new(&Step(21)).after(&both)).await.unwrap();
        let whatever = Enqueue::new(&Step(22)).after_end_of([&both, &third]);
        let whatever = mesh.enqueue(whatever).await.unwrap();
        assert_eq!(mesh.outcome(&whatever).await, Ok(Outcome::Succeeded(22)));
        for never in [both, third] {
            assert_eq!(mesh.outcome(&never).await, Ok(Outcome::DependencyFailed));
        }
        mesh.shutdown(Duration::from_secs(10)).await;
    }
}

#[test_macros::actix]
async fn cancelling_callback_does_not_cancel_its_batch() {
    let folder = tempfile::tempdir().unwrap();
    let notes = Notes::default();
    let mesh = node("a", sqlite(folder.path())).data(notes.clone()).job(step);
    let mesh = mesh.job_elsewhere::<Sum>().start().await.unwrap();
    let later = Duration::from_millis(200);
    let mut batch = Batch::new().with(Enqueue::new(&Step(1)).run_after(later));
    let callback = batch.then(Enqueue::new(&Sum));
    let tickets = mesh.enqueue_batch(batch).await.unwrap();
    let callback = tickets.get(&callback).unwrap();
    assert_eq!(mesh.cancel(&callback).await, Ok(true));
    assert_eq!(mesh.outcome(&callback).await, Ok(Outcome::Cancelled));
    let step = Ticket::<Step>::of(tickets.accepted()[0].id);
    assert_eq!(mesh.outcome(&step).await, Ok(Outcome::Succeeded(1)));
    mesh.shutdown(Duration::from_secs(10)).await;
}
