//! Counts and logs the retries of steps like those of jobs.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use meshwork_protocol::job::ClaimedJob;
use meshwork_protocol::job::queue::queue_name;

use crate::jobs::records::ErrorLog;
use crate::runtime::clock::unix_ms;
use crate::runtime::metrics::Metrics;

/// Records failed tries when they happen, because a flow with other work goes on with its attempt.
/// Handlers get it from their extensions.
pub struct FailedTries {
    metrics: Arc<Metrics>,
    log: Mutex<ErrorLog>,
}

impl FailedTries {
    pub(super) fn new(metrics: Arc<Metrics>) -> Self {
        Self { metrics, log: Mutex::default() }
    }

    /// Records a try that has failed after `ran`, and whose `backoff` is stored.
    pub fn record(&self, job: &ClaimedJob, error: &str, ran: Duration, backoff: Duration) {
        let (metrics, spec) = (&self.metrics, &job.spec);
        let (handler, queue) = (spec.handler.as_str(), spec.terms.queue.as_ref());
        metrics.jobs_retried.increment();
        metrics.history().update(handler, queue_name(queue), |it| it.observe(ran, true));
        metrics.attempts().failed(queue, (&spec.tenant, &spec.handler), error, unix_ms());
        metrics.jobs().tenants.row(spec.tenant.as_str()).failed += 1;
        metrics.jobs().handlers.row(handler).failed += 1;
        let log = self.log.lock().unwrap_or_else(PoisonError::into_inner);
        log.log(metrics, job, error, true, Some(backoff));
    }
}
