//! Logs a node's dead jobs and halted flows as errors, and summarises floods of them.

use std::sync::{Mutex, MutexGuard, PoisonError};

use actix_rt::time::sleep;
use meshwork_protocol::dispatch::failures::{FailureKind, FloodFilter, JobFailure, SUMMARY_PERIOD};
use meshwork_protocol::id::{JobId, Tenant};
use tokio::sync::Notify;

/// The log of dead jobs and halted flows, which all actors of a node share.
#[derive(Debug, Default)]
pub struct FailureLog {
    filter: Mutex<FloodFilter>,
    on_failure: Notify,
    unread: Mutex<Vec<JobId>>,
    on_unread: Notify,
}

impl FailureLog {
    /// Logs a failure that the store has committed, or counts it for the next summary.
    pub fn add(&self, failure: JobFailure, queue: &str, tenant: &Tenant, attempt: u32) {
        let is_admitted = self.filter().admit(failure.clone());
        self.on_failure.notify_one();
        if !is_admitted {
            return;
        }
        let JobFailure { kind, job, handler, error } = failure;
        match kind {
            FailureKind::Dead => tracing::error!(
                %job,
                %handler,
                queue,
                %tenant,
                attempt,
                error,
                runbook = "docs/runbook/jobs.md#dead-job",
                "job failed permanently and will not be retried",
            ),
            FailureKind::Halted => tracing::error!(
                %job,
                %handler,
                queue,
                %tenant,
                attempt,
                error,
                runbook = "docs/runbook/jobs.md#halted-flow",
                "a mistake in code or input has halted a flow; retry it after a fix, or cancel it \
                 to run its compensations",
            ),
        }
    }

    /// Logs the summaries at the end of each period. Sets no timer while no job fails, and never
    /// completes.
    pub async fn summarise_periodically(&self) {
        loop {
            self.on_failure.notified().await;
            sleep(SUMMARY_PERIOD).await;
            self.summarise();
        }
    }

    /// Ends the period, and logs its summaries.
    pub fn summarise(&self) {
        let floods = self.filter().end_period();
        for (untold, JobFailure { kind, job, handler, error }) in floods {
            match kind {
                FailureKind::Dead => tracing::error!(
                    %handler,
                    untold,
                    last_job = %job,
                    error,
                    runbook = "docs/runbook/jobs.md#dead-job",
                    "more jobs of this handler failed permanently than are logged one by one",
                ),
                FailureKind::Halted => tracing::error!(
                    %handler,
                    untold,
                    last_job = %job,
                    error,
                    runbook = "docs/runbook/jobs.md#halted-flow",
                    "more flows of this handler were halted than are logged one by one",
                ),
            }
        }
    }

    /// Adds the ids of interrupted jobs that may be dead. These jobs have to be read from the store
    /// before they can be logged.
    pub fn add_unread(&self, jobs: &[JobId]) {
        self.unread().extend(jobs);
        self.on_unread.notify_one();
    }

    /// Locks the list of jobs that have to be read from the store before they can be logged. Its
    /// length is bounded by the number of slots on the interrupted nodes.
    pub fn unread(&self) -> MutexGuard<'_, Vec<JobId>> {
        self.unread.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Completes once there are [unread](Self::unread) jobs.
    pub async fn await_unread(&self) {
        while self.unread().is_empty() {
            self.on_unread.notified().await;
        }
    }

    fn filter(&self) -> MutexGuard<'_, FloodFilter> {
        self.filter.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
