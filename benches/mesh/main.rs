//! Measures membership convergence, steal latency, slot utilization, database load and monitoring
//! overhead.
//!
//! Run with `cargo bench --bench mesh [-- --json]`. Progress goes to stderr and the table to
//! stdout. With `--json`, the last line of stdout is a JSON object.

mod nap;
mod statements;
mod watched;

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use actix::Arbiter;
use futures_util::StreamExt;
use futures_util::future::join_all;
use meshwork::Delivery;
use meshwork::monitoring::{Histogram, JobEvent};
use meshwork::prelude::*;
use meshwork_actors::runtime::start::{DeathReporter, RunningActor, Unstarted};
use meshwork_actors::store::memory::MemoryStore;
use meshwork_actors::store::messages::StoreHandle;
use meshwork_bench_support::median::median;
use meshwork_bench_support::report;
use serde::Serialize;

use self::nap::{Nap, nap, sees};
use self::statements::{Measured, WorkSource};

/// The number of nodes in a convergence run.
const NODES: usize = 64;
/// The number of convergence runs.
const CONVERGENCE_RUNS: usize = 10;
/// A convergence run that takes longer than this has failed.
const CONVERGENCE_LIMIT: Duration = Duration::from_secs(12);
/// The number of bursts for measuring the time to the first steal.
const BURSTS: usize = 21;
/// The number of demo runs for each set of flags.
const DEMO_RUNS: usize = 3;

/// Maps a number of nodes to a figure.
type ByNodes = BTreeMap<usize, f64>;

#[derive(Serialize)]
struct Report {
    nodes_64_runs: usize,
    nodes_64_converged: usize,
    nodes_64_ms: f64,
    first_steal_ms: f64,
    efficiency: f64,
    efficiency_no_latency: f64,
    efficiency_no_steal: f64,
    datagram_bytes_max: u64,
    /// This and the next three fields are measured with 16 nodes.
    statements_per_job_mesh: f64,
    statements_per_job_poll: f64,
    steal_load_age_p50_ms: f64,
    steal_load_age_p99_ms: f64,
    by_nodes: Costs,
    /// The throughput with 10 and with 100 dashboard readers, relative to no dashboard.
    watched_throughput: [f64; 2],
    watched_throughput_saturated: [f64; 2],
}

#[derive(Serialize)]
struct Costs {
    statements_per_job_mesh: ByNodes,
    statements_per_job_poll: ByNodes,
    statements_per_job_slow_poll: ByNodes,
    wait_p50_ms_mesh: ByNodes,
    wait_p50_ms_poll: ByNodes,
    wait_p50_ms_slow_poll: ByNodes,
    steal_load_age_p50_ms: ByNodes,
    steal_load_age_p99_ms: ByNodes,
}

fn main() {
    let (times, datagram_bytes_max) = actix::System::new().block_on(convergence());
    let bursts = actix::System::new().block_on(first_steals());
    let server = statements::server();
    let polling = |ms| WorkSource::Polling(Duration::from_millis(ms));
    let [mesh, poll, slow_poll] = [WorkSource::Mesh, polling(50), polling(1_000)].map(|way| {
        [5, 16, 64]
            .map(|n| (n, actix::System::new().block_on(statements::measure(&server, n, way))))
    });
    drop(server);
    let by_nodes = |runs: &[(usize, Measured)], figure: fn(&Measured) -> f64| {
        runs.iter().map(|(nodes, run)| (*nodes, figure(run))).collect()
    };
    let costs = Costs {
        statements_per_job_mesh: by_nodes(&mesh, |run| run.statements_per_job),
        statements_per_job_poll: by_nodes(&poll, |run| run.statements_per_job),
        statements_per_job_slow_poll: by_nodes(&slow_poll, |run| run.statements_per_job),
        wait_p50_ms_mesh: by_nodes(&mesh, |run| quantile_ms(&run.waits, 0.5)),
        wait_p50_ms_poll: by_nodes(&poll, |run| quantile_ms(&run.waits, 0.5)),
        wait_p50_ms_slow_poll: by_nodes(&slow_poll, |run| quantile_ms(&run.waits, 0.5)),
        steal_load_age_p50_ms: by_nodes(&mesh, |run| quantile_ms(&run.load_ages, 0.5)),
        steal_load_age_p99_ms: by_nodes(&mesh, |run| quantile_ms(&run.load_ages, 0.99)),
    };
    let report = Report {
        nodes_64_runs: CONVERGENCE_RUNS,
        nodes_64_converged: times.len(),
        nodes_64_ms: median(times),
        first_steal_ms: median(bursts),
        efficiency: demo(&[]),
        efficiency_no_latency: demo(&["--no-latency"]),
        efficiency_no_steal: demo(&["--no-steal"]),
        datagram_bytes_max,
        statements_per_job_mesh: costs.statements_per_job_mesh[&16],
        statements_per_job_poll: costs.statements_per_job_poll[&16],
        steal_load_age_p50_ms: costs.steal_load_age_p50_ms[&16],
        steal_load_age_p99_ms: costs.steal_load_age_p99_ms[&16],
        by_nodes: costs,
        watched_throughput: watched::ratios(&[]),
        watched_throughput_saturated: watched::ratios(&["--work-ms", "0", "--jobs", "20000"]),
    };
    print(&report);
    report::print_json(&report);
}

fn quantile_ms(times: &Histogram, share: f64) -> f64 {
    times.quantile(share).map_or(f64::NAN, |time| time.as_micros() as f64 / 1e3)
}

fn print(report: &Report) {
    println!("64 nodes in one process, 100 ms period, one seed: time to converge");
    println!(
        "  converged                  {} of {}",
        report.nodes_64_converged, report.nodes_64_runs
    );
    println!("  median                     {:.0} ms (at most 2000)", report.nodes_64_ms);
    println!("  largest datagram           {} bytes (at most 1400)", report.datagram_bytes_max);
    println!("burst on one of five idle nodes, loopback");
    println!("  first stolen job starts    {:.1} ms (at most 10)", report.first_steal_ms);
    println!("demo, 4000 jobs of 20 ms, five nodes of 4 slots: slot utilization");
    println!("  emulated latency           {:.2} (at least 0.80)", report.efficiency);
    println!("  no latency                 {:.2} (at least 0.90)", report.efficiency_no_latency);
    println!("  no stealing, latency       {:.2}", report.efficiency_no_steal);
    println!("with dashboard, scrapes and 10 or 100 readers: relative throughput");
    println!("  jobs of 20 ms              {:.3?} (at least 0.97)", report.watched_throughput);
    println!("  CPUs saturated             {:.3?}", report.watched_throughput_saturated);
    println!("{:<42}{:>9}{:>9}{:>9}", "600 jobs/s on PostgreSQL; nodes", 5, 16, 64);
    for (name, figures) in [
        ("statements per job, mesh", &report.by_nodes.statements_per_job_mesh),
        ("  polling alone, each 50 ms", &report.by_nodes.statements_per_job_poll),
        ("  polling alone, each second", &report.by_nodes.statements_per_job_slow_poll),
        ("median wait in ms, mesh", &report.by_nodes.wait_p50_ms_mesh),
        ("  polling alone, each 50 ms", &report.by_nodes.wait_p50_ms_poll),
        ("  polling alone, each second", &report.by_nodes.wait_p50_ms_slow_poll),
        ("age of a victim's load in ms, p50", &report.by_nodes.steal_load_age_p50_ms),
        ("  p99", &report.by_nodes.steal_load_age_p99_ms),
    ] {
        println!(
            "  {name:<40}{}",
            figures.values().map(|it| format!("{it:>9.2}")).collect::<String>()
        );
    }
}

/// Starts an in-memory store for all nodes of a run.
fn shared_store(on: &Arbiter) -> (Store, RunningActor) {
    let (deaths, _) = DeathReporter::new();
    let slot = Unstarted::<MemoryStore>::new("MemoryStore", 4_096);
    let handle = StoreHandle::of(&slot.addr());
    let running = slot.start(&on.handle(), &deaths, |_| MemoryStore::default());
    (Store::shared(handle), running)
}

/// Starts 63 nodes from one seed. For each run that converged, returns the milliseconds until all
/// nodes saw each other. Also returns the size of the largest datagram.
async fn convergence() -> (Vec<f64>, u64) {
    let (mut times, mut datagram_bytes_max) = (Vec::new(), 0);
    for run in 1..=CONVERGENCE_RUNS {
        let (control, work) = (Arbiter::new(), Arbiter::new());
        let (store, running) = shared_store(&work);
        let placement = Placement::default()
            .control(control.handle())
            .work(work.handle())
            .tenant(work.handle())
            .store(work.handle());
        let node = |n: usize| {
            Mesh::builder(format!("node-{n}"))
                .store(store.clone())
                .placement(placement.clone())
                .protocol_period(Duration::from_millis(100))
                .slots(1)
                .job(nap)
        };
        let seed = node(0).start().await.expect("the seed starts");
        let begin = Instant::now();
        let seed_addr = seed.gossip_addr().to_string();
        let starts = (1..NODES).map(|n| node(n).seed(seed_addr.clone()).start());
        let mut nodes: Vec<Mesh> =
            join_all(starts).await.into_iter().map(|n| n.expect("a node starts")).collect();
        nodes.push(seed);
        let everyone = join_all(nodes.iter().map(|node| sees(node, NODES)));
        match tokio::time::timeout(CONVERGENCE_LIMIT, everyone).await {
            Ok(_) => {
                let ms = begin.elapsed().as_secs_f64() * 1_000.0;
                eprintln!("convergence {run} of {CONVERGENCE_RUNS}: {ms:.0} ms");
                times.push(ms);
            }
            Err(_) => {
                eprintln!("convergence {run} of {CONVERGENCE_RUNS}: not in {CONVERGENCE_LIMIT:?}");
            }
        }
        for node in &nodes {
            datagram_bytes_max = datagram_bytes_max.max(node.metrics().datagram_bytes_max);
        }
        join_all(nodes.iter().map(|node| node.shutdown(Duration::from_secs(1)))).await;
        running.stop().await;
        control.stop();
        work.stop();
    }
    (times, datagram_bytes_max)
}

/// Returns the milliseconds from sending a burst to one of five idle nodes until a stolen job
/// starts on another.
async fn first_steals() -> Vec<f64> {
    let store_arbiter = Arbiter::new();
    let (store, running) = shared_store(&store_arbiter);
    let mut nodes: Vec<Mesh> = Vec::new();
    for n in 0..5 {
        let seeds = nodes.first().map(|seed| seed.gossip_addr().to_string());
        let builder = Mesh::builder(format!("node-{n}")).store(store.clone()).slots(4).job(nap);
        nodes.push(builder.seeds(seeds).start().await.expect("a node starts"));
    }
    let mut times = Vec::new();
    for burst in 0..BURSTS {
        // Wait until all nodes are idle and have asked their peers to notify them of new work.
        tokio::time::sleep(Duration::from_millis(700)).await;
        let busy = &nodes[burst % nodes.len()];
        let others = nodes.iter().filter(|node| node.id() != busy.id());
        let mut events =
            futures_util::stream::select_all(others.map(|node| node.job_events(1_024)));
        let jobs: Batch = (0..60).map(|_| Enqueue::new(&Nap { us: 20_000 })).collect();
        let begin = Instant::now();
        let tickets = busy.enqueue_batch(jobs).await.expect("the burst is accepted");
        let first = async {
            while let Some(event) = events.next().await {
                if let Delivery::Event(JobEvent::Started { stolen: true, .. }) = event {
                    return;
                }
            }
        };
        if tokio::time::timeout(Duration::from_secs(5), first).await.is_ok() {
            times.push(begin.elapsed().as_secs_f64() * 1_000.0);
        }
        for ticket in tickets.of_one_kind::<Nap>() {
            busy.outcome(&ticket).await.expect("the node lives");
        }
    }
    eprintln!("first steals: {times:.1?} ms");
    join_all(nodes.iter().map(|node| node.shutdown(Duration::from_secs(1)))).await;
    running.stop().await;
    times
}

/// Returns the median efficiency that the demo reports.
fn demo(flags: &[&str]) -> f64 {
    let runs = (0..DEMO_RUNS).map(|_| {
        let output = meshwork_test_support::program::meshwork()
            .args(["demo", "--headless", "--json", "--no-page"])
            .args(flags)
            .output()
            .expect("the demo runs");
        let text = String::from_utf8_lossy(&output.stdout);
        let last = text.lines().last().unwrap_or_default();
        let value: serde_json::Value = serde_json::from_str(last).unwrap_or_default();
        let efficiency = value["efficiency"].as_f64().unwrap_or(f64::NAN);
        eprintln!("demo {flags:?}: efficiency {efficiency:.3}, verified {}", value["verified"]);
        efficiency
    });
    median(runs)
}
