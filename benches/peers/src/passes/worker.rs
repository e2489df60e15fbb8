//! The worker processes, which are further instances of this program.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use clap::{Args, ValueEnum};

use super::common::pinning::as_worker;
use super::common::process::Process;

/// Whose worker.
#[derive(Clone, Copy, ValueEnum)]
pub(crate) enum WorkerSide {
    Ours,
    Peer,
}

/// How a worker process is told what to do.
#[derive(Args)]
pub(crate) struct Options {
    #[arg(value_enum)]
    pub(super) side: WorkerSide,
    pub(super) directory: PathBuf,
}

/// Starts a worker process for `side`, and waits until it has joined.
pub(super) fn start(side: WorkerSide, directory: &Path) -> Result<Process> {
    let side = side.to_possible_value().context("a side has a name")?;
    let args = ["pass-worker".into(), side.get_name().into(), directory.into()];
    Ok(as_worker(|| Process::start(&args)))
}
