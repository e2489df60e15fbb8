//! Runs one measurement of awa for `meshwork-peers load`.

use std::cell::Cell;
use std::time::Duration;

use anyhow::Result;
use awa::{
    Client, InsertOpts, JobArgs, JobResult, PartitionedQueue, QueueConfig, QueueStorage,
    QueueStorageConfig,
};
use clap::{Args, Parser};
use meshwork_peers_driver::load::{Payload, Plan, Queue, SLOTS, Workload, measure};
use serde::{Deserialize, Serialize};
use sqlx::postgres::PgPoolOptions;

/// Runs one workload on awa, and prints its figures as a line of JSON.
#[derive(Parser)]
struct Arguments {
    #[command(flatten)]
    plan: Plan,
    #[command(flatten)]
    settings: Settings,
}

/// The settings of awa that affect its speed.
#[derive(Args, Clone, Copy)]
struct Settings {
    /// The nodes that share one partition of the queue. awa lets at most four claim from each.
    #[arg(long, default_value_t = 4, value_parser = clap::value_parser!(u8).range(1..))]
    nodes_per_partition: u8,
    /// The concurrency of a node. Defaults to 8, or to 1024 for no-op jobs.
    #[arg(long)]
    workers: Option<u32>,
    /// The claim loops of a node.
    #[arg(long, default_value_t = 1)]
    claimers: u16,
    /// The most jobs in one claim.
    #[arg(long, default_value_t = 512)]
    claim_batch_size: usize,
    /// The time between polls of an idle node.
    #[arg(long, default_value_t = 200)]
    poll_ms: u64,
    /// The deadline of a job. With 0, awa writes one row per claim instead of one per job.
    #[arg(long, default_value_t = 0)]
    deadline_s: u64,
    /// The time between rotations of awa's table partitions.
    #[arg(long, default_value_t = 1_000)]
    rotate_ms: u64,
}

#[derive(Deserialize, Serialize)]
#[serde(transparent)]
struct Load(Payload);

impl JobArgs for Load {
    fn kind() -> &'static str {
        "load"
    }
}

struct Awa {
    settings: Settings,
    partitions: Vec<String>,
    storage: QueueStorage,
    nodes: Vec<Client>,
    enqueued: Cell<usize>,
}

impl Awa {
    /// Returns the options of the next job. Jobs go to the partitions in turn.
    fn next_options(&self) -> InsertOpts {
        let index = self.enqueued.replace(self.enqueued.get() + 1);
        let queue = self.partitions[index % self.partitions.len()].clone();
        InsertOpts { queue, ..InsertOpts::default() }
    }
}

impl Queue for Awa {
    const UNFINISHED_SQL: &str = "SELECT FROM awa.jobs WHERE state <> 'completed'";

    async fn start(&mut self, plan: &Plan, url: &str) -> Result<()> {
        let settings = self.settings;
        let config = QueueConfig {
            max_workers: settings.workers.unwrap_or(match plan.workload {
                Workload::NoOp => 1_024,
                _ => SLOTS as u32,
            }),
            claimers: settings.claimers,
            claim_batch_size: settings.claim_batch_size,
            poll_interval: Duration::from_millis(settings.poll_ms),
            deadline_duration: Duration::from_secs(settings.deadline_s),
            ..QueueConfig::default()
        };
        let rotation = Duration::from_millis(settings.rotate_ms);
        for index in 0..plan.nodes {
            let pool = PgPoolOptions::new().test_before_acquire(false);
            let pool = match plan.workload {
                Workload::NoOp => pool.max_connections(100),
                _ => pool,
            };
            let pool = pool.connect(url).await?;
            if index == 0 {
                awa::migrations::run(&pool).await?;
            }
            let node = Client::builder(pool)
                .queue(&self.partitions[index % self.partitions.len()], config.clone())
                .queue_storage(QueueStorageConfig::default(), rotation, rotation)
                .register::<Load, _, _>(|Load(payload), _| async move {
                    payload.run().await;
                    Ok(JobResult::Completed)
                })
                .build()?;
            node.start().await?;
            self.nodes.push(node);
        }
        Ok(())
    }

    async fn enqueue(&self, node: usize, job: Payload) -> Result<()> {
        awa::insert_with(self.nodes[node].pool(), &Load(job), self.next_options()).await?;
        Ok(())
    }

    async fn enqueue_all(&self, jobs: Vec<Payload>) -> Result<()> {
        let params = |job| awa::model::insert::params_with(&Load(job), self.next_options());
        let jobs = jobs.into_iter().map(params).collect::<Result<Vec<_>, _>>()?;
        self.storage.enqueue_params_copy(self.nodes[0].pool(), &jobs).await?;
        Ok(())
    }
}

fn main() -> Result<()> {
    let Arguments { plan, settings } = Arguments::parse();
    let partitions = plan.nodes.div_ceil(settings.nodes_per_partition.into());
    let awa = Awa {
        settings,
        partitions: PartitionedQueue::new("load", partitions)?.physical_queues().to_vec(),
        storage: QueueStorage::new(QueueStorageConfig::default())?,
        nodes: Vec::new(),
        enqueued: Cell::new(0),
    };
    tokio::runtime::Runtime::new()?.block_on(measure(&plan, awa))
}
