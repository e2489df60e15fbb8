//! Runs one measurement of meshwork for `meshwork-peers`.
#![forbid(unsafe_code)]

mod cache;
mod jobs;
mod load;

use clap::Parser;
use meshwork_peers_driver::load::{Plan, measure};

/// Runs one measurement of meshwork on an empty database.
#[derive(Parser)]
enum Command {
    /// Prints the end-to-end jobs per second of one node.
    Jobs {
        /// The path of a SQLite file, or a PostgreSQL URL.
        database: String,
        jobs: usize,
    },
    /// Runs one workload of the `load` scenario, and prints its figures as a line of JSON.
    Load(Plan),
    /// Runs the `cache` scenario, and prints its figures as a line of JSON.
    Cache(meshwork_peers_driver::cache::Plan),
}

fn main() -> anyhow::Result<()> {
    match Command::parse() {
        Command::Jobs { database, jobs } => jobs::run(&database, jobs),
        Command::Cache(plan) => actix::System::new().block_on(cache::run(&plan)),
        Command::Load(plan) => {
            actix::System::new().block_on(measure(&plan, load::Meshwork::default()))
        }
    }
}
