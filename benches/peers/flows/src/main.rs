//! Compares flows on meshwork and on DBOS. `benches/peers/FLOWS.md` describes the method.
#![forbid(unsafe_code)]

mod engine;
mod ours;
mod peer;
mod report;
mod signals;
mod workload;

use std::time::Duration;

use anyhow::{Context, Result};
use clap::{Parser, ValueEnum, value_parser};
use meshwork_test_support::postgres::Server;
use serde_json::json;
use tokio::runtime::Runtime;

use self::ours::Meshwork;
use self::peer::Dbos;
use self::report::{Round, Row};
use self::workload::{Measurement, Plan, Workload, measure};

/// Compares flows on meshwork and on DBOS, with three nodes on a private PostgreSQL server.
#[derive(Parser)]
struct Options {
    /// The workloads to run, separated by commas. Defaults to all.
    #[arg(long, value_delimiter = ',', value_name = "WORKLOADS")]
    only: Vec<Workload>,
    /// How long each library runs each workload. Flows in flight then finish.
    #[arg(long, default_value_t = 10, value_parser = value_parser!(u32).range(1..))]
    seconds: u32,
    /// How often each library is measured. The median of the rounds counts.
    #[arg(long, default_value_t = 1, value_parser = value_parser!(u8).range(1..))]
    rounds: u8,
    /// Connect through a proxy that delays the server's data by this many milliseconds.
    #[arg(long)]
    delay_ms: Option<u16>,
    /// Print one JSON object as the last line of stdout, and the table to stderr.
    #[arg(long)]
    json: bool,
}

#[derive(Clone, Copy, Debug)]
enum Side {
    Meshwork,
    Dbos,
}

fn main() -> Result<()> {
    let Options { only, seconds, rounds, delay_ms, json } = Options::parse();
    let workloads = if only.is_empty() { Workload::value_variants() } else { &only };
    let duration = Duration::from_secs(seconds.into());
    let delay = delay_ms.map(|ms| Duration::from_millis(ms.into()));
    let (server, mut rows) = (start_server(), Vec::new());
    for &workload in workloads {
        rows.push(compare(&server, &Plan { workload, duration, delay }, rounds)?);
    }
    if json {
        eprint!("{}", report::table(&rows));
        let report =
            json!({ "seconds": seconds, "rounds": rounds, "delay_ms": delay_ms, "rows": rows });
        println!("{report}");
    } else {
        print!("{}", report::table(&rows));
    }
    Ok(())
}

fn start_server() -> Server {
    let server = Server::start(true);
    // Restore PostgreSQL's defaults for these two settings, which the test server raises.
    for setting in ["shared_buffers = '128MB'", "max_wal_size = '1GB'"] {
        server.ask("postgres", &format!("ALTER SYSTEM SET {setting}"));
    }
    server.stop(false);
    server.restart();
    server
}

fn compare(server: &Server, plan: &Plan, rounds: u8) -> Result<Row> {
    let run = |side| run_side(server, plan, side);
    let mut results = Vec::new();
    for round in 0..rounds {
        // The libraries alternate in going first.
        results.push(if round % 2 == 0 {
            Round { meshwork: run(Side::Meshwork)?, dbos: run(Side::Dbos)? }
        } else {
            Round { dbos: run(Side::Dbos)?, meshwork: run(Side::Meshwork)? }
        });
    }
    Ok(Row::new(plan.workload, &results))
}

fn run_side(server: &Server, plan: &Plan, side: Side) -> Result<Measurement> {
    server.create("flows", None);
    let (url, label) = (server.tcp_url("flows"), format!("{}, {side:?}", plan.workload));
    let measurement = match side {
        Side::Meshwork => actix::System::new().block_on(measure::<Meshwork>(plan, &url)),
        Side::Dbos => Runtime::new()?.block_on(measure::<Dbos>(plan, &url)),
    };
    let measurement = measurement.with_context(|| format!("{label} failed"))?;
    eprintln!("{label}: {:.2} (flows: {})", measurement.value, measurement.flows);
    // Drop the database, or autovacuum would clean its tables during the next measurement and
    // distort it.
    server.ask("postgres", "DROP DATABASE flows WITH (FORCE)");
    Ok(measurement)
}
