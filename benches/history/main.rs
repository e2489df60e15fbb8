//! Compares a store that has 20,000,000 finished jobs with an empty one, on PostgreSQL and SQLite.
//!
//! Run with `cargo bench --bench history [-- postgres|sqlite --quick --json]`. It needs 20 GB in
//! the temporary folder. With `--quick`, it stores only 4,000,000 jobs. The JSON has the figures
//! for PostgreSQL at the top level, and those for SQLite under `sqlite`.
//!
//! The stores are measured alternately, each time with a cold page cache. The large store is
//! measured twice: undisturbed, and while an extra node prunes it.
//!
//! `cargo bench --bench history -- aged` compares the headline workloads instead. See [`aged`].

mod aged;
mod database;
mod rollups;

use std::sync::LazyLock;
use std::time::{Duration, Instant};

use actix_rt::time::{sleep, sleep_until};
use futures_util::future::join_all;
use meshwork::prelude::*;
use meshwork::stores::Retention;
use meshwork_actors::runtime::clock::unix_ms;
use meshwork_bench_support::cluster::{Cluster, NODES, builder, is_chosen};
use meshwork_bench_support::cpu::ServerCpu;
use meshwork_bench_support::figures::Figures;
use meshwork_bench_support::report;
use meshwork_bench_support::stores::Kind;
use meshwork_test_support::postgres::Server;
use serde::{Deserialize, Serialize};

use self::database::Database;

const JOBS: usize = 50_000;
const ARGUMENT_BYTES: usize = 250;
const STEADY_PER_S: u32 = 200;
const OLDEST: &str =
    "SELECT min(finished_ms) FROM meshwork.job_states WHERE state = 4 AND finished_ms IS NOT NULL";

static EPOCH: LazyLock<Instant> = LazyLock::new(Instant::now);

/// A job that returns its start time.
#[derive(Serialize, Deserialize)]
struct Order(String);

impl Job for Order {
    const NAME: &'static str = "order";
    type Output = u64;
}

fn order(_: usize) -> Enqueue<Order> {
    Enqueue::new(&Order("x".repeat(ARGUMENT_BYTES - 2)))
}

fn now_us() -> u64 {
    EPOCH.elapsed().as_micros() as u64
}

async fn start(db: &Database<'_>) -> Cluster {
    db.evict();
    Cluster::start(&db.url, |node| node.job(async |_: Order| Ok(now_us()))).await
}

/// Starts a node that deletes the oldest `jobs`, and returns the node once pruning begins.
async fn pruner(db: &Database<'_>, jobs: usize) -> Mesh {
    let age = Duration::from_millis(unix_ms() + 1_000 - db.number(OLDEST) as u64 - jobs as u64);
    // The node is the only member of its hash ring, so it is the node that prunes. Pruning begins
    // one second after the node starts.
    let node = builder("pruner", &db.url)
        .slots(0)
        .retention(Retention::new().succeeded((jobs > 0).then_some(age)));
    let node = node.start().await.expect("a node starts");
    sleep(Duration::from_secs(1)).await;
    node
}

/// Returns the number of jobs that a node deletes per second, once its pruning has had a backlog
/// for a minute.
async fn prune_rate(db: &Database<'_>, stored: usize) -> f64 {
    let node = pruner(db, stored).await;
    sleep(Duration::from_secs(60)).await;
    let (before, began) = (db.number(OLDEST), Instant::now());
    sleep(Duration::from_secs(8)).await;
    let (jobs, took) = (db.number(OLDEST) - before, began.elapsed());
    assert!(jobs > 0.0 && jobs < stored as f64, "the history ran out");
    node.shutdown(Duration::ZERO).await;
    jobs / took.as_secs_f64()
}

/// Returns the p99 latency from enqueue to start, in milliseconds, for jobs that arrive at a steady
/// rate.
async fn p99_ms(cluster: &Cluster) -> f64 {
    let began = actix_rt::time::Instant::now();
    let call = async |n: u32| {
        sleep_until(began + Duration::from_secs(n.into()) / STEADY_PER_S).await;
        let sent = now_us();
        cluster[n as usize % NODES].call(order(0)).await.expect("it succeeds") - sent
    };
    let mut waits = join_all((0..5 * STEADY_PER_S).map(call)).await;
    waits.sort_unstable();
    waits[waits.len() * 99 / 100] as f64 / 1e3
}

/// Returns the jobs per second, the server's CPU time per job in microseconds, and the p99 start
/// latency in milliseconds.
async fn measure_round(db: &Database<'_>, cpu: &impl Fn() -> f64, prunes: bool) -> [f64; 3] {
    let (cluster, share) = (start(db).await, usize::from(prunes));
    cluster.backlog(0..2_000, order).await;
    let (node, before) = (pruner(db, share * JOBS).await, cpu());
    let rate = cluster.backlog(0..JOBS, order).await;
    // Wait for the pruning to finish, so that all of it counts towards the CPU time.
    sleep(Duration::from_secs(4 * share as u64)).await;
    let cpu_us = (cpu() - before) * 1e6 / JOBS as f64;
    node.shutdown(Duration::ZERO).await;
    // One round of pruning deletes one minute's worth of jobs.
    let node = pruner(db, share * 60 * STEADY_PER_S as usize).await;
    let p99 = p99_ms(&cluster).await;
    node.shutdown(Duration::ZERO).await;
    cluster.stop().await;
    // Reset the stored retention period, which the next round's nodes would otherwise apply.
    pruner(db, 0).await.shutdown(Duration::ZERO).await;
    [rate, cpu_us, p99]
}

async fn measure(server: Option<&Server>, cpu: impl Fn() -> f64) -> Figures {
    let stored = if std::env::args().any(|it| it == "--quick") { 4_000_000 } else { 20_000_000 };
    let (folder, mut it) = (tempfile::tempdir().expect("a folder"), Figures::default());
    let large = Database::new(server, folder.path());
    let (cluster, mut sizes) = (start(&large).await, Vec::new());
    for _ in 0..20 {
        cluster.backlog(0..JOBS / 10, order).await;
        large.vacuum();
        sizes.push(large.bytes());
    }
    cluster.stop().await;
    let own =
        ARGUMENT_BYTES as f64 + large.number("SELECT avg(length(result)) FROM meshwork.job_states");
    it.add("overhead_bytes", (sizes[19] - sizes[9]) / JOBS as f64 - own);
    large.fill(stored, unix_ms() - 86_400_000);
    it.add("stored_jobs", stored as f64);
    it.add("stored_gb", large.bytes() / 1e9);

    let mut highest = 0.0_f64;
    for _ in 0..5 {
        let empty = measure_round(&Database::new(server, folder.path()), &cpu, false).await;
        highest = highest.max(it.add("empty_per_s", empty[0]));
        it.add("empty_p99_ms", empty[2]);
        for (prunes, names) in [
            (false, ["unpruned_throughput_ratio", "unpruned_cpu_ratio", "unpruned_p99_ratio"]),
            (true, ["throughput_ratio", "cpu_ratio", "p99_ratio"]),
        ] {
            let figures = measure_round(&large, &cpu, prunes).await;
            for nth in (0..3).filter(|nth| empty[*nth] > 0.0) {
                it.add(names[nth], figures[nth] / empty[nth]);
            }
        }
    }
    let kind = if server.is_some() { Kind::Postgres } else { Kind::Sqlite };
    it.add("rollup_percent", 100.0 * rollups::share(kind, highest).await);
    large.evict();
    it.add("prune_ratio", prune_rate(&large, stored).await / highest);
    it
}

#[actix::main]
async fn main() -> anyhow::Result<()> {
    let mut json = serde_json::json!({});
    if is_chosen("postgres", true) {
        let server = Server::start(true);
        let (monitor, connection) =
            tokio_postgres::connect(&server.tcp_url("postgres"), tokio_postgres::NoTls).await?;
        actix_rt::spawn(connection);
        let backend: i32 = monitor.query_one("SELECT pg_backend_pid()", &[]).await?.get(0);
        let cpu = ServerCpu::excluding(backend.cast_unsigned())?;
        json = measure(Some(&server), || cpu.read().expect("the server runs").as_secs_f64())
            .await
            .print("PostgreSQL");
    }
    if is_chosen("aged", false) {
        json["aged"] = serde_json::to_value(aged::compare().await?)?;
    }
    if is_chosen("sqlite", true) {
        json["sqlite"] = measure(None, || 0.0).await.print("SQLite");
    }
    report::print_json(&json);
    Ok(())
}
