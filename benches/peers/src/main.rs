//! Runs the same scenarios on meshwork and on comparable libraries, in one process and one run.
#![forbid(unsafe_code)]

mod cache;
mod faults;
mod hash_ring;
mod jobs;
mod load;
mod membership;
mod mesh;
mod ours;
mod passes;
mod peer;
mod programs;
mod scenario;

use clap::{Parser, Subcommand};
use meshwork_bench_instruments::median;

#[derive(Parser)]
#[command(about = "Runs the same scenarios on meshwork and on comparable libraries.")]
struct Arguments {
    #[command(subcommand)]
    command: Command,
    /// What `cargo bench` adds.
    #[arg(long, hide = true, global = true)]
    bench: bool,
}

#[derive(Subcommand)]
enum Command {
    /// Membership, stealing and the hash ring, against flexiq-mesh 2.1.0.
    Mesh(mesh::Options),
    /// The hash-ring part of `mesh` alone, which takes a second.
    HashRing {
        /// Run the peer alone.
        #[arg(long)]
        peer_only: bool,
    },
    /// Membership on one virtual network, against foca 2.0.0.
    Membership(membership::Options),
    /// Whole jobs a second, against apalis, flexiq-core and graphile_worker.
    Jobs(jobs::Options),
    /// What `jobs` runs as a process for each measurement.
    #[command(hide = true)]
    JobsSide(jobs::SideOptions),
    /// What jobs cost PostgreSQL as nodes are added, against graphile_worker, River and awa.
    Load(load::Options),
    /// What `load` runs as a process for each measurement of graphile_worker and River.
    #[command(hide = true)]
    LoadSide(load::SideOptions),
    /// Jobs that need a cached value per key, against River.
    Cache(cache::Options),
    /// What `cache` runs as a process to measure River.
    #[command(hide = true)]
    CacheSide(cache::SideOptions),
    /// Passes, against subetha-cxc 0.1.12 and `std::sync::mpsc::sync_channel`.
    Passes(passes::Options),
    /// What `passes` runs as its worker processes.
    #[command(hide = true)]
    PassWorker(passes::WorkerOptions),
    /// The faults of flexiq-mesh 2.1.0 that we claim to be immune to, each shown on its public API.
    Faults,
}

fn main() -> anyhow::Result<()> {
    match Arguments::parse().command {
        Command::Mesh(options) => mesh::run(&options),
        Command::HashRing { peer_only } => mesh::run_hash_ring(peer_only),
        Command::Membership(options) => membership::run(&options),
        Command::Jobs(options) => jobs::run(&options),
        Command::JobsSide(options) => jobs::run_side(&options),
        Command::Load(options) => load::run(&options),
        Command::LoadSide(options) => load::run_side(&options),
        Command::Cache(options) => cache::run(&options),
        Command::CacheSide(options) => cache::run_side(&options),
        Command::Passes(options) => passes::run(&options),
        Command::PassWorker(options) => passes::run_worker(&options),
        Command::Faults => faults::run(),
    }
}
