//! Compares what jobs cost PostgreSQL as nodes are added. Each measurement runs in its own process
//! on an empty database, and the libraries alternate.

mod cases;
mod graphile;
mod plot;
mod results;
mod river;
mod targets;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use clap::Args;
use meshwork_peers_driver::load::{Figures, Plan, measure};
use meshwork_test_support::postgres::Server;
use serde_json::json;

use self::cases::{Case, Selection, Side, name};
use self::graphile::Graphile;
use self::results::Results;
use self::river::River;
use crate::programs;

/// How to run the comparison.
#[derive(Args)]
pub(crate) struct Options {
    #[command(flatten)]
    selection: Selection,
    /// The libraries to measure. Defaults to all.
    #[arg(long, value_delimiter = ',')]
    sides: Vec<Side>,
    /// An older build of `meshwork-peers-ours`, to measure as the side `baseline`.
    #[arg(long, value_name = "PROGRAM")]
    baseline: Option<PathBuf>,
    /// How often each side is measured. The median of the rounds counts.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u8).range(1..))]
    rounds: u8,
    /// Print one JSON object as the last line of stdout, and the tables to stderr.
    #[arg(long)]
    json: bool,
    /// Write a plot of the backlog's throughput and server CPU against the number of nodes.
    #[arg(long, value_name = "FILE.svg")]
    plot: Option<PathBuf>,
    /// Arguments for the program of every measurement, such as `--limit-s 60`.
    #[arg(last = true)]
    forwarded: Vec<String>,
}

/// One measurement of a library that is linked into this program.
#[derive(Args)]
pub(crate) struct SideOptions {
    side: Side,
    #[command(flatten)]
    plan: Plan,
    /// Overrides River's fetch cooldown.
    #[arg(long)]
    cooldown_ms: Option<u64>,
    /// Overrides River's poll interval, which must be at least the cooldown.
    #[arg(long)]
    poll_ms: Option<u64>,
}

/// Runs the selected workloads and prints the comparison.
pub(crate) fn run(options: &Options) -> Result<()> {
    let cases = options.selection.cases();
    let programs = find_programs(options, &cases)?;
    let server = start_server(cases.iter().map(|case| case.nodes).max().unwrap_or(0));
    let (mut results, mut failures) = (Results::default(), Vec::new());
    for round in 0..usize::from(options.rounds) {
        for &case in &cases {
            let sides: Vec<_> = programs.iter().filter(|(side, _)| side.runs(case)).collect();
            // A different library goes first in each round.
            for &(&side, program) in sides.iter().cycle().skip(round).take(sides.len()) {
                let label = format!("{case}, {}", name(&side));
                match run_case(&server, program, side, case, &options.forwarded) {
                    Ok(figures) => {
                        eprintln!("round {round}: {label}: {}", results::summary(&figures));
                        results.add(case, side, figures);
                    }
                    Err(error) => {
                        eprintln!("round {round}: {label}: {error:#}");
                        results.add_failure(case, side);
                        failures.push(label);
                    }
                }
            }
        }
    }

    let targets = targets::evaluate(&results);
    let tables = format!("{results}\n{targets}");
    if options.json {
        eprint!("{tables}");
        let rows = results.medians();
        println!("{}", json!({ "measurements": rows, "targets": targets, "failures": failures }));
    } else {
        print!("{tables}");
    }
    if let Some(path) = &options.plot {
        std::fs::write(path, plot::render(&results)?)
            .with_context(|| format!("failed to write {}", path.display()))?;
    }
    ensure!(failures.is_empty(), "the ratios omit failed measurements: {}", failures.join("; "));
    Ok(())
}

/// Returns the benchmark program of each selected library that runs any of `cases`. Builds the
/// program if necessary.
fn find_programs(options: &Options, cases: &[Case]) -> Result<BTreeMap<Side, PathBuf>> {
    let mut sides =
        if options.sides.is_empty() { Side::ALL.to_vec() } else { options.sides.clone() };
    sides.extend(options.baseline.as_ref().map(|_| Side::Baseline));
    sides.retain(|side| cases.iter().any(|&case| side.runs(case)));
    ensure!(!sides.is_empty(), "none of the selected sides runs any of the selected workloads");
    let program = |side| match side {
        Side::Meshwork => programs::ours(),
        Side::Baseline => options.baseline.clone().context("the side `baseline` needs --baseline"),
        Side::Awa => programs::awa(),
        Side::Graphile | Side::GraphileUnbatched | Side::River => Ok(std::env::current_exe()?),
    };
    sides.into_iter().map(|side| Ok((side, program(side)?))).collect()
}

/// Starts a server with stock settings, except that it accepts enough connections for `nodes`.
fn start_server(nodes: usize) -> Server {
    let server = Server::start(true);
    let connections = format!("max_connections = {}", 200 + 12 * nodes.max(64));
    // Restore PostgreSQL's defaults for the first two settings, which the test server raises.
    for setting in ["shared_buffers = '128MB'", "max_wal_size = '1GB'", &connections] {
        server.ask("postgres", &format!("ALTER SYSTEM SET {setting}"));
    }
    server.stop(false);
    server.restart();
    server
}

fn run_case(
    server: &Server,
    program: &Path,
    side: Side,
    case: Case,
    forwarded: &[String],
) -> Result<Figures> {
    let mut command = Command::new(program);
    match side {
        Side::Meshwork | Side::Baseline => command.arg("load"),
        Side::Awa => &mut command,
        _ => command.arg("load-side").arg(name(&side)),
    };
    command.args([name(&case.workload), server.tcp_url("bench")]);
    command.args([format!("--nodes={}", case.nodes), format!("--jobs={}", case.jobs)]);
    server.create("bench", None);
    let output = command.args(forwarded).stderr(Stdio::inherit()).output();
    server.ask("postgres", "DROP DATABASE bench WITH (FORCE)");
    let output = output.with_context(|| format!("failed to start {}", program.display()))?;
    ensure!(output.status.success(), "the measurement failed with {}", output.status);
    Ok(serde_json::from_slice(&output.stdout)?)
}

/// Measures graphile_worker or River, and prints the figures as a line of JSON.
pub(crate) fn run_side(options: &SideOptions) -> Result<()> {
    let plan = &options.plan;
    tokio::runtime::Runtime::new()?.block_on(async {
        match options.side {
            Side::Graphile | Side::GraphileUnbatched => {
                measure(plan, Graphile::new(options.side == Side::Graphile)).await
            }
            Side::River => {
                let cooldown = options.cooldown_ms.map(Duration::from_millis);
                let poll = options.poll_ms.map(Duration::from_millis);
                measure(plan, River::new(cooldown, poll)).await
            }
            side => bail!("{} has a program of its own", name(&side)),
        }
    })
}
