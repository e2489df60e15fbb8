//! Measures the memory of nodes that work on a long queue.

use std::fs;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use futures_util::future::try_join_all;

use super::figures::{Figure, Figures};
use super::job::{self, Payload};
use super::monitor::connect;
use super::plan::Plan;
use super::queue::Queue;

/// The number of connections that fill the queue.
const LOADERS: usize = 2;
/// Jobs per transaction while the queue is filled.
const CHUNK: usize = 1_000;
/// How long the nodes work before their memory is read.
const RUN: Duration = Duration::from_secs(10);

pub(crate) async fn measure<Q: Queue>(plan: &Plan, queue: &mut Q) -> Result<Figures> {
    let enqueue = Q::ENQUEUE_SQL.context("this library cannot enqueue by SQL")?;
    // The first start only creates the tables.
    queue.start(plan, &plan.url).await?;
    queue.stop().await;
    fill(plan, enqueue).await?;

    queue.start(plan, &plan.url).await?;
    tokio::time::sleep(RUN).await;
    ensure!(job::finished() > 0, "no job finished in {RUN:?}");
    Ok(Figures::from([
        (Figure::JobsPerS, job::finished() as f64 / RUN.as_secs_f64()),
        (Figure::MemoryMib, peak_resident_kib()? / 1_024.0),
    ]))
}

/// Generates the jobs on the server, so that they never pass through this process.
async fn fill(plan: &Plan, enqueue: &str) -> Result<()> {
    let arguments = serde_json::to_string(&Payload::new(plan.job_ms()))?;
    let sql = format!("SELECT count({enqueue}) FROM generate_series(1, $2::int)");
    let load = async |loader: usize| {
        let client = connect(&plan.url).await?;
        for first in (loader * CHUNK..plan.jobs()).step_by(LOADERS * CHUNK) {
            let count = i32::try_from(CHUNK.min(plan.jobs() - first))?;
            client.execute(&sql, &[&arguments, &count]).await?;
        }
        anyhow::Ok(())
    };
    try_join_all((0..LOADERS).map(load)).await.map(drop)
}

fn peak_resident_kib() -> Result<f64> {
    let status = fs::read_to_string("/proc/self/status")?;
    let peak = status.lines().find_map(|line| line.strip_circumfix("VmHWM:", "kB"));
    Ok(peak.context("/proc/self/status has no VmHWM")?.trim().parse()?)
}
