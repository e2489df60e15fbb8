//! Runs graphile_worker in the `load` scenario.

use std::time::Duration;

use anyhow::Result;
use graphile_worker::{
    IntoTaskHandlerResult, JobSpec, LocalQueueConfig, TaskHandler, WorkerContext, WorkerOptions,
    WorkerUtils,
};
use meshwork_peers_driver::load::{Payload, Plan, Queue, SLOTS, Workload};
use serde::{Deserialize, Serialize};
use sqlx::postgres::PgPoolOptions;

#[derive(Clone, Deserialize, Serialize)]
#[serde(transparent)]
struct Load(Payload);

impl TaskHandler for Load {
    const IDENTIFIER: &'static str = "load";

    async fn run(self, _: WorkerContext) -> impl IntoTaskHandlerResult {
        self.0.run().await;
        Ok::<(), String>(())
    }
}

pub(super) struct Graphile {
    /// Whether workers claim into a local queue and batch their completions.
    is_batched: bool,
    nodes: Vec<WorkerUtils>,
}

impl Graphile {
    pub(super) fn new(is_batched: bool) -> Self {
        Self { is_batched, nodes: Vec::new() }
    }
}

impl Queue for Graphile {
    const ENQUEUE_SQL: Option<&str> = Some("graphile_worker.add_job('load', $1::text::json)");
    // Completed jobs are deleted.
    const UNFINISHED_SQL: &str = "SELECT FROM graphile_worker._private_jobs";

    async fn start(&mut self, plan: &Plan, url: &str) -> Result<()> {
        // For no-op jobs, use the settings of graphile_worker's own throughput benchmark.
        let (connections, concurrency, local_queue, poll_ms) = match plan.workload {
            Workload::NoOp => (100, 500, 5_000, 5),
            _ => (10, SLOTS, 64, 1_000),
        };
        for _ in 0..plan.nodes {
            let pool = PgPoolOptions::new().test_before_acquire(false).max_connections(connections);
            let mut options = WorkerOptions::default()
                .pg_pool(pool.connect(url).await?)
                .concurrency(concurrency)
                .poll_interval(Duration::from_millis(poll_ms))
                .listen_os_shutdown_signals(false);
            if self.is_batched {
                options = options
                    .local_queue(LocalQueueConfig::default().with_size(local_queue))
                    .complete_job_batch_delay(Duration::from_millis(5));
            }
            let worker = options.define_job::<Load>().init().await?;
            self.nodes.push(worker.create_utils());
            tokio::spawn(async move {
                if let Err(error) = worker.run().await {
                    eprintln!("a graphile_worker node stopped: {error}");
                }
            });
        }
        Ok(())
    }

    async fn enqueue(&self, node: usize, job: Payload) -> Result<()> {
        self.nodes[node].add_job(Load(job), JobSpec::default()).await?;
        Ok(())
    }

    async fn enqueue_all(&self, jobs: Vec<Payload>) -> Result<()> {
        let spec = JobSpec::default();
        let jobs: Vec<_> = jobs.into_iter().map(|job| (Load(job), &spec)).collect();
        self.nodes[0].add_jobs(&jobs).await?;
        Ok(())
    }
}
