//! Tests pausing and resuming queues across the mesh.

use std::assert_matches;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures_util::future::join_all;
use meshwork::MeshBuilder;
use meshwork::admin::QueueError;
use meshwork::prelude::*;
use meshwork_test_support::unless_unlinked;
use serde::{Deserialize, Serialize};
use tokio::sync::Semaphore;

#[derive(Serialize, Deserialize)]
struct Deliver;

impl Job for Deliver {
    const NAME: &'static str = "mail";
    const QUEUE: &'static str = "mail";
    type Output = String;
}

/// A job that uses the default queue, unless it is enqueued in another.
#[derive(Serialize, Deserialize)]
struct Report;

impl Job for Report {
    const NAME: &'static str = "report";
    type Output = String;
}

/// State shared by the handlers of all nodes.
struct Gate {
    begun: AtomicUsize,
    open: Semaphore,
}

async fn mail(_: Deliver, gate: Data<Arc<Gate>>, cx: JobContext) -> Result<String, JobError> {
    gate.begun.fetch_add(1, Ordering::SeqCst);
    gate.open.acquire().await?.forget();
    Ok(cx.queue().to_owned())
}

async fn report(_: Report, cx: JobContext) -> Result<String, JobError> {
    Ok(cx.queue().to_owned())
}

fn node(name: &str, folder: &Path, gate: &Arc<Gate>) -> MeshBuilder {
    Mesh::builder(name)
        .store(Store::sqlite(folder.join("jobs.db")))
        .slots(2)
        .protocol_period(Duration::from_millis(100))
        .poll_interval(Duration::from_millis(100))
        .data(gate.clone())
        .job(mail)
        .job(report)
}

/// Waits for the jobs, and returns their results.
async fn values<J: Job<Output = String>>(mesh: &Mesh, tickets: &[Ticket<J>]) -> Vec<String> {
    let outcomes = join_all(tickets.iter().map(|ticket| mesh.outcome(ticket))).await;
    outcomes.into_iter().map(|outcome| outcome.unwrap().into_result().unwrap()).collect()
}

#[test_macros::actix]
async fn queue_pause_applies_to_all_nodes_and_survives_restart() {
    let folder = tempfile::tempdir().unwrap();
    let gate = Arc::new(Gate { begun: AtomicUsize::new(0), open: Semaphore::new(0) });
    let a = node("a", folder.path(), &gate).start().await.unwrap();
    let seed = a.gossip_addr().to_string();
    let b = node("b", folder.path(), &gate).seeds(unless_unlinked([seed])).start().await.unwrap();
    let runs = a.enqueue(Enqueue::new(&Deliver)).await.unwrap();
    while gate.begun.load(Ordering::SeqCst) == 0 {
        tokio::task::yield_now().await;
    }
    assert!(b.pause_queue("mail").await.unwrap());
    assert!(!a.pause_queue("mail").await.unwrap(), "it is");

    let mut waits = a.enqueue_all((0..5).map(|_| Enqueue::new(&Deliver))).await.unwrap();
    waits.extend(b.enqueue_all((0..5).map(|_| Enqueue::new(&Deliver))).await.unwrap());
    // These jobs prove that both nodes have claimed work since the paused jobs were enqueued.
    let reports = || (0..20).map(|_| Enqueue::new(&Report));
    for mesh in [&a, &b] {
        let reports = mesh.enqueue_all(reports()).await.unwrap();
        assert_eq!(values(mesh, &reports).await, ["default"; 20]);
    }
    gate.open.add_permits(11);
    assert_eq!(values(&a, &[runs]).await, ["mail"], "what runs goes on");
    for mesh in [a, b] {
        assert!(mesh.shutdown(Duration::from_secs(10)).await.retired);
    }

    let c = node("c", folder.path(), &gate).start().await.unwrap();
    let reports = c.enqueue_all(reports()).await.unwrap();
    values(&c, &reports).await;
    assert_eq!(gate.begun.load(Ordering::SeqCst), 1);
    let queues = c.queues().await.unwrap();
    let [mail] = &queues[..] else { panic!("{queues:?}") };
    assert_eq!((mail.queue.as_str(), mail.paused_ms.is_some(), mail.waiting), ("mail", true, 10));
    assert!(c.resume_queue("mail").await.unwrap());
    assert_eq!(values(&c, &waits).await, ["mail"; 10]);
    assert_eq!(c.queues().await.unwrap(), []);
    assert!(c.shutdown(Duration::from_secs(10)).await.retired);
}

#[test_macros::actix]
async fn job_can_override_queue_and_invalid_name_is_rejected() {
    let folder = tempfile::tempdir().unwrap();
    let gate = Arc::new(Gate { begun: AtomicUsize::new(0), open: Semaphore::new(2) });
    let mesh = node("a", folder.path(), &gate).start().await.unwrap();
    let urgent = mesh.enqueue(Enqueue::new(&Report).queue("urgent")).await.unwrap();
    assert_eq!(values(&mesh, &[urgent]).await, ["urgent"]);
    let elsewhere = mesh.enqueue(Enqueue::new(&Deliver).queue("default")).await.unwrap();
    assert_eq!(values(&mesh, &[elsewhere]).await, ["default"]);
    let refused = mesh.enqueue(Enqueue::new(&Report).queue("two words")).await;
    assert_matches!(refused, Err(EnqueueError::BadName { what: "queue", .. }));
    assert_matches!(mesh.pause_queue("").await, Err(QueueError::BadName(_)));
    mesh.shutdown(Duration::ZERO).await;
}

#[test_macros::actix]
async fn node_runs_only_the_queues_it_serves_and_respects_their_slot_limits() {
    let folder = tempfile::tempdir().unwrap();
    let gate = Arc::new(Gate { begun: AtomicUsize::new(0), open: Semaphore::new(0) });
    let a = node("a", folder.path(), &gate).queues(["default"]).start().await.unwrap();
    let mails = a.enqueue_all((0..100).map(|_| Enqueue::new(&Deliver))).await.unwrap();
    let report = a.enqueue(Enqueue::new(&Report)).await.unwrap();
    assert_eq!(values(&a, &[report]).await, ["default"]);
    let unserved = a.unserved().await.unwrap();
    let unserved: Vec<_> = unserved.iter().map(|it| (it.handler.as_str(), it.waiting)).collect();
    assert_eq!((unserved, gate.begun.load(Ordering::SeqCst)), (vec![("mail", 100)], 0));

    let b = node("b", folder.path(), &gate).queues(["mail", "reports"]).queue_slots("mail", 1);
    let b = b.seeds(unless_unlinked([a.gossip_addr().to_string()])).start().await.unwrap();
    while gate.begun.load(Ordering::SeqCst) == 0 {
        tokio::task::yield_now().await;
    }
    let reports = a.enqueue_all((0..20).map(|_| Enqueue::new(&Report).queue("reports"))).await;
    assert_eq!(values(&a, &reports.unwrap()).await, ["reports"; 20]);
    assert_eq!(gate.begun.load(Ordering::SeqCst), 1);
    gate.open.add_permits(100);
    assert_eq!(values(&a, &mails).await, ["mail"; 100]);
    for mesh in [a, b] {
        assert!(mesh.shutdown(Duration::from_secs(10)).await.retired);
    }
}

#[cfg(feature = "settings")]
#[test]
fn queue_settings_are_read_and_checked() {
    let toml = |queues: &str, caps: &str| {
        let node = Mesh::builder("a")
            .store(Store::memory())
            .setting("queues", queues)
            .map_err(|e| e.to_string())?;
        let node = node.setting("queue_slots", caps).map_err(|e| e.to_string())?;
        node.to_toml().map_err(|e| e.to_string())
    };
    let text = toml("mail, default", "mail = 2").unwrap();
    assert!(
        text.contains("queues = [\"mail\", \"default\"]\nqueue_slots = [\"mail=2\"]\n"),
        "{text}"
    );
    for (queues, caps, reason) in [
        ("two words", "", "visible text"),
        ("", "mail", "a queue=slots pair"),
        ("", "mail=0", "queue `mail` has 0 slots, must be 1 to 65536"),
        ("mail", "mial=1", "does not serve queue `mial`"),
    ] {
        let error = toml(queues, caps).unwrap_err();
        assert!(error.contains(reason), "{error}");
    }
}
