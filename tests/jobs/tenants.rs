//! Tests how a node's capacity is shared among tenants and handlers.

use std::assert_matches;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;
use meshwork::limits::TenantOptions;
use meshwork::prelude::*;
use meshwork_test_support::wait::yield_until;
use serde::{Deserialize, Serialize};
use tokio::sync::Semaphore;

/// A job that runs until the test releases it.
#[derive(Serialize, Deserialize)]
struct Held;

impl Job for Held {
    const NAME: &'static str = "held";
    type Output = ();
}

/// A job that finishes immediately.
#[derive(Serialize, Deserialize)]
struct Brief;

impl Job for Brief {
    const NAME: &'static str = "brief";
    type Output = ();
}

/// The current concurrency, peak concurrency and number of starts for each tenant.
#[derive(Default)]
struct Seen {
    counts: Mutex<BTreeMap<String, [usize; 3]>>,
}

impl Seen {
    fn change(&self, what: &str, change: impl FnOnce(&mut [usize; 3])) {
        let mut counts = self.counts.lock().unwrap_or_else(PoisonError::into_inner);
        change(counts.entry(what.into()).or_default());
    }

    fn begin(&self, what: &str) {
        self.change(what, |[now, most, begun]| {
            *now += 1;
            *most = (*most).max(*now);
            *begun += 1;
        });
    }

    fn end(&self, what: &str) {
        self.change(what, |[now, ..]| *now -= 1);
    }

    fn of(&self, what: &str) -> [usize; 3] {
        self.counts.lock().unwrap().get(what).copied().unwrap_or_default()
    }
}

async fn held(
    _: Held,
    seen: Data<Arc<Seen>>,
    gate: Data<Arc<Semaphore>>,
    cx: JobContext,
) -> Result<(), JobError> {
    seen.begin(cx.tenant().as_str());
    gate.acquire().await?.forget();
    seen.end(cx.tenant().as_str());
    Ok(())
}

async fn brief(_: Brief, seen: Data<Arc<Seen>>, cx: JobContext) -> Result<(), JobError> {
    seen.begin(cx.tenant().as_str());
    tokio::task::yield_now().await;
    seen.end(cx.tenant().as_str());
    Ok(())
}

async fn all_succeed<J: Job<Output = ()>>(mesh: &Mesh, tickets: &[Ticket<J>]) {
    for outcome in join_all(tickets.iter().map(|ticket| mesh.outcome(ticket))).await {
        assert_eq!(outcome.unwrap(), Outcome::Succeeded(()));
    }
}

/// Returns a node builder that has the handlers' data, but no handlers yet.
fn node(seen: &Arc<Seen>, gate: &Arc<Semaphore>) -> meshwork::MeshBuilder {
    Mesh::builder("worker-1").store(Store::memory()).slots(4).data(seen.clone()).data(gate.clone())
}

#[test_macros::actix]
async fn tenant_concurrency_limit_applies_without_delaying_others() {
    let folder = tempfile::tempdir().unwrap();
    let (seen, gate) = (Arc::<Seen>::default(), Arc::new(Semaphore::new(0)));
    let mesh = node(&seen, &gate)
        .store(Store::sqlite(folder.path().join("jobs.db")))
        .buffer(8)
        .tenant("one", TenantOptions::new().concurrency(1));
    let mesh = mesh.job(held).job(brief).start().await.unwrap();
    // These jobs do not all fit in the deque, and have a higher priority than the other tenant's
    // jobs.
    let flood = (0..40).map(|_| Enqueue::new(&Held).tenant("one").priority(5));
    let flood = mesh.enqueue_all(flood).await.unwrap();
    let others = (0..40).map(|_| Enqueue::new(&Brief).tenant("other"));
    let others = mesh.enqueue_all(others).await.unwrap();
    all_succeed(&mesh, &others).await;
    yield_until(|| seen.of("one")[2] > 0).await;
    assert_eq!(seen.of("one"), [1, 1, 1], "the first still runs");
    gate.add_permits(40);
    all_succeed(&mesh, &flood).await;
    assert_eq!(seen.of("one"), [0, 1, 40]);
    mesh.shutdown(Duration::from_secs(5)).await;
}

#[test_macros::actix]
async fn handler_rate_limit_applies_without_delaying_others() {
    let (seen, gate) = (Arc::<Seen>::default(), Arc::new(Semaphore::new(40)));
    let rare = JobOptions::new().rate(2, Duration::from_secs(3_600));
    let mesh = node(&seen, &gate).job(held).job_with(brief, rare).start().await.unwrap();
    let flood = (0..9).map(|_| Enqueue::new(&Brief).tenant("brief").priority(5));
    let flood = mesh.enqueue_all(flood).await.unwrap();
    let mut ends: FuturesUnordered<_> = flood.iter().map(|ticket| mesh.outcome(ticket)).collect();
    for _ in 0..2 {
        assert_eq!(ends.next().await.unwrap().unwrap(), Outcome::Succeeded(()));
    }
    let others = (0..40).map(|_| Enqueue::new(&Held).tenant("held"));
    let others = mesh.enqueue_all(others).await.unwrap();
    all_succeed(&mesh, &others).await;
    assert_eq!((seen.of("brief")[2], seen.of("held")[2]), (2, 40));
    drop(ends);
    mesh.shutdown(Duration::from_secs(5)).await;
}

/// A job that waits for the test's semaphore, and then holds its slot for two milliseconds.
#[derive(Serialize, Deserialize)]
struct Slow;

impl Job for Slow {
    const NAME: &'static str = "slow";
    type Output = ();
}

async fn slow(_: Slow, gate: Data<Arc<Semaphore>>) -> Result<(), JobError> {
    gate.acquire().await?.forget();
    tokio::time::sleep(Duration::from_millis(2)).await;
    Ok(())
}

#[test_macros::actix]
async fn load_shedding_rejects_only_the_overloaded_tenant() {
    let impatient = TenantOptions::new().wait_max(Duration::from_millis(1));
    let mesh = Mesh::builder("worker-1")
        .store(Store::memory())
        .slots(1)
        .tenant("impatient", impatient)
        .job(slow);
    // Only 200 jobs can finish, so a backlog remains until the test has seen a rejection.
    let gate = Arc::new(Semaphore::new(200));
    let mesh = mesh.data(gate.clone()).start().await.unwrap();
    let job = |tenant| Enqueue::new(&Slow).tenant(tenant);
    let signal = |key: &str| {
        let signal = SendSignal::to_unique::<Slow>(key, &crate::fixtures::Paid(1));
        mesh.signal_or_start(signal, job("impatient").unique(key).run_after(crate::fixtures::HOUR))
    };
    let holder = signal("held").await.unwrap();
    let backlog = mesh.enqueue_all((0..300).map(|_| job("impatient"))).await.unwrap();
    let mut ends: FuturesUnordered<_> = backlog.iter().map(|ticket| mesh.outcome(ticket)).collect();
    for _ in 0..200 {
        ends.next().await.unwrap().unwrap();
    }
    let refused = mesh.enqueue(job("impatient")).await.unwrap_err();
    assert!(refused.is_retryable());
    let EnqueueError::Overloaded { tenant, waited } = refused else { panic!("{refused:?}") };
    assert_eq!(tenant.as_str(), "impatient");
    assert!(waited > Duration::from_millis(1));
    assert_eq!(mesh.metrics().jobs_shed, 1);
    // `signal_or_start` cannot start a new job either, but can still signal an existing one.
    let sent = signal("new").await;
    assert_matches!(sent, Err(meshwork::SignalError::Rejected(EnqueueError::Overloaded { .. })));
    assert_eq!(signal("held").await.unwrap().id(), holder.id());
    gate.add_permits(1_000_000);
    let other = mesh.enqueue(job("other")).await.unwrap();
    all_succeed(&mesh, &[other]).await;
    while ends.next().await.is_some() {}
    // All accepted jobs have run. Run another tenant's jobs until `impatient` is admitted again.
    while mesh.enqueue(job("impatient")).await.is_err() {
        let other = mesh.enqueue(job("other")).await.unwrap();
        all_succeed(&mesh, &[other]).await;
    }
    mesh.shutdown(Duration::from_secs(5)).await;
}

#[test_macros::actix]
async fn new_node_applies_a_stored_weight_before_it_renews_its_lease() {
    let node = |name| Mesh::builder(name).lease_term(Duration::from_secs(600)).slots(1);
    let folder = tempfile::tempdir().unwrap();
    let store = Store::sqlite(folder.path().join("jobs.db"));
    let first = node("first").store(store.clone()).job_elsewhere::<Brief>().start().await.unwrap();
    first.set_tenant_weight(&"heavy".parse().unwrap(), 100).await.unwrap();
    for tenant in ["heavy", "light"] {
        first.enqueue_all((0..500).map(|_| Enqueue::new(&Brief).tenant(tenant))).await.unwrap();
    }
    let (send, mut started) = tokio::sync::mpsc::unbounded_channel();
    let handler = move |_: Brief, cx: JobContext| {
        let _ = send.send(cx.tenant().as_str() == "heavy");
        async {
            tokio::time::sleep(Duration::from_millis(5)).await;
            Ok(())
        }
    };
    let second = node("second").store(store).job(handler).start().await.unwrap();
    let mut heavy = 0;
    for _ in 0..300 {
        let next = tokio::time::timeout(Duration::from_secs(60), started.recv()).await;
        heavy += usize::from(next.unwrap().unwrap());
    }
    assert!(heavy > 200, "the heavy tenant had {heavy} of 300 starts");
    join_all([first, second].iter().map(|mesh| mesh.shutdown(Duration::ZERO))).await;
}

#[test_macros::actix]
async fn running_node_applies_a_stored_weight() {
    const BACKLOG: usize = 2_000;
    let (send, mut started) = tokio::sync::mpsc::unbounded_channel();
    let handler = move |_: Brief, cx: JobContext| {
        let _ = send.send(cx.tenant().as_str() == "heavy");
        async {
            tokio::time::sleep(Duration::from_millis(5)).await;
            Ok(())
        }
    };
    let mesh = Mesh::on(Store::memory()).slots(1).job(handler).start().await.unwrap();
    let heavy = "heavy".parse().unwrap();
    let error = mesh.set_tenant_weight(&heavy, 0).await.unwrap_err();
    assert_eq!(error.to_string(), "weight is 0, must be 1 to 1000");
    assert_eq!(mesh.set_tenant_weight(&heavy, 100).await, Ok(true));
    mesh.pause_queue("default").await.unwrap();
    for _ in 0..BACKLOG {
        for tenant in ["heavy", "light"] {
            mesh.enqueue(Enqueue::new(&Brief).tenant(tenant)).await.unwrap();
        }
    }
    mesh.resume_queue("default").await.unwrap();
    let mut light = 0;
    loop {
        let mut of_light = 0;
        for _ in 0..100 {
            of_light += usize::from(!started.recv().await.unwrap());
        }
        light += of_light;
        assert!(light < BACKLOG - 100, "the tenants have had equal shares throughout");
        if of_light <= 5 {
            break;
        }
    }
    mesh.shutdown(Duration::ZERO).await;
}
