//! Tests that handlers which block instead of awaiting do not delay other work.

use std::collections::BTreeSet;
use std::sync::mpsc::{Receiver, channel};
use std::sync::{Barrier, Mutex};
use std::time::Duration;

use futures_util::future::join_all;
use meshwork::prelude::*;
use meshwork_actors::runtime::tenant_metrics::TenantMetrics;
use meshwork_test_support::folder_in_memory;
use meshwork_test_support::wait::{eventually, yield_until};
use serde::{Deserialize, Serialize};

macro_rules! job {
    ($name:ident, $text:literal, $output:ty) => {
        #[derive(Serialize, Deserialize)]
        struct $name;

        impl Job for $name {
            const NAME: &'static str = $text;
            type Output = $output;
        }
    };
}

job!(Stuck, "stuck", ());
job!(Brief, "brief", String);
job!(Meets, "meets", String);
job!(Unlucky, "unlucky", ());
job!(Nap, "nap", ());

/// Blocks its thread until the test drops the sender.
async fn stuck(_: Stuck, held: Data<Mutex<Receiver<()>>>) -> Result<(), JobError> {
    assert!(held.lock().unwrap().recv().is_err());
    Ok(())
}

async fn brief(_: Brief, cx: JobContext) -> Result<String, JobError> {
    tokio::task::yield_now().await;
    Ok(cx.tenant().to_string())
}

async fn all<J: Job>(mesh: &Mesh, tickets: &[Ticket<J>]) -> Vec<J::Output> {
    let ended = join_all(tickets.iter().map(|ticket| mesh.outcome(ticket))).await;
    ended.into_iter().map(|outcome| outcome.unwrap().into_result().unwrap()).collect()
}

#[test_macros::actix]
async fn handler_that_blocks_its_thread_delays_only_its_own_job_type() {
    let (release, held) = channel::<()>();
    let placement = Placement::default().tenant_arbiters(3);
    let mesh = Mesh::builder("worker-1")
        .store(Store::memory())
        .placement(placement)
        .slots(4)
        .data(Mutex::new(held));
    let mesh = mesh.job(stuck).job(brief).start().await.unwrap();
    // The first job blocks its arbiter. Other jobs sent to that arbiter stall until the node
    // detects this.
    let loud = |n: usize| (0..n).map(|_| Enqueue::new(&Stuck).tenant("loud"));
    let stuck = mesh.enqueue_all(loud(50)).await.unwrap();
    // Some of these tenants are assigned to the blocked arbiter, and one is `loud` itself.
    let names: Vec<String> = (0..20).map(|n| format!("t{n}")).chain(["loud".into()]).collect();
    let others = names.iter().map(|name| Enqueue::new(&Brief).tenant(name));
    let others = mesh.enqueue_all(others).await.unwrap();
    assert_eq!(all(&mesh, &others).await, names);
    // Later jobs also run, even though `loud` has more queued jobs than the node has slots.
    for _ in 0..10 {
        let quiet = mesh.enqueue(Enqueue::new(&Brief).tenant("quiet")).await.unwrap();
        all(&mesh, &[quiet]).await;
    }
    drop(release);
    all(&mesh, &stuck).await;
    let report = mesh.shutdown(Duration::from_secs(10)).await;
    assert!(report.finished && report.retired, "{report:?}");
}

#[test_macros::actix]
async fn job_that_leaves_a_blocked_thread_for_another_node_counts_as_started_once() {
    let folder = folder_in_memory();
    let store = Store::sqlite(folder.path().join("jobs.db"));
    let start = async |id: &str, held: Receiver<()>, seeds: Vec<String>| {
        let node = Mesh::builder(id).store(store.clone()).seeds(seeds).slots(4);
        let node = node.placement(Placement::default().tenant_arbiters(2));
        node.data(Mutex::new(held)).job(stuck).start().await.unwrap()
    };
    let (release, held) = channel();
    let blocked = start("blocked", held, Vec::new()).await;
    // One tenant's jobs go to one thread. The first blocks it, before the others are polled.
    let tickets = blocked.enqueue_all((0..4).map(|_| Enqueue::new(&Stuck))).await.unwrap();
    let free = start("free", channel().1, vec![blocked.gossip_addr().to_string()]).await;
    eventually("the unpolled jobs move", async || free.metrics().jobs_succeeded == 3).await;
    drop(release);
    all(&blocked, &tickets).await;
    assert_eq!([&blocked, &free].map(|node| node.metrics().jobs_started), [1, 3]);
    for node in [blocked, free] {
        assert!(node.shutdown(Duration::from_secs(10)).await.finished);
    }
}

/// Blocks until a second job reaches the barrier, which proves that each job has its own thread.
#[allow(clippy::needless_pass_by_value, reason = "handlers take what is made for them")]
fn meets(_: Meets, barrier: Data<Barrier>, cx: JobContext) -> Result<String, JobError> {
    barrier.wait();
    Ok(cx.id().to_string())
}

fn unlucky(_: Unlucky) -> Result<(), JobError> {
    panic!("thirteen");
}

#[test_macros::actix]
async fn blocking_handlers_run_on_own_threads_and_report_panics() {
    let mesh = Mesh::builder("worker-1").store(Store::memory()).slots(2).blocking_threads(2);
    let mesh = mesh.data(Barrier::new(2)).job_blocking(meets).job_blocking(unlucky);
    let mesh = mesh.start().await.unwrap();
    let tickets = mesh.enqueue_all((0..6).map(|_| Enqueue::new(&Meets))).await.unwrap();
    let ids: Vec<String> = tickets.iter().map(|ticket| ticket.id().to_string()).collect();
    assert_eq!(all(&mesh, &tickets).await, ids);
    let ticket = mesh.enqueue(Enqueue::new(&Unlucky).max_attempts(1)).await.unwrap();
    let error = mesh.outcome(&ticket).await.unwrap().into_result().unwrap_err().to_string();
    assert!(error.contains("thirteen"), "{error}");
    mesh.shutdown(Duration::from_secs(10)).await;
}

#[test_macros::actix]
async fn waiting_for_blocking_thread_does_not_count_towards_timeout() {
    let mesh = Mesh::builder("worker-1").store(Store::memory()).slots(16).blocking_threads(1);
    let short = JobOptions::new().timeout(Duration::from_secs(2)).max_attempts(1);
    let nap = |_: Nap| {
        std::thread::sleep(Duration::from_millis(150));
        Ok::<_, JobError>(())
    };
    let mesh = mesh.job_blocking_with(nap, short).start().await.unwrap();
    let tickets = mesh.enqueue_all((0..16).map(|_| Enqueue::new(&Nap))).await.unwrap();
    // The jobs run sequentially, so the last one starts after 2.25 s, which exceeds its timeout.
    assert_eq!(all(&mesh, &tickets).await, [(); 16]);
    mesh.shutdown(Duration::from_secs(10)).await;
}

#[test_macros::actix]
async fn jobs_that_wait_for_hung_blocking_handlers_hold_no_slot() {
    let (release, held) = channel::<()>();
    let hang = |_: Stuck, held: Data<Mutex<Receiver<()>>>| {
        assert!(held.lock().unwrap().recv().is_err());
        Ok::<_, JobError>(())
    };
    let mesh = Mesh::builder("worker-1").store(Store::memory()).slots(4).blocking_threads(2);
    let mesh = mesh.data(Mutex::new(held)).job_blocking(hang).job(brief).start().await.unwrap();
    // The first two time out, and keep their threads.
    let hanging = (0..2).map(|_| Enqueue::new(&Stuck).timeout(Duration::from_millis(200)));
    for ticket in mesh.enqueue_all(hanging.map(|it| it.max_attempts(1))).await.unwrap() {
        mesh.outcome(&ticket).await.unwrap().into_result().unwrap_err();
    }
    let waiting = mesh.enqueue_all((0..20).map(|_| Enqueue::new(&Stuck))).await.unwrap();
    let others = mesh.enqueue_all((0..20).map(|_| Enqueue::new(&Brief))).await.unwrap();
    assert_eq!(all(&mesh, &others).await.len(), 20);
    drop(release);
    assert_eq!(all(&mesh, &waiting).await, [(); 20]);
    mesh.shutdown(Duration::from_secs(10)).await;
}

#[test_macros::actix]
async fn node_fails_to_start_if_a_blocking_handler_needs_unregistered_data() {
    let error = Mesh::builder("worker-1")
        .store(Store::memory())
        .job_blocking(meets)
        .start()
        .await
        .unwrap_err();
    assert!(error.to_string().contains("Barrier"), "{error}");
}

#[test_macros::actix]
async fn tenant_metrics_stay_bounded_with_many_tenants() {
    const JOBS: usize = 1_000;
    let mesh = Mesh::builder("worker-1").store(Store::memory()).job(brief).start().await.unwrap();
    let jobs = (0..JOBS).map(|n| Enqueue::new(&Brief).tenant(format!("t{n}")));
    let tickets = mesh.enqueue_all(jobs).await.unwrap();
    let ran: BTreeSet<String> = all(&mesh, &tickets).await.into_iter().collect();
    assert_eq!(ran.len(), JOBS);
    // Usage metrics are reported with a short delay.
    let sum = |count: fn(&TenantMetrics) -> u64| -> u64 {
        mesh.metrics().tenants.iter().map(count).sum()
    };
    yield_until(|| sum(|row| row.attempts) >= JOBS as u64).await;
    yield_until(|| sum(|row| row.polls) >= 2 * JOBS as u64).await;
    let tenants = mesh.metrics().tenants;
    assert_eq!((tenants.len(), tenants.last().unwrap().tenant.is_none()), (65, true));
    let (polls, wakes) = (sum(|row| row.polls), sum(|row| row.wakes));
    assert!(wakes >= polls, "{polls} polls, {wakes} wake-ups");
    mesh.shutdown(Duration::from_secs(10)).await;
}
