//! Compares the headline workloads of `benches/releases` on an aged PostgreSQL store with a new one.
//!
//! Run with `cargo bench --bench history -- aged [--quick --real-time --json]`. The aged store has
//! 20,000,000 finished jobs, and has since run an hour's jobs at 200 per second under stock
//! autovacuum. It is measured again beside a snapshot that is older than another hour's jobs. Those
//! hours pass at full speed, unless `--real-time` is given. `--quick` stores a tenth of the jobs,
//! and runs a sixth of each hour.
//!
//! Each ratio is the median of three rounds, and is relative to a new store in the same round.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use actix_rt::time::{Instant, sleep_until};
use meshwork::Enqueue;
use meshwork_actors::runtime::clock::unix_ms;
use meshwork_bench_support::cluster::{Cluster, NoOp, builder};
use meshwork_bench_support::median::median;
use meshwork_bench_support::trees::{build, output};
use meshwork_test_support::postgres::Server;
use meshwork_test_support::workspace;
use serde::Serialize;

use crate::STEADY_PER_S;
use crate::database::Database;

const ROUNDS: usize = 3;

#[derive(Serialize)]
pub(crate) struct Row {
    figure: String,
    new: f64,
    aged: f64,
    beside_snapshot: f64,
}

/// A figure's name, its value on a new store, and the ratio of the aged store's value to that.
type Comparison = (String, f64, f64);

fn has_flag(flag: &str) -> bool {
    std::env::args().any(|it| it == flag)
}

/// Runs the jobs that arrive at the steady rate in `seconds`.
async fn run_jobs(db: &Database<'_>, seconds: u64) {
    const BATCH_S: u64 = 30;
    let (cluster, began) = (Cluster::of(1, |_| builder("node-0", &db.url)).await, Instant::now());
    for elapsed in (BATCH_S..=seconds).step_by(BATCH_S as usize) {
        let jobs = BATCH_S as usize * STEADY_PER_S as usize;
        cluster.backlog(0..jobs, |_| Enqueue::new(&NoOp)).await;
        if has_flag("--real-time") {
            sleep_until(began + Duration::from_secs(elapsed)).await;
        }
    }
    cluster.stop().await;
}

fn measure(program: &Path, db: &Database<'_>, run_ms: u64) -> Vec<(String, f64)> {
    let figures = output(Command::new(program).args(["all", &db.url, &run_ms.to_string()]));
    let parse = |line: &str| {
        let (name, figure) = line.split_once(": ")?;
        Some((name.to_owned(), figure.parse().ok()?))
    };
    figures.lines().map(|line| parse(line).expect("a name and a figure")).collect()
}

fn rounds(server: &Server, program: &Path, aged: &Database<'_>, run_ms: u64) -> Vec<Comparison> {
    let round = |_| {
        let new = Database::new(Some(server), server.folder());
        let figures = measure(program, &new, run_ms);
        // Vacuuming it would disturb the next run.
        new.remove();
        (figures, measure(program, aged, run_ms))
    };
    let rounds: Vec<_> = (0..ROUNDS).map(round).collect();
    let compare = |(nth, (name, _)): (usize, &(String, f64))| {
        let new = median(rounds.iter().map(|(new, _)| new[nth].1));
        (name.clone(), new, median(rounds.iter().map(|(new, aged)| aged[nth].1 / new[nth].1)))
    };
    rounds[0].0.iter().enumerate().map(compare).collect()
}

pub(crate) async fn compare() -> anyhow::Result<Vec<Row>> {
    let (stored, seconds, run_ms) =
        if has_flag("--quick") { (2_000_000, 600, 500) } else { (20_000_000, 3_600, 2_000) };
    let (program, server) = (build(workspace(), "workloads"), Server::start(true));
    let db = Database::new(Some(&server), server.folder());
    let cluster = crate::start(&db).await;
    cluster.backlog(0..1, crate::order).await;
    cluster.stop().await;
    db.fill(stored, unix_ms() - 86_400_000);
    db.evict();
    run_jobs(&db, seconds).await;
    eprintln!("measuring the aged store");
    let aged = rounds(&server, &program, &db, run_ms);

    let (report, connection) = tokio_postgres::connect(&db.url, tokio_postgres::NoTls).await?;
    actix_rt::spawn(connection);
    report.batch_execute("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1").await?;
    run_jobs(&db, seconds).await;
    eprintln!("measuring it beside the snapshot");
    let beside_snapshot = rounds(&server, &program, &db, run_ms);
    report.batch_execute("COMMIT").await?;

    println!("\n{stored} finished jobs, relative to a new store");
    println!("{:<28}{:>12}{:>8}{:>18}", "", "new", "aged", "beside snapshot");
    let row = |((figure, new, aged), (_, _, beside_snapshot)): (Comparison, Comparison)| {
        println!("{figure:<28}{new:>12.2}{aged:>8.2}{beside_snapshot:>18.2}");
        Row { figure, new, aged, beside_snapshot }
    };
    Ok(aged.into_iter().zip(beside_snapshot).map(row).collect())
}
