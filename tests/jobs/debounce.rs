//! Tests debouncing through the public API.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use meshwork::JobId;
use meshwork::jobs::UntypedEnqueue;
use meshwork::prelude::*;
use meshwork::testing::TestMesh;
use meshwork_test_support::unless_unlinked;
use serde::{Deserialize, Serialize};
use tokio::sync::{Semaphore, mpsc};

/// Reindexes a version of a document, and returns that version.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Reindex(u32);

impl Job for Reindex {
    const NAME: &'static str = "reindex";
    type Output = u32;
}

struct Gate {
    begun: mpsc::UnboundedSender<u32>,
    open: Semaphore,
}

async fn reindex(Reindex(version): Reindex, gate: Data<Arc<Gate>>) -> Result<u32, JobError> {
    gate.begun.send(version)?;
    gate.open.acquire().await?.forget();
    Ok(version)
}

fn gate(permits: usize) -> (Arc<Gate>, mpsc::UnboundedReceiver<u32>) {
    let (begun, versions) = mpsc::unbounded_channel();
    (Arc::new(Gate { begun, open: Semaphore::new(permits) }), versions)
}

fn edit(version: u32, quiet: Duration) -> Enqueue<Reindex> {
    Enqueue::new(&Reindex(version)).debounce("document/1", quiet)
}

#[test_macros::actix]
async fn debounced_jobs_return_their_shared_outcome_on_any_node() {
    let (folder, (gate, mut begun)) = (tempfile::tempdir().unwrap(), gate(0));
    let node = |name| {
        let store = Store::sqlite(folder.path().join("jobs.db"));
        Mesh::builder(name).store(store).data(gate.clone()).job(reindex)
    };
    let a = node("a").start().await.unwrap();
    let b = node("b").seeds(unless_unlinked([a.gossip_addr().to_string()])).start().await.unwrap();
    let (nodes, quiet) = ([a, b], Duration::from_millis(1));
    let batch: Batch = (1..=3).map(|version| edit(version, quiet)).collect();
    let mut tickets = nodes[0].enqueue_batch(batch).await.unwrap().of_one_kind::<Reindex>();
    assert_eq!(begun.recv().await, Some(3));
    for version in 4..=7 {
        tickets.push(nodes[version as usize % 2].enqueue(edit(version, quiet)).await.unwrap());
    }
    gate.open.add_permits(9);
    let outcomes = tickets.iter().enumerate().map(|(nth, it)| nodes[nth % 2].outcome(it));
    assert_eq!(join_all(outcomes).await, [3, 3, 3, 7, 7, 7, 7].map(|n| Ok(Outcome::Succeeded(n))));
    assert_eq!((begun.recv().await, begun.try_recv().ok()), (Some(7), None));
    for node in &nodes {
        node.shutdown(Duration::ZERO).await;
    }
}

#[test_macros::actix]
async fn test_mesh_runs_a_debounced_job_once_its_maximum_delay_has_passed() {
    let ((gate, _begun), second) = (gate(9), Duration::from_secs(1));
    let test = TestMesh::start(Mesh::builder("test").data(gate).job(reindex)).await.unwrap();
    let mut tickets = Vec::new();
    for version in 1..=5 {
        assert_eq!(test.drain().await.succeeded, 0);
        let job = edit(version, 2 * second).debounce_max(5 * second);
        tickets.push(test.mesh().enqueue(job).await.unwrap());
        test.advance(second);
    }
    let waiting = test.enqueued::<Reindex>().await;
    assert_eq!(waiting.iter().map(|it| &it.job).collect::<Vec<_>>(), [&Reindex(5)]);
    assert_eq!(test.drain().await.succeeded, 1);
    for ticket in &tickets {
        assert_eq!(test.outcome(ticket).await, Some(Outcome::Succeeded(5)));
    }
}

#[test_macros::actix]
async fn options_that_contradict_debouncing_are_rejected() {
    let second = Duration::from_secs(1);
    let valid = || edit(1, second);
    for (job, says) in [
        (valid().unique("u"), "combined with a unique key"),
        (valid().serial("s"), "combined with a serial key"),
        (valid().run_after(second), "combined with a delay or a start time"),
        (valid().expires_in(second), "combined with an expiry"),
        (valid().after(JobId::new()), "combined with prerequisites"),
        (valid().debounce_max(second / 2), "debounce_max is 500ms"),
        (Enqueue::new(&Reindex(1)).debounce_max(second), "need a debounce key"),
    ] {
        let error = job.into_untyped().unwrap_err().to_string();
        assert!(error.contains(says), "{error}");
    }
    let test = TestMesh::start(Mesh::builder("test").job_elsewhere::<Reindex>()).await.unwrap();
    let (mut untyped, mut batch) = (UntypedEnqueue::new("reindex", &1).unwrap(), Batch::new());
    untyped.debounce = Some("k".into());
    batch.push_untyped(untyped);
    let error = test.mesh().enqueue_batch(batch).await.unwrap_err().to_string();
    assert!(error.contains("needs a quiet period"), "{error}");
}
