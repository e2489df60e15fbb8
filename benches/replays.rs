//! Measures how a flow's CPU time grows with its length.
//!
//! Run with `cargo bench --bench replays [-- sqlite postgres --suspend --json]`. Each round of a flow
//! is a step and a short sleep. The benchmark runs the same number of rounds as short flows and as
//! flows that are ten times as long, and counts only the node's CPU time. With `--suspend`, the
//! flows run under a limit, so that each sleep suspends them.

use std::time::Duration;

use anyhow::Result;
use futures_util::future::try_join_all;
use meshwork::Limit;
use meshwork::limits::LimitTarget;
use meshwork::prelude::*;
use meshwork_bench_support::cluster::{builder, database, is_chosen};
use meshwork_bench_support::figures::Figures;
use meshwork_bench_support::report;
use meshwork_test_support::postgres::Server;
use rustix::time::{ClockId, clock_gettime};
use serde::{Deserialize, Serialize};

const FLOWS: usize = 4;
const SHORT: u32 = 50;
const LONG: u32 = 10 * SHORT;

#[derive(Serialize, Deserialize)]
struct Watch(u32);

impl Job for Watch {
    const NAME: &'static str = "watch";
    type Output = ();
}

async fn watch(Watch(rounds): Watch, cx: FlowContext) -> Result<(), JobError> {
    for n in 0..rounds {
        cx.step(format!("poll {n}"), async move |_| Ok(format!("status {n}"))).await?;
        cx.sleep(format!("pause {n}"), Duration::from_millis(150)).await?;
    }
    Ok(())
}

/// Returns the CPU time per round of flows with this many rounds, in microseconds.
async fn cost(mesh: &Mesh, rounds: u32) -> Result<f64> {
    let cpu = || Duration::try_from(clock_gettime(ClockId::ProcessCPUTime));
    let before = cpu()?;
    for _ in 0..LONG / rounds {
        try_join_all((0..FLOWS).map(|_| mesh.call(Watch(rounds)))).await?;
    }
    Ok(cpu()?.saturating_sub(before).as_secs_f64() * 1e6 / f64::from(LONG) / FLOWS as f64)
}

async fn measure(title: &str, db: &str) -> Result<serde_json::Value> {
    let mesh = builder("a", db).slots(FLOWS).job(watch).start().await?;
    if std::env::args().any(|it| it == "--suspend") {
        mesh.set_limit(LimitTarget::handler(Watch::NAME), Limit::new().concurrency(1_000)).await?;
    }
    let mut it = Figures::default();
    let short = it.add("short_round_us", cost(&mesh, SHORT).await?);
    let long = it.add("long_round_us", cost(&mesh, LONG).await?);
    it.add("long_over_short_flow", 10.0 * long / short);
    mesh.shutdown(Duration::from_secs(5)).await;
    Ok(it.print(title))
}

#[actix::main]
async fn main() -> Result<()> {
    let mut figures = serde_json::Map::new();
    if is_chosen("sqlite", true) {
        let folder = tempfile::tempdir()?;
        let file = folder.path().join("jobs.db");
        figures.insert("sqlite".into(), measure("SQLite", &file.to_string_lossy()).await?);
    }
    if is_chosen("postgres", true) {
        let server = Server::start(true);
        figures.insert("postgres".into(), measure("PostgreSQL", &database(&server)).await?);
    }
    report::print_json(&figures);
    Ok(())
}
