//! Measures the cost of rollups: recording each job in memory, and writing the rollups to the
//! store. Both are too small to show in a comparison of throughputs.

use std::hint::black_box;
use std::time::{Duration, Instant};

use meshwork_actors::runtime::clock::unix_ms;
use meshwork_actors::runtime::metrics::Metrics;
use meshwork_actors::store::rollups::RollupWriter;
use meshwork_bench_support::cluster::NODES;
use meshwork_bench_support::median::median;
use meshwork_bench_support::stores::Kind;
use meshwork_protocol::history::{Rollup, WRITE_EVERY_MS};

const HANDLERS: usize = 20;
const JOBS: u32 = 100_000;

/// Returns the fraction of time that the nodes spend on rollups at this job rate, assuming that
/// rollups block all jobs.
pub(crate) async fn share(kind: Kind, jobs_per_s: f64) -> f64 {
    let (mut fresh, metrics, mut writer) =
        (kind.fresh(), Metrics::default(), RollupWriter::default());
    let (store, node) = (fresh.handle().await, "node".parse().expect("a name"));
    let handlers: Vec<_> = (0..HANDLERS).map(|n| format!("handler-{n}")).collect();
    let mut shares = Vec::new();
    for _ in 0..21 {
        let began = Instant::now();
        for (n, handler) in (0..JOBS).zip(handlers.iter().cycle()) {
            let time = black_box(n * Duration::from_micros(10));
            metrics.history().update(handler, "default", |it| it.waits.observe(time));
            metrics.history().update(handler, "default", |it| it.runs.observe(time));
        }
        let (per_job, began) = (began.elapsed() / JOBS, Instant::now());
        let mut addition = Rollup::of_node(&node, std::mem::take(&mut metrics.history()));
        addition.at_ms = unix_ms();
        writer.add(addition);
        writer.flush(&store, unix_ms()).await.expect("the rollups are stored");
        let writing = began.elapsed().div_duration_f64(Duration::from_millis(WRITE_EVERY_MS));
        shares.push(per_job.as_secs_f64() * jobs_per_s + writing * NODES as f64);
    }
    median(shares)
}
