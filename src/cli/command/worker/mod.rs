//! Runs jobs in long-lived commands that exchange JSON lines, for `meshwork node --worker`.
//!
//! Each job kind has a [`Pool`]. A supervisor starts and restarts each of the pool's processes, and
//! the pool lends an idle process to one attempt at a time. Invariant: a process whose attempt ends without
//! its final reply is killed, so it never runs alongside the job's next attempt.

mod attempt;
mod messages;
mod pool;
mod process;
mod replies;
mod supervisor;

use std::path::Path;
use std::sync::Arc;

use actix_rt::Arbiter;
use meshwork_actors::jobs::deque_owner::UnreadyHandlers;
use meshwork_actors::runtime::task::spawn;
use meshwork_protocol::job::obstacle::Obstacle;
use tokio::sync::watch;

use self::pool::Pool;
use super::drain::CommandDrain;
use super::job;
use crate::MeshBuilder;
use crate::cli::run_settings::RunSettings;

/// The workers of a node.
pub(super) struct Workers {
    pools: Vec<Arc<Pool>>,
    /// Each running supervisor holds a receiver. Nothing is ever sent.
    supervisors: watch::Sender<()>,
}

impl Workers {
    /// Registers one handler for each worker command.
    pub(super) fn register(
        mut node: MeshBuilder,
        run: &RunSettings,
        drain: &Arc<CommandDrain>,
        key_file: Option<&Arc<Path>>,
    ) -> (MeshBuilder, Self) {
        let (unready, mut pools) = (watch::Sender::default(), Vec::new());
        let (size, limit) = (run.workers_per_kind(), run.timeout);
        // Set no cap if the slots already impose it. A cap keeps claims from starting their jobs.
        let mut options = job::options();
        if usize::from(size) < node.config.slots {
            options = options.concurrency(size.into());
        }
        for run in &run.workers {
            let pool = Arc::new(Pool::new(
                run.clone(),
                size,
                unready.clone(),
                drain.clone(),
                key_file.cloned(),
            ));
            pools.push(pool.clone());
            let handler = move |job, cx| attempt::run(pool.clone(), limit, job, cx);
            node = node.job_named(run.kind.as_str(), handler, options.clone());
        }
        let unready = UnreadyHandlers { names: unready.subscribe(), obstacle: Obstacle::NoWorker };
        (node.data(unready), Self { pools, supervisors: watch::Sender::default() })
    }

    /// Starts the supervisors. They have a thread of their own, so that a flood of log lines cannot
    /// delay the node's actors.
    pub(super) fn start(&self) {
        if self.pools.is_empty() {
            return;
        }
        let arbiter = Arbiter::new();
        for pool in &self.pools {
            for index in 0..pool.size {
                let (pool, running) = (pool.clone(), self.supervisors.subscribe());
                arbiter.spawn_fn(move || {
                    spawn(async move {
                        supervisor::run(&pool, index).await;
                        drop(running);
                    });
                });
            }
        }
    }

    /// Waits until all workers have exited, which they do once the drain is over.
    pub(super) async fn exited(&self) {
        self.supervisors.closed().await;
    }
}
