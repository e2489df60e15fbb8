//! Runs shell commands as job handlers: a process per job for `meshwork node --run`, and long-lived
//! processes for `--worker`.

mod drain;
mod environment;
mod job;
mod per_job;
mod worker;

use std::path::{Path, absolute};
use std::sync::Arc;
use std::time::Duration;

use actix_rt::time::{Instant, timeout};

use self::drain::CommandDrain;
pub(crate) use self::environment::or_running_tenant;
use self::worker::Workers;
use crate::cli::run_settings::RunSettings;
use crate::{Mesh, MeshBuilder, ShutdownReport};

/// The running commands of a node.
pub(crate) struct ShellCommands {
    drain: Arc<CommandDrain>,
    /// The time between SIGTERM and SIGKILL.
    grace: Duration,
    workers: Workers,
}

impl ShellCommands {
    /// Registers one handler for each command.
    pub(crate) fn register(node: MeshBuilder, run: &RunSettings) -> (MeshBuilder, Self) {
        let grace = if run.is_empty() { Duration::ZERO } else { node.config.cancel_grace };
        let (drain, limit) = (Arc::<CommandDrain>::default(), run.timeout);
        // A command may change its directory.
        let key_file = node.config.payload_key_file.clone();
        let key_file: Option<Arc<Path>> = key_file.map(|it| absolute(&it).unwrap_or(it).into());
        let node = run.commands.iter().fold(node, |node, run| {
            let (command, drain) = ((run.command.clone(), key_file.clone()), drain.clone());
            let handler =
                move |job, cx| per_job::attempt(command.clone(), limit, drain.clone(), job, cx);
            node.job_named(run.kind.as_str(), handler, job::options())
        });
        let (node, workers) = Workers::register(node, run, &drain, key_file.as_ref());
        (node, Self { drain, grace, workers })
    }

    /// Starts the workers. Call this once the node has started, so that a node that fails to start
    /// loads no model.
    pub(crate) fn start_workers(&self) {
        self.workers.start();
    }

    /// Shuts the node down. Commands that still run after `limit` get SIGTERM, and are killed when the
    /// grace period ends. Idle workers have the same period to exit.
    pub(crate) async fn drain(&self, mesh: &Mesh, limit: Duration) -> ShutdownReport {
        let mut shutdown = std::pin::pin!(mesh.shutdown(limit + self.grace));
        let early = timeout(limit, &mut shutdown).await;
        self.drain.end();
        let ended_at = Instant::now();
        let mut report = match early {
            Ok(report) => report,
            Err(_) => shutdown.await,
        };
        report.finished &= !self.drain.has_stopped_any();
        _ = timeout(self.grace.saturating_sub(ended_at.elapsed()), self.workers.exited()).await;
        report
    }
}
