//! Tests that nodes see each other's reports, and drain each other.

use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use meshwork::MeshBuilder;
use meshwork::membership::{NodeState, NodeStatus};
use meshwork::prelude::*;
use meshwork_test_support::unless_unlinked;
use meshwork_test_support::wait::eventually;
use serde::{Deserialize, Serialize};
use tempfile::TempDir;
use tokio::sync::{oneshot, watch};

#[derive(Serialize, Deserialize)]
struct Save;

impl Job for Save {
    const NAME: &'static str = "save";
    type Output = ();
}

/// Fails on the node `broken`.
async fn save(_: Save, cx: JobContext) -> Result<(), JobError> {
    if cx.node().as_str() == "broken" {
        return Err(JobError::retry("no space left on device"));
    }
    tokio::time::sleep(Duration::from_millis(20)).await;
    Ok(())
}

#[derive(Serialize, Deserialize)]
struct Hold;

impl Job for Hold {
    const NAME: &'static str = "hold";
    type Output = u32;
}

type Gate = Arc<watch::Sender<bool>>;

/// Runs until the gate opens, and returns the number of its attempt.
async fn hold(_: Hold, gate: Data<Gate>, cx: JobContext) -> Result<u32, JobError> {
    gate.subscribe().wait_for(|is_open| *is_open).await?;
    Ok(cx.attempt())
}

fn node(id: &str, folder: &TempDir) -> MeshBuilder {
    let store = Store::sqlite(folder.path().join("jobs.db"));
    Mesh::builder(id).store(store).slots(2).lease_term(Duration::from_secs(3)).job(save)
}

async fn status(seen_by: &Mesh, of: &Mesh) -> NodeStatus {
    seen_by.nodes().await.unwrap().into_iter().find(|it| it.node == *of.id()).unwrap()
}

#[test_macros::actix]
async fn rates_and_a_quarantine_are_visible_from_another_node() {
    let folder = tempfile::tempdir().unwrap();
    let good = node("good", &folder).start().await.unwrap();
    let seeds = [good.gossip_addr().to_string()];
    let broken = node("broken", &folder).seeds(unless_unlinked(seeds)).start().await.unwrap();
    eventually("the quarantine is reported", async || {
        let jobs = (0..20).map(|_| Enqueue::new(&Save).queue("files"));
        for ticket in broken.enqueue_all(jobs).await.unwrap() {
            broken.outcome(&ticket).await.unwrap();
        }
        !status(&good, &broken).await.quarantined.is_empty()
            && status(&broken, &good).await.succeeded_per_s > 0.0
    })
    .await;

    let failing = status(&good, &broken).await;
    assert_eq!(failing.quarantined, ["save (tenant default)"]);
    assert_eq!(failing.last_error.as_deref(), Some("save: no space left on device"));
    assert_eq!((failing.succeeded_per_s, failing.failed_per_s > 0.0), (0.0, true));
    let working = status(&broken, &good).await;
    assert_eq!((working.failed_per_s, &working.last_error), (0.0, &None));
    for node in [failing, working] {
        assert_eq!((node.version.as_deref(), node.slots), (Some(env!("CARGO_PKG_VERSION")), 2));
        let [queue] = &node.queues[..] else { panic!("{node:?}") };
        assert_eq!(
            (queue.queue.as_str(), queue.succeeded_per_s, queue.failed_per_s),
            ("files", node.succeeded_per_s, node.failed_per_s)
        );
    }
    for node in [good, broken] {
        node.shutdown(Duration::ZERO).await;
    }
}

#[test_macros::actix]
async fn job_details_show_which_per_node_limit_blocks_the_job() {
    let (folder, gate) = (tempfile::tempdir().unwrap(), Gate::default());
    let a = node("a", &folder).data(gate.clone()).job(hold).queue_slots("default", 1);
    let a = a.start().await.unwrap();
    let tickets = a.enqueue_all((0..2).map(|_| Enqueue::new(&Hold))).await.unwrap();
    let waits_for = |ticket: &Ticket<Hold>| {
        let mut command = std::process::Command::new(env!("CARGO_BIN_EXE_meshwork"));
        command.args(["jobs", &ticket.id().to_string(), "--json", "--db"]);
        let shown = command.arg(folder.path().join("jobs.db")).output().unwrap().stdout;
        serde_json::from_slice::<serde_json::Value>(&shown).unwrap()["waits_for"].take()
    };
    let expected = serde_json::json!([{ "kind": "node", "node": "a", "obstacle": "queue_cap" }]);
    eventually("the cap is reported", async || !status(&a, &a).await.exclusions.is_empty()).await;
    assert_eq!([&tickets[0], &tickets[1]].map(waits_for), [serde_json::Value::Null, expected]);
    gate.send_replace(true);
    assert_eq!(a.outcome(&tickets[1]).await, Ok(Outcome::Succeeded(1)));
}

#[test_macros::actix]
async fn a_drained_node_finishes_its_job_and_is_not_drained_after_a_restart() {
    let (folder, gate) = (tempfile::tempdir().unwrap(), Gate::default());
    let a = node("a", &folder).start().await.unwrap();
    let start_b = async || {
        let b = node("b", &folder).seeds(unless_unlinked([a.gossip_addr().to_string()]));
        b.data(gate.clone()).job(hold).start().await.unwrap()
    };
    let b = start_b().await;
    let ticket = b.enqueue(Enqueue::new(&Hold)).await.unwrap();
    eventually("the job runs", async || status(&a, &b).await.running == 1).await;

    assert_eq!(a.drain_node(&"c".parse().unwrap()).await, Ok(false));
    assert_eq!(a.drain_node(b.id()).await, Ok(true));
    assert_eq!(status(&a, &b).await.state, NodeState::Draining);
    eventually("b refuses jobs", async || b.enqueue(Enqueue::new(&Save)).await.is_err()).await;
    assert_eq!(b.stopped().now_or_never(), None);
    gate.send_replace(true);
    assert_eq!(b.stopped().await, StopReason::Drained);
    assert_eq!(a.outcome(&ticket).await.unwrap().succeeded(), Some(1));
    let report = b.shutdown(Duration::ZERO).await;
    assert!(report.finished && report.retired, "{report:?}");
    assert_eq!(a.drain_node(b.id()).await, Ok(false));

    let b = start_b().await;
    let file = rusqlite::Connection::open(folder.path().join("jobs.db")).unwrap();
    let renewed = "SELECT renewals >= 2 FROM nodes WHERE id = 'b'";
    eventually("b renews", async || file.query_row(renewed, [], |row| row.get(0)).unwrap()).await;
    for node in [a, b] {
        node.shutdown(Duration::ZERO).await;
        assert_eq!(node.stopped().await, StopReason::ShutDown);
    }
}

#[test_macros::actix]
async fn drain_stops_the_app_server_before_the_node() {
    let folder = tempfile::tempdir().unwrap();
    let mesh = node("a", &folder).start().await.unwrap();
    let (stop, stopping) = oneshot::channel();
    let server = async {
        assert_eq!(mesh.drain_node(mesh.id()).await, Ok(true));
        stopping.await.unwrap();
        // A request that was in progress can still use the node.
        let ticket = mesh.enqueue(Enqueue::new(&Save)).await.unwrap();
        mesh.outcome(&ticket).await.unwrap().succeeded()
    };
    let stop = async move || stop.send(()).unwrap();
    let (served, report) = mesh.serve(server, stop, Duration::from_secs(120)).await.unwrap();
    assert_eq!((served, report.retired), (Some(Some(())), true));
    assert_eq!(mesh.stopped().await, StopReason::Drained);
}

#[test_macros::actix]
async fn an_idle_node_writes_only_its_first_report() {
    let folder = tempfile::tempdir().unwrap();
    let mesh = node("a", &folder).start().await.unwrap();
    eventually("a report", async || status(&mesh, &mesh).await.reported_ms.is_some()).await;
    let first = status(&mesh, &mesh).await;
    // Wait for three lease renewals. In that time, a newly started node samples its rates several
    // times.
    let file = rusqlite::Connection::open(folder.path().join("jobs.db")).unwrap();
    let renewed = "SELECT renewals >= 3 FROM nodes WHERE id = 'a'";
    eventually("a renews", async || file.query_row(renewed, [], |row| row.get(0)).unwrap()).await;
    assert_eq!(status(&mesh, &mesh).await, first);
    mesh.shutdown(Duration::ZERO).await;
    let reports = file.query_row("SELECT count(*) FROM node_reports", [], |row| row.get(0));
    assert_eq!(reports, Ok(0));
}

#[test_macros::actix]
async fn broken_unlinked_node_leaves_the_last_attempt_of_a_job_to_its_peer() {
    let folder = meshwork_test_support::folder_in_memory();
    let good = node("good", &folder).poll_interval(Duration::from_millis(400));
    let good = good.start().await.unwrap();
    // The broken node polls so often that it wins nearly every race for a job.
    let broken = node("broken", &folder).poll_interval(Duration::from_millis(10));
    let broken = broken.protocol_period(Duration::from_millis(100)).start().await.unwrap();
    eventually("the ring has both nodes", async || broken.hash_ring().len() == 2).await;
    // Two jobs cause too few failures to trigger a quarantine.
    for _ in 0..2 {
        let job = Enqueue::new(&Save).queue("files").max_attempts(3);
        let ticket = broken.enqueue(job).await.unwrap();
        assert!(good.outcome(&ticket).await.unwrap().succeeded().is_some());
    }
    tokio::join!(good.shutdown(Duration::ZERO), broken.shutdown(Duration::ZERO));
}

#[test_macros::actix]
async fn nodes_without_seeds_form_one_hash_ring_and_share_long_jobs() {
    let (folder, gate) = (meshwork_test_support::folder_in_memory(), Gate::default());
    let mut nodes = Vec::new();
    for id in ["a", "b", "c"] {
        nodes.push(node(id, &folder).data(gate.clone()).job(hold).start().await.unwrap());
    }
    let tickets = nodes[0].enqueue_all((0..6).map(|_| Enqueue::new(&Hold))).await.unwrap();
    eventually("all six jobs run", async || gate.receiver_count() == 6).await;
    for node in &nodes {
        eventually("the ring has all nodes", async || node.hash_ring().len() == 3).await;
        assert_eq!(node.members().present().count(), 1);
    }
    gate.send_replace(true);
    for ticket in &tickets {
        assert!(nodes[1].outcome(ticket).await.unwrap().succeeded().is_some());
    }
    while let Some(node) = nodes.pop() {
        eventually("the ring shrinks", async || node.hash_ring().len() == nodes.len() + 1).await;
        node.shutdown(Duration::ZERO).await;
    }
}
