//! Compares meshwork and River on jobs that need a cached value. Each library runs in its own
//! process on an empty database.

use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Result, ensure};
use clap::Args;
use meshwork_peers_driver::cache::{
    CACHE_SIZE, Figures, KEYS, Lookup, NODES, Plan, Queue, measure,
};
use meshwork_peers_driver::load::SLOTS;
use meshwork_test_support::postgres::Server;
use riverqueue::migrate::PostgresMigrator;
use riverqueue::{BoxError, Client, Job, JobArgs, QueueConfig, WorkContext, WorkOutcome, Workers};
use serde::{Deserialize, Serialize};
use serde_json::json;
use sqlx::postgres::PgPoolOptions;

use crate::programs;

/// How to run the comparison.
#[derive(Args)]
pub(crate) struct Options {
    /// The size of the backlog.
    #[arg(long, default_value_t = 24_000, value_parser = clap::value_parser!(u32).range(1..))]
    jobs: u32,
    /// River's fetch cooldown and poll interval. The default is a fifth of its average job, as in `load`.
    #[arg(long, default_value_t = 5)]
    cooldown_ms: u64,
    /// Print one JSON object as the last line of stdout.
    #[arg(long)]
    json: bool,
}

/// River's measurement.
#[derive(Args)]
pub(crate) struct SideOptions {
    cooldown_ms: u64,
    #[command(flatten)]
    plan: Plan,
}

/// Measures both libraries and prints the comparison.
pub(crate) fn run(options: &Options) -> Result<()> {
    let (mut ours, mut river) =
        (Command::new(programs::ours()?), Command::new(std::env::current_exe()?));
    let server = Server::start(true);
    let side = |database: &str, command: &mut Command| -> Result<Figures> {
        server.create(database, None);
        command.args([server.tcp_url(database), options.jobs.to_string()]);
        let output = command.stderr(Stdio::inherit()).output()?;
        ensure!(output.status.success(), "measuring {database} failed with {}", output.status);
        Ok(serde_json::from_slice(&output.stdout)?)
    };
    let ours = side("meshwork", ours.arg("cache"))?;
    let river = side("river", river.arg("cache-side").arg(options.cooldown_ms.to_string()))?;

    println!("{NODES} nodes of {SLOTS} slots, {KEYS} keys, {CACHE_SIZE} cached per node");
    println!("{:<34}{:>10}{:>10}", "", "meshwork", "River");
    let row = |name: &str, figure: fn(&Figures) -> f64| {
        println!("{name:<34}{:>10.1}{:>10.1}", figure(&ours), figure(&river));
    };
    row("backlog: jobs per second", |it| it.jobs_per_s);
    row("backlog: cache hits, %", |it| 100.0 * it.backlog_hits);
    row("1,000 jobs/s: cache hits, %", |it| 100.0 * it.steady_hits);
    row("1,000 jobs/s: p50 latency, ms", |it| it.p50_ms);
    row("1,000 jobs/s: p99 latency, ms", |it| it.p99_ms);
    let ratio = ours.jobs_per_s / river.jobs_per_s;
    println!("throughput: {ratio:.2} times River's (target: at least 2)");
    if options.json {
        println!("{}", json!({ "meshwork": ours, "river": river, "throughput_ratio": ratio }));
    }
    Ok(())
}

#[derive(Clone, Debug, Deserialize, JobArgs, Serialize)]
#[river(kind = "cached")]
struct Cached {
    lookup: Lookup,
}

struct River(Vec<Client>);

impl Queue for River {
    async fn enqueue(&self, node: usize, jobs: Vec<Lookup>) -> Result<()> {
        self.0[node].insert_many(jobs.into_iter().map(|lookup| Cached { lookup })).await?;
        Ok(())
    }
}

/// Measures River, and prints the figures as a line of JSON.
pub(crate) fn run_side(SideOptions { cooldown_ms, plan }: &SideOptions) -> Result<()> {
    let cooldown = Duration::from_millis(*cooldown_ms);
    tokio::runtime::Runtime::new()?.block_on(async {
        let mut nodes = Vec::new();
        for index in 0..NODES {
            let pool = PgPoolOptions::new().test_before_acquire(false).max_connections(10);
            let pool = pool.connect(&plan.url).await?;
            if index == 0 {
                PostgresMigrator::new(pool.clone()).migrate_up().await?;
            }
            let mut handlers = Workers::new();
            handlers.add_fn(move |_: WorkContext, job: Job<Cached>| async move {
                job.args.lookup.run(index).await;
                Ok::<_, BoxError>(WorkOutcome::Complete)
            })?;
            let node = Client::builder(pool)
                .workers(handlers)
                .fetch_cooldown(cooldown)
                .queue("default", QueueConfig::new(SLOTS).with_fetch_poll_interval(cooldown))
                .build()?;
            let mut running = node.start()?;
            running.wait_ready().await?;
            running.detach();
            nodes.push(node);
        }
        measure(plan, &River(nodes)).await
    })
}
