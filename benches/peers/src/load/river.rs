//! Runs River in the `load` scenario.

use std::time::Duration;

use anyhow::Result;
use meshwork_peers_driver::load::{Payload, Plan, Queue, SLOTS, Workload};
use riverqueue::migrate::PostgresMigrator;
use riverqueue::{BoxError, Client, Job, JobArgs, QueueConfig, WorkContext, WorkOutcome, Workers};
use serde::{Deserialize, Serialize};
use sqlx::postgres::PgPoolOptions;

#[derive(Clone, Debug, Deserialize, JobArgs, Serialize)]
#[river(kind = "load")]
struct Load {
    payload: Payload,
}

async fn load(_: WorkContext, job: Job<Load>) -> Result<WorkOutcome, BoxError> {
    job.args.payload.run().await;
    Ok(WorkOutcome::Complete)
}

pub(super) struct River {
    /// Overrides the minimum time between a node's fetches.
    cooldown: Option<Duration>,
    /// Overrides the time between a node's polls.
    poll: Option<Duration>,
    nodes: Vec<Client>,
}

impl River {
    pub(super) fn new(cooldown: Option<Duration>, poll: Option<Duration>) -> Self {
        Self { cooldown, poll, nodes: Vec::new() }
    }
}

impl Queue for River {
    const UNFINISHED_SQL: &str = "SELECT FROM river_job
        WHERE state IN ('available', 'pending', 'retryable', 'running', 'scheduled', 'discarded')";

    async fn start(&mut self, plan: &Plan, url: &str) -> Result<()> {
        // River fetches one job per free worker, so it needs many workers to fetch large batches.
        let (connections, workers, cooldown_ms) = match plan.workload {
            Workload::NoOp => (100, 2_000, 20),
            Workload::Backlog | Workload::Latency => (10, SLOTS, plan.job_ms() / 5),
            _ => (10, SLOTS, 1),
        };
        let cooldown = self.cooldown.unwrap_or(Duration::from_millis(cooldown_ms));
        // Poll often under a backlog, because a River worker that finishes during a fetch stays
        // idle until the next completion or poll.
        let poll = self.poll.unwrap_or(match plan.workload {
            Workload::Backlog | Workload::Latency => cooldown,
            _ => riverqueue::FETCH_POLL_INTERVAL_DEFAULT,
        });
        for index in 0..plan.nodes {
            let pool = PgPoolOptions::new().test_before_acquire(false).max_connections(connections);
            let pool = pool.connect(url).await?;
            if index == 0 {
                PostgresMigrator::new(pool.clone()).migrate_up().await?;
            }
            let mut handlers = Workers::new();
            handlers.add_fn(load)?;
            let node = Client::builder(pool)
                .workers(handlers)
                .fetch_cooldown(cooldown)
                .queue("default", QueueConfig::new(workers).with_fetch_poll_interval(poll))
                .build()?;
            let mut running = node.start()?;
            running.wait_ready().await?;
            running.detach();
            self.nodes.push(node);
        }
        Ok(())
    }

    async fn enqueue(&self, node: usize, payload: Payload) -> Result<()> {
        self.nodes[node].insert(Load { payload }).await?;
        Ok(())
    }

    async fn enqueue_all(&self, jobs: Vec<Payload>) -> Result<()> {
        let jobs = jobs.into_iter().map(|payload| Load { payload });
        self.nodes[0].insert_many(jobs).await?;
        Ok(())
    }
}
