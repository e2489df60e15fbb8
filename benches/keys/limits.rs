//! Measures three things about mesh-wide limits. What does a limit cost if it is never reached? How
//! fully do jobs use a limit that is reached? Do the jobs that wait for a limit delay other jobs?
//!
//! Each run has four nodes with eight slots each.

use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use meshwork::Limit;
use meshwork::limits::LimitTarget;
use meshwork::prelude::*;
use meshwork_bench_support::cluster::Cluster;
use meshwork_bench_support::median::median;
use meshwork_test_support::postgres::Server;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

const NODES: usize = 4;
const SECOND: Duration = Duration::from_secs(1);
/// The duration of a measurement of jobs that have reached their limit.
const WINDOW: Duration = Duration::from_secs(3);
const CONCURRENCY: u32 = 2;
const RATE: u32 = 200;
const BURST: u32 = 20;

#[derive(Serialize, Deserialize)]
struct TimedJob {
    ms: u64,
    is_recorded: bool,
}

impl Job for TimedJob {
    const NAME: &'static str = "call";
    type Output = ();
}

/// The start and end of every recorded job.
#[derive(Default)]
struct Runs(Mutex<Vec<(Instant, Instant)>>);

async fn call(job: TimedJob, runs: Data<Arc<Runs>>) -> Result<(), JobError> {
    let began = Instant::now();
    if job.ms > 0 {
        tokio::time::sleep(Duration::from_millis(job.ms)).await;
    }
    if job.is_recorded {
        runs.0.lock().expect("no panic").push((began, Instant::now()));
    }
    Ok(())
}

fn job(ms: u64) -> Enqueue<TimedJob> {
    Enqueue::new(&TimedJob { ms, is_recorded: false })
}

/// Nodes that share a new PostgreSQL database or SQLite file.
struct Bench {
    nodes: Cluster,
    runs: Arc<Runs>,
    _folder: tempfile::TempDir,
}

impl Bench {
    async fn start(server: Option<&Server>, rule: Option<(LimitTarget, Limit)>) -> Self {
        let (folder, runs) = (tempfile::tempdir().expect("a folder"), Arc::<Runs>::default());
        let store = server.map_or_else(
            || Store::sqlite(folder.path().join("jobs.db")),
            |server| {
                let database = format!("limits_{}", fastrand::u32(..));
                server.create(&database, None);
                Store::postgres(&server.url(&database)).expect("a URL")
            },
        );
        let nodes = Cluster::of(NODES, |n| {
            Mesh::builder(format!("node-{n}"))
                .store(store.clone())
                .placement(Placement::default().tenant_arbiters(1))
                .slots(8)
                .data(runs.clone())
                .job(call)
        })
        .await;
        if let Some((target, limit)) = rule {
            nodes[0].set_limit(target, limit).await.expect("the limit is stored");
        }
        Self { nodes, runs, _folder: folder }
    }

    /// Waits until `jobs` jobs have succeeded. Polls the nodes' counters, because awaiting outcomes
    /// would query the database.
    async fn finish(&self, jobs: usize) {
        let done = || self.nodes.iter().map(|node| node.metrics().jobs_succeeded).sum::<u64>();
        let deadline = Instant::now() + 120 * SECOND;
        while done() < jobs as u64 {
            assert!(Instant::now() < deadline, "only {} of {jobs} jobs ran", done());
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
    }

    async fn stop(self) -> Vec<(Instant, Instant)> {
        self.nodes.shutdown(SECOND).await;
        let mut runs = std::mem::take(&mut *self.runs.0.lock().expect("no panic"));
        runs.sort();
        runs
    }
}

/// The figures of one store.
#[derive(Serialize)]
struct Row {
    store: &'static str,
    /// Throughput under each of the [`unreached`] limits, relative to jobs without a limit.
    unreached_10ms: [f64; 3],
    unreached_noop: [f64; 3],
    /// The utilization of a concurrency limit that has a backlog: on an otherwise idle mesh, and
    /// beside a backlog of jobs without a limit.
    concurrency_use: [f64; 2],
    concurrency_peak: usize,
    rate_use: f64,
    /// The largest number of starts in excess of the rate, over any interval. The limit allows
    /// [`BURST`].
    rate_excess: f64,
    /// The median time to enqueue and run a job with another limit key. The first value is measured
    /// without a backlog, and the second beside a backlog of jobs that wait for their limit.
    bystander_ms: [f64; 2],
}

fn unreached() -> [(LimitTarget, Limit); 3] {
    let many = Limit::new().concurrency(100_000);
    [
        (LimitTarget::key("customer/*"), many),
        (LimitTarget::key("customer/*"), many.rate(100_000, SECOND)),
        (LimitTarget::handler(TimedJob::NAME), many),
    ]
}

async fn unreached_ratios(
    server: Option<&Server>,
    ms: u64,
    jobs: usize,
    rounds: usize,
) -> [f64; 3] {
    let seconds = async |rule: Option<(LimitTarget, Limit)>| {
        let has_keys = rule.as_ref().is_some_and(|(target, _)| target.prefix().is_some());
        let cluster = Bench::start(server, rule).await;
        let began = Instant::now();
        let keyed = |n| job(ms).limit(format!("customer/{}", n % 1_000));
        cluster.nodes.enqueue(0..jobs, |n| if has_keys { keyed(n) } else { job(ms) }).await;
        cluster.finish(jobs).await;
        let took = began.elapsed();
        cluster.stop().await;
        took.as_secs_f64()
    };
    let mut ratios = [const { Vec::new() }; 3];
    for _ in 0..rounds {
        let baseline = seconds(None).await;
        for (ratios, rule) in ratios.iter_mut().zip(unreached()) {
            ratios.push(baseline / seconds(Some(rule)).await);
        }
    }
    ratios.map(median)
}

/// Runs a backlog of 50 ms jobs that share one limit key, followed by `others` jobs without a limit
/// key.
async fn reached(server: Option<&Server>, limit: Limit, others: usize) -> Vec<(Instant, Instant)> {
    let cluster = Bench::start(server, Some(("partner/*".into(), limit))).await;
    let limited = |_| Enqueue::new(&TimedJob { ms: 50, is_recorded: true }).limit("partner/acme");
    cluster.nodes.enqueue(0..2_000, limited).await;
    cluster.nodes.enqueue(0..others, |_| job(10)).await;
    tokio::time::sleep(WINDOW).await;
    cluster.stop().await
}

fn span(runs: &[(Instant, Instant)]) -> f64 {
    (runs[runs.len() - 1].1 - runs[0].0).as_secs_f64()
}

fn concurrency_use(runs: &[(Instant, Instant)]) -> f64 {
    let busy: Duration = runs.iter().map(|(began, ended)| *ended - *began).sum();
    busy.as_secs_f64() / span(runs) / f64::from(CONCURRENCY)
}

fn peak(runs: &[(Instant, Instant)]) -> usize {
    let running = |at| runs.iter().filter(|(began, ended)| (*began..*ended).contains(&at)).count();
    runs.iter().map(|(began, _)| running(*began)).max().unwrap_or(0)
}

/// Returns the largest number of starts in excess of the rate. This is the highest level of a leaky
/// bucket that gains one unit per start and drains at `RATE`.
fn rate_excess(runs: &[(Instant, Instant)]) -> f64 {
    let (mut level, mut highest, mut last) = (0.0_f64, 0.0_f64, runs[0].0);
    for (began, _) in runs {
        level = (level - (*began - last).as_secs_f64() * f64::from(RATE)).max(0.0) + 1.0;
        (highest, last) = (highest.max(level), *began);
    }
    highest
}

async fn bystander_ms(server: Option<&Server>, backlog: usize) -> f64 {
    let rule = ("partner/*".into(), Limit::new().concurrency(CONCURRENCY));
    let cluster = Bench::start(server, Some(rule)).await;
    cluster.nodes.enqueue(0..backlog, |_| job(50).limit("partner/acme")).await;
    let mut times = Vec::new();
    for n in 0..100 {
        let (node, began) = (&cluster.nodes[n % NODES], Instant::now());
        let ticket = node.enqueue(job(0).limit("partner/globex")).await.expect("it is accepted");
        node.outcome(&ticket).await.expect("an outcome");
        times.push(began.elapsed().as_secs_f64() * 1e3);
    }
    cluster.stop().await;
    median(times)
}

async fn row(store: &'static str, server: Option<&Server>, is_quick: bool) -> Row {
    let (shrink, rounds) = if is_quick { (20, 1) } else { (1, 5) };
    eprintln!("limits on {store}");
    let two = Limit::new().concurrency(CONCURRENCY);
    let (idle, busy) = (reached(server, two, 0).await, reached(server, two, 12_000 / shrink).await);
    let paced = reached(server, Limit::new().rate(RATE, SECOND).burst(BURST), 0).await;
    let pacing = (paced[paced.len() - 1].0 - paced[0].0).as_secs_f64();
    Row {
        store,
        concurrency_use: [concurrency_use(&idle), concurrency_use(&busy)],
        concurrency_peak: peak(&idle).max(peak(&busy)),
        rate_use: paced.len() as f64 / (pacing * f64::from(RATE) + f64::from(BURST)),
        rate_excess: rate_excess(&paced),
        bystander_ms: [bystander_ms(server, 0).await, bystander_ms(server, 50_000 / shrink).await],
        unreached_10ms: unreached_ratios(server, 10, 4_000 / shrink, rounds).await,
        unreached_noop: unreached_ratios(server, 0, 20_000 / shrink, rounds).await,
    }
}

/// Measures both stores and prints the table.
pub(crate) fn run(is_quick: bool) -> Value {
    let server = Server::start(true);
    let rows = [("SQLite", None), ("PostgreSQL", Some(&server))]
        .map(|(store, server)| actix::System::new().block_on(row(store, server, is_quick)));
    let line = |name: &str, cell: &dyn Fn(&Row) -> String| {
        println!("{name:<64}{:>12}{:>12}", cell(&rows[0]), cell(&rows[1]));
    };
    line("mesh-wide limits", &|row| row.store.into());
    for (nth, limit) in ["1,000 keys", "1,000 keys with a rate", "a handler"].iter().enumerate() {
        let name = |jobs| format!("throughput, unreached limit on {limit}, {jobs}");
        line(&name("10 ms jobs"), &|row| format!("{:.2}", row.unreached_10ms[nth]));
        line(&name("no-op"), &|row| format!("{:.2}", row.unreached_noop[nth]));
    }
    line("use of concurrency 2, 50 ms jobs", &|row| format!("{:.2}", row.concurrency_use[0]));
    line("  beside an unlimited backlog", &|row| format!("{:.2}", row.concurrency_use[1]));
    line("  most jobs at a time", &|row| row.concurrency_peak.to_string());
    line("use of 200 starts per second", &|row| format!("{:.2}", row.rate_use));
    line("  most starts beyond the rate (burst 20)", &|row| format!("{:.1}", row.rate_excess));
    line("another key's job, median ms", &|row| format!("{:.1}", row.bystander_ms[0]));
    line("  behind 50,000 jobs at a limit", &|row| format!("{:.1}", row.bystander_ms[1]));
    json!(rows)
}

/// Runs one job for each of 1,000,000 rate-limited keys on PostgreSQL, and prints the memory.
pub(crate) fn run_memory(is_quick: bool) -> Value {
    let step = if is_quick { 1_000 } else { 100_000 };
    let server = Server::start(false);
    actix::System::new().block_on(async {
        let rule = ("customer/*".into(), Limit::new().concurrency(2).rate(10, SECOND));
        let cluster = Bench::start(Some(&server), Some(rule)).await;
        let mut rows = Vec::new();
        for keys in (1..=10).map(|n| n * step) {
            cluster
                .nodes
                .enqueue(keys - step..keys, |n| job(0).limit(format!("customer/{n}")))
                .await;
            cluster.finish(keys).await;
            let resident_mib = resident_mib();
            println!("memory after {keys:>9} limit keys: {resident_mib:.1} MiB");
            rows.push(json!({ "keys": keys, "resident_mib": resident_mib }));
        }
        cluster.stop().await;
        json!(rows)
    })
}

fn resident_mib() -> f64 {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let kib = status.lines().find_map(|line| line.strip_circumfix("VmRSS:", "kB"));
    kib.and_then(|kib| kib.trim().parse::<f64>().ok()).map_or(f64::NAN, |kib| kib / 1024.0)
}
