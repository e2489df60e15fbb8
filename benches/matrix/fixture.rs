//! A new store with its node, through which the features prepare and verify their requests.

use std::time::{Duration, Instant};

use meshwork::JobId;
use meshwork::prelude::*;
use meshwork::testing::TestMesh;
use meshwork_bench_support::stores::{Kind, TempStore};

use crate::workload::{self, Echo};

/// A paused queue, in which jobs stay as they are.
const HELD: &str = "held";
const PATIENCE: Duration = Duration::from_secs(30);

pub(crate) struct Fixture {
    pub(crate) mesh: Mesh,
    /// The path or URL of the database.
    pub(crate) location: String,
    test: Option<TestMesh>,
    _store: TempStore,
}

/// Returns a job that does not start.
pub(crate) fn held(text: &str) -> Enqueue<Echo> {
    Enqueue::new(&Echo(text.into())).queue(HELD)
}

/// Polls until `is_done` returns `true`.
pub(crate) async fn until(what: &str, is_done: impl AsyncFn() -> bool) {
    let began = Instant::now();
    while !is_done().await {
        assert!(began.elapsed() < PATIENCE, "timed out waiting until {what}");
        tokio::time::sleep(Duration::from_millis(2)).await;
    }
}

impl Fixture {
    pub(crate) async fn start(kind: Kind, is_test_mesh: bool) -> Self {
        let mut temp = kind.fresh();
        let (store, node) = (temp.store().await, workload::node());
        let (mesh, test) = if is_test_mesh {
            let test = TestMesh::start_on(store, node).await.expect("the test node starts");
            (test.mesh().clone(), Some(test))
        } else {
            (node.store(store).start().await.expect("the node starts"), None)
        };
        mesh.pause_queue(HELD).await.expect("the queue is paused");
        Self { mesh, location: temp.location().expect("a database"), test, _store: temp }
    }

    /// Awaits a future that needs jobs to run.
    pub(crate) async fn run<T>(&self, future: impl Future<Output = T>) -> T {
        match &self.test {
            Some(test) => test.run_until(future).await,
            None => future.await,
        }
    }

    /// Runs a job to its end.
    pub(crate) async fn finished<J: Job>(&self, job: Enqueue<J>) -> JobId {
        let ticket = self.mesh.enqueue(job).await.expect("the job is accepted");
        let outcome = self.run(self.mesh.outcome(&ticket)).await.expect("an outcome");
        assert!(outcome.succeeded().is_some(), "the job failed");
        ticket.id()
    }

    /// Stores `count` jobs of `tenant` that do not start, and returns them oldest first.
    pub(crate) async fn hold(&self, count: usize, tenant: &str) -> Vec<JobId> {
        let jobs = (0..count).map(|_| held("").tenant(tenant));
        let tickets = self.mesh.enqueue_all(jobs).await.expect("the jobs are accepted");
        tickets.iter().map(Ticket::id).collect()
    }

    pub(crate) async fn stop(self) {
        let mesh = self.mesh.clone();
        match self.test {
            Some(test) => drop(test),
            None => drop(mesh.shutdown(Duration::ZERO).await),
        }
        mesh.stopped().await;
    }
}
