//! `PassWorker` manages the pass worker threads of this process.
//!
//! It owns the threads and the registry of their closures. It receives [`RegisterPass`],
//! [`AddWorkers`] and [`StopWorkers`], and sends nothing. If it dies, the node stops, and each
//! thread exits after its current pass.

use std::sync::Arc;

use crate::runtime::fair::FairContext;
use crate::runtime::start::node_actor;
use crate::runtime::task::SpawnedResponse;
use actix::prelude::*;
use meshwork_protocol::passes::WorkerIndex;

use super::directory::host::{JoinError, PassHost};
use super::messages::{AddWorkers, RegisterPass, StopWorkers};
use super::worker::registry::{PassRegistry, RegisterError};
use super::worker::thread::{WorkerOptions, WorkerThread};

/// The actor that manages this process's worker threads.
///
/// Send it [`RegisterPass`], [`AddWorkers`] or [`StopWorkers`]. Get its address from
/// `PassWorkers::address`.
pub struct PassWorker {
    host: Arc<PassHost>,
    registry: PassRegistry,
    options: WorkerOptions,
    threads: Vec<WorkerThread>,
}

impl PassWorker {
    /// Creates the actor from worker threads that are already running the closures in `registry`.
    #[doc(hidden)]
    pub fn new(
        host: Arc<PassHost>,
        registry: PassRegistry,
        options: WorkerOptions,
        threads: Vec<WorkerThread>,
    ) -> Self {
        Self { host, registry, options, threads }
    }

    /// Starts `count` worker threads: either all of them, or none.
    ///
    /// # Errors
    ///
    /// Returns a [`JoinError`] if a thread cannot start. The threads that have already started are
    /// stopped first.
    #[doc(hidden)]
    pub fn threads(
        host: &Arc<PassHost>,
        registry: &PassRegistry,
        options: &WorkerOptions,
        count: usize,
    ) -> Result<Vec<WorkerThread>, JoinError> {
        let mut threads = Vec::new();
        for _ in 0..count {
            match WorkerThread::spawn(host, registry.clone(), options) {
                Ok(thread) => threads.push(thread),
                Err(error) => {
                    threads.iter().for_each(WorkerThread::stop);
                    threads.into_iter().for_each(WorkerThread::join);
                    return Err(error);
                }
            }
        }
        Ok(threads)
    }
}

node_actor!(PassWorker);

impl Actor for PassWorker {
    type Context = FairContext<Self>;
}

impl Handler<RegisterPass> for PassWorker {
    type Result = Result<(), RegisterError>;

    fn handle(
        &mut self,
        RegisterPass { id, closure }: RegisterPass,
        _: &mut FairContext<Self>,
    ) -> Self::Result {
        self.registry.insert(id, &closure.name, closure.run)
    }
}

impl Handler<AddWorkers> for PassWorker {
    type Result = Result<Vec<WorkerIndex>, JoinError>;

    fn handle(&mut self, AddWorkers(count): AddWorkers, _: &mut FairContext<Self>) -> Self::Result {
        let added = Self::threads(&self.host, &self.registry, &self.options, count)?;
        let indices = added.iter().map(WorkerThread::index).collect();
        self.threads.extend(added);
        Ok(indices)
    }
}

impl Handler<StopWorkers> for PassWorker {
    type Result = SpawnedResponse<()>;

    fn handle(&mut self, _: StopWorkers, _: &mut FairContext<Self>) -> Self::Result {
        let threads = std::mem::take(&mut self.threads);
        threads.iter().for_each(WorkerThread::stop);
        SpawnedResponse::new(async move {
            let joined =
                actix_rt::task::spawn_blocking(|| threads.into_iter().for_each(WorkerThread::join));
            if let Err(error) = joined.await {
                tracing::error!(
                    %error,
                    runbook = "docs/runbook/nodes.md#system-limits",
                    "failed to wait for the pass worker threads to exit; they may still be running",
                );
            }
        })
    }
}
