//! Measures how soon a job starts on another node, and the overhead of an idle mesh.

use std::sync::LazyLock;
use std::time::{Duration, Instant};

use actix::System;
use meshwork::prelude::*;
use meshwork_bench_support::median::median;
use meshwork_bench_support::stores::{Kind, TempStore};
use meshwork_protocol::dispatch::bounds::NUDGE_PAUSE;
use serde::{Deserialize, Serialize};
use tokio::sync::mpsc;

use crate::throughput;

const STARTS: usize = 300;
const BURSTS: usize = 15;
/// The number of jobs in a burst. Each takes `WORK`.
const BURST: usize = 64;
const WORK: Duration = Duration::from_millis(20);
/// A priority above that of every backlog job.
const URGENT: i16 = 1_000;
const IDLE_NODES: usize = 5;
const IDLE: Duration = Duration::from_secs(60);

/// The time origin for all nodes in this process.
static BEGAN: LazyLock<Instant> = LazyLock::new(Instant::now);

/// A job that reports its start latency and its node.
#[derive(Serialize, Deserialize)]
struct ReportStart {
    sent_us: u64,
    work_ms: u64,
}

impl Job for ReportStart {
    const NAME: &'static str = "tell";
    type Output = ();
}

type Start = (String, f64);

fn now_us() -> u64 {
    BEGAN.elapsed().as_micros() as u64
}

async fn report_start(
    ReportStart { sent_us, work_ms }: ReportStart,
    cx: JobContext,
    told: Data<mpsc::UnboundedSender<Start>>,
) -> Result<(), JobError> {
    let _ = told.send((cx.node().to_string(), (now_us() - sent_us) as f64));
    actix_rt::time::sleep(Duration::from_millis(work_ms)).await;
    Ok(())
}

async fn node(
    fresh: &mut TempStore,
    name: &str,
    seeds: &[String],
    told: mpsc::UnboundedSender<Start>,
) -> Mesh {
    let builder = Mesh::builder(name).bind("127.0.0.1:0").seeds(seeds).store(fresh.store().await);
    builder
        .job(report_start)
        .data(told)
        .protocol_period(Duration::from_millis(200))
        .start()
        .await
        .expect("a node")
}

/// Starts two nodes, and waits until each knows the other.
async fn pair(fresh: &mut TempStore) -> ([Mesh; 2], mpsc::UnboundedReceiver<Start>) {
    let (told, starts) = mpsc::unbounded_channel();
    let here = node(fresh, "here", &[], told.clone()).await;
    let there = node(fresh, "there", &[here.gossip_addr().to_string()], told).await;
    while here.members().members.len() < 2 || there.members().members.len() < 2 {
        actix_rt::time::sleep(Duration::from_millis(5)).await;
    }
    ([here, there], starts)
}

/// Returns the median and p99 microseconds from an enqueue on one node to the start on an idle node
/// that owns the job's routing key.
pub(crate) fn started_by_key_owner(kind: Kind) -> [f64; 2] {
    System::new().block_on(async {
        let mut fresh = kind.fresh();
        let ([here, there], mut starts) = pair(&mut fresh).await;
        let keys = (0..).map(|n| format!("k{n}"));
        let keys = keys.filter(|key| here.hash_ring().owner_of(key) == Some(there.id()));
        let mut took = Vec::new();
        for key in keys.take(STARTS) {
            // Wait out the minimum interval between nudges. Otherwise, the sooner a job finished,
            // the longer the next job would wait for its nudge.
            actix_rt::time::sleep(2 * NUDGE_PAUSE).await;
            let job = ReportStart { sent_us: now_us(), work_ms: 0 };
            let ticket = here.enqueue(Enqueue::new(&job).key(&key)).await.expect("there is room");
            took.extend(starts.recv().await.map(|(_, us)| us));
            here.outcome(&ticket).await.expect("it ends");
        }
        for mesh in [there, here] {
            mesh.shutdown(Duration::from_secs(5)).await;
        }
        percentiles(took)
    })
}

/// Returns the median and the 99th percentile.
fn percentiles(mut took: Vec<f64>) -> [f64; 2] {
    took.sort_by(f64::total_cmp);
    [took[took.len() / 2], took[took.len() * 99 / 100]]
}

/// Returns the median and p99 microseconds from enqueue to start of an urgent job, on a node that
/// is saturated with 1 ms jobs.
pub(crate) async fn urgent(fresh: &mut TempStore) -> [f64; 2] {
    let (told, mut starts) = mpsc::unbounded_channel::<Start>();
    let builder = Mesh::builder("urgent").store(fresh.store().await).slots(4);
    let builder = builder.data(told).job(report_start).job(throughput::briefly);
    let mesh = builder.start().await.expect("a node");
    let mut took = Vec::new();
    for _ in 0..STARTS {
        let job = ReportStart { sent_us: now_us(), work_ms: 0 };
        let job = Enqueue::new(&job).priority(URGENT);
        let ticket = mesh.enqueue(job).await.expect("there is room");
        took.extend(starts.recv().await.map(|(_, us)| us));
        mesh.outcome(&ticket).await.expect("it ends");
    }
    mesh.shutdown(Duration::ZERO).await;
    percentiles(took)
}

/// Returns the median microseconds from enqueueing a burst on one node to the first start on the
/// other node.
pub(crate) fn stolen(kind: Kind) -> f64 {
    System::new().block_on(async {
        let mut fresh = kind.fresh();
        let ([here, there], mut starts) = pair(&mut fresh).await;
        let mut took = Vec::new();
        for _ in 0..BURSTS {
            let sent_us = now_us();
            let job = ReportStart { sent_us, work_ms: WORK.as_millis() as u64 };
            let batch = (0..BURST).map(|_| Enqueue::new(&job));
            here.enqueue_all(batch).await.expect("there is room");
            let mut first = None;
            for _ in 0..BURST {
                let Some((node, us)) = starts.recv().await else { break };
                if node == there.id().as_str() {
                    first.get_or_insert(us);
                }
            }
            took.extend(first);
            actix_rt::time::sleep(3 * WORK).await;
        }
        for mesh in [there, here] {
            mesh.shutdown(Duration::from_secs(5)).await;
        }
        median(took)
    })
}

/// The overhead of an idle mesh.
pub(crate) struct Idle {
    /// Transactions per node per second.
    pub(crate) queries_per_node_per_s: f64,
    /// The CPU use of all nodes, as a percentage of one core.
    pub(crate) cpu_percent: f64,
    /// The total number of steal requests.
    pub(crate) steals: u64,
}

/// Measures five idle nodes in one process on PostgreSQL, for a minute.
pub(crate) fn idle() -> Idle {
    System::new().block_on(async {
        let mut fresh = Kind::Postgres.fresh();
        let mut meshes: Vec<Mesh> = Vec::new();
        for n in 0..IDLE_NODES {
            let seed = meshes.first().map(|first| first.gossip_addr().to_string());
            let builder = Mesh::builder(format!("n{n}")).bind("127.0.0.1:0").seeds(seed);
            let builder = builder.store(fresh.store().await).job(throughput::nothing);
            meshes.push(builder.start().await.expect("a node"));
        }
        actix_rt::time::sleep(Duration::from_secs(5)).await;
        let steals = || meshes.iter().map(|mesh| mesh.metrics().steals_initiated).sum::<u64>();
        let (transactions, cpu, stolen) = (fresh.transactions(), cpu_s(), steals());
        actix_rt::time::sleep(IDLE).await;
        let transactions = fresh.transactions() - transactions;
        let idle = Idle {
            queries_per_node_per_s: transactions / IDLE.as_secs_f64() / IDLE_NODES as f64,
            cpu_percent: 100.0 * (cpu_s() - cpu) / IDLE.as_secs_f64(),
            steals: steals() - stolen,
        };
        for mesh in meshes {
            mesh.shutdown(Duration::from_secs(5)).await;
        }
        idle
    })
}

/// Returns the CPU time that this process has used, in seconds.
fn cpu_s() -> f64 {
    let stat = std::fs::read_to_string("/proc/self/stat").unwrap_or_default();
    let fields: Vec<&str> =
        stat.rsplit(')').next().unwrap_or_default().split_whitespace().collect();
    let ticks =
        |at: usize| fields.get(at).and_then(|text| text.parse::<f64>().ok()).unwrap_or(f64::NAN);
    (ticks(11) + ticks(12)) / 100.0
}
