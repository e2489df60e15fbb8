//! The background task of the node's log of dead jobs and halted flows.
//!
//! The task logs a summary when there are too many failures to log individually. It also logs the
//! jobs that died because a lease ended, after reading their handlers and errors from the store.

use std::sync::Arc;
use std::time::Duration;

use actix_rt::time::{sleep, timeout};
use meshwork_actors::runtime::metrics::Metrics;
use meshwork_actors::store::messages::StoreHandle;
use meshwork_protocol::dispatch::failures::{FailureKind, JobFailure};
use meshwork_protocol::id::Owner;
use meshwork_protocol::job::JobState;
use meshwork_protocol::store::{ClaimsOf, Describe, StoreResult};
use tokio::sync::Mutex;

/// The number of jobs read per request. It is small because job traffic waits behind the request.
const JOBS_PER_READ: usize = 100;
/// The delay after a failed read.
const READ_BACKOFF: Duration = Duration::from_secs(1);
/// The timeout for the store reads in `watch_retirement` and `finish`, which delay a node's stop.
const STOP_READ_LIMIT: Duration = Duration::from_secs(1);

pub(crate) struct FailureReporter {
    store: StoreHandle,
    metrics: Arc<Metrics>,
    /// Serializes `log_unread`, so that `run` and `finish` do not both log the same jobs.
    reading: Mutex<()>,
}

impl FailureReporter {
    pub(crate) fn new(store: StoreHandle, metrics: Arc<Metrics>) -> Arc<Self> {
        Arc::new(Self { store, metrics, reading: Mutex::default() })
    }

    pub(crate) async fn run(self: Arc<Self>) {
        let log = &self.metrics.failures;
        let read = async {
            loop {
                log.await_unread().await;
                if self.log_unread().await.is_err() {
                    sleep(READ_BACKOFF).await;
                }
            }
        };
        tokio::select! {
            () = log.summarise_periodically() => {}
            () = read => {}
        }
    }

    /// Awaits `retire`, which must not end the lease of `owner` before it is polled. Running jobs
    /// on their last attempt may die with that lease, so they are queued for `log_unread` to check.
    pub(crate) async fn watch_retirement<T>(
        &self,
        owner: Owner,
        retire: impl Future<Output = T>,
    ) -> T {
        let held = timeout(STOP_READ_LIMIT, self.store.call(ClaimsOf { owner })).await;
        let running = held.ok().and_then(Result::ok).unwrap_or_default().running;
        let at_risk: Vec<_> =
            running.iter().filter(|it| it.is_last).map(|it| it.claim.job).collect();
        let retired = retire.await;
        self.metrics.failures.add_unread(&at_risk);
        retired
    }

    /// Logs everything that is still pending, before the node closes its store.
    pub(crate) async fn finish(&self) {
        let log = &self.metrics.failures;
        if !matches!(timeout(STOP_READ_LIMIT, self.log_unread()).await, Ok(Ok(()))) {
            let jobs = log.unread().len();
            tracing::error!(
                jobs,
                runbook = "docs/runbook/jobs.md#dead-job",
                "interrupted jobs may be dead, but the node stopped before it could read them; \
                 list them with `meshwork dead`",
            );
        }
        log.summarise();
    }

    /// Reads the jobs that may have died from the store, and logs those that have. If this fails or
    /// is dropped, the next call continues with the remaining jobs.
    async fn log_unread(&self) -> StoreResult<()> {
        let (_reading, log) = (self.reading.lock().await, &self.metrics.failures);
        loop {
            let ids: Vec<_> = log.unread().iter().take(JOBS_PER_READ).copied().collect();
            let count @ 1.. = ids.len() else { return Ok(()) };
            let found = self.store.call(Describe::Jobs(ids)).await?;
            log.unread().drain(..count);
            for job in found.into_iter().filter(|it| it.state == JobState::Dead) {
                let (handler, error) = (job.handler, job.error.unwrap_or_default());
                let failure = JobFailure { kind: FailureKind::Dead, job: job.id, handler, error };
                log.add(failure, job.queue.as_str(), &job.tenant, job.attempts);
            }
        }
    }
}
