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
use sqlx::postgres::{PgConnectOptions, PgPoolOptions};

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
    /// The nodes that share one partition of the queue. awa lets one to four of them claim,
    /// depending on the backlog. Defaults to 1, or to 4 for single enqueues.
    #[arg(long, value_parser = clap::value_parser!(u8).range(1..))]
    nodes_per_partition: Option<u8>,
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
    #[arg(long, default_value_t = 1_000)]
    poll_ms: u64,
    /// The deadline of a job. With 0, awa writes one row per claim instead of one per job.
    #[arg(long, default_value_t = 0)]
    deadline_s: u64,
    /// The time between rotations of awa's tables. Defaults to 60000, or to 1000 for no-op jobs.
    #[arg(long)]
    rotate_ms: Option<u64>,
    /// The size of a node's pool, of which awa holds up to four connections permanently.
    /// Defaults to 6, or to 12 for no-op jobs.
    #[arg(long)]
    connections: Option<u32>,
    /// Set `plan_cache_mode = force_generic_plan` on the nodes' connections.
    #[arg(long)]
    generic_plans: bool,
}

/// Returns a configuration with the fewest table partitions that awa accepts, which makes its
/// statements cheaper to plan. This needs a separate schema, because awa's migrations hard-code the
/// partition counts of the default schema.
fn storage_config() -> QueueStorageConfig {
    QueueStorageConfig {
        schema: "awa_small".to_owned(),
        queue_slot_count: 4,
        lease_slot_count: 2,
        claim_slot_count: 2,
        ..QueueStorageConfig::default()
    }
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
    /// Returns the options of the next job. Jobs are assigned to partitions round-robin.
    fn next_options(&self) -> InsertOpts {
        let index = self.enqueued.replace(self.enqueued.get() + 1);
        let queue = self.partitions[index % self.partitions.len()].clone();
        InsertOpts { queue, ..InsertOpts::default() }
    }
}

impl Queue for Awa {
    // Compares the number of enqueued jobs with the number of completed ones. Querying the view
    // `awa.jobs` instead can take a minute after 10,000 jobs.
    const UNFINISHED_SQL: &str = "SELECT FROM awa_small.job_id_seq WHERE is_called AND last_value >
        (SELECT coalesce(sum(completed_count), 0) FROM awa_small.receipt_completion_batches)
        + (SELECT count(*) FROM awa_small.done_entries WHERE state = 'completed')
        + (SELECT coalesce(sum(pruned_completed_count), 0) FROM awa_small.queue_terminal_rollups)";

    async fn start(&mut self, plan: &Plan, url: &str) -> Result<()> {
        let settings = self.settings;
        // Each connection plans awa's large statements separately, and plans them again whenever
        // awa's table rotation has truncated a table. Small pools and rare rotations keep the plans
        // cached.
        let (workers, connections, rotate_ms) = match plan.workload {
            Workload::NoOp => (1_024, 12, 1_000),
            _ => (SLOTS as u32, 6, 60_000),
        };
        let config = QueueConfig {
            max_workers: settings.workers.unwrap_or(workers),
            claimers: settings.claimers,
            claim_batch_size: settings.claim_batch_size,
            poll_interval: Duration::from_millis(settings.poll_ms),
            deadline_duration: Duration::from_secs(settings.deadline_s),
            ..QueueConfig::default()
        };
        let rotation = Duration::from_millis(settings.rotate_ms.unwrap_or(rotate_ms));
        let connections = settings.connections.unwrap_or(connections);
        let mut options: PgConnectOptions = url.parse()?;
        if settings.generic_plans {
            options = options.options([("plan_cache_mode", "force_generic_plan")]);
        }
        for index in 0..plan.nodes {
            let pool = PgPoolOptions::new().test_before_acquire(false).max_connections(connections);
            let pool = pool.connect_with(options.clone()).await?;
            if index == 0 {
                awa::migrations::run(&pool).await?;
            }
            let node = Client::builder(pool)
                .queue(&self.partitions[index % self.partitions.len()], config.clone())
                .queue_storage(storage_config(), rotation, rotation)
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
        let job = awa::model::insert::params_with(&Load(job), self.next_options())?;
        self.storage.enqueue_params_batch(self.nodes[node].pool(), &[job]).await?;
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
    let sharing = settings.nodes_per_partition.unwrap_or(match plan.workload {
        Workload::Single | Workload::SingleTrips => 4,
        _ => 1,
    });
    let partitions = plan.nodes.div_ceil(sharing.into());
    let awa = Awa {
        settings,
        partitions: PartitionedQueue::new("load", partitions)?.physical_queues().to_vec(),
        storage: QueueStorage::new(storage_config())?,
        nodes: Vec::new(),
        enqueued: Cell::new(0),
    };
    tokio::runtime::Runtime::new()?.block_on(measure(&plan, awa))
}
