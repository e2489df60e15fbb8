//! Records metrics, trace spans and log lines throughout a job's lifecycle.

use std::time::Duration;

use meshwork_protocol::dispatch::deque::{DequeCounters, InsertPlan, ServiceChange};
use meshwork_protocol::dispatch::failures::{FailureKind, JobFailure};
use meshwork_protocol::dispatch::quarantine::QuarantineChange;
use meshwork_protocol::durable::HANDED_OVER;
use meshwork_protocol::fair::Usage;
use meshwork_protocol::id::{NodeId, Tenant};
use meshwork_protocol::job::queue::queue_name;
use meshwork_protocol::job::{ClaimedJob, JobSpec, Recorded};
use meshwork_protocol::store::Inserted;

use crate::jobs::messages::JobEvent;
use crate::request::enqueue::UntypedEnqueue;
use crate::runtime::clock::{Clock, unix_ms};
use crate::runtime::metrics::Metrics;
use crate::runtime::throttle::Throttle;
use crate::runtime::traces::{self, OpenSpan};

/// Opens an `enqueue` span for each job. It becomes the parent of the job's later spans.
pub(crate) fn enqueuing(node: &NodeId, requests: &mut [UntypedEnqueue]) -> Vec<OpenSpan> {
    let begin = |job: &mut UntypedEnqueue| {
        let span = traces::begin(
            "enqueue",
            job.trace.as_ref(),
            Duration::ZERO,
            &[("job", &job.id), ("handler", &job.handler), ("tenant", &job.tenant), ("node", node)],
        )?;
        job.trace = span.context().or(job.trace.take());
        Some(span)
    };
    requests.iter_mut().map_while(begin).collect()
}

pub(super) fn inserted(metrics: &Metrics, plans: &[InsertPlan], outcomes: &[Inserted]) {
    let mut activity = metrics.jobs();
    for (plan, outcome) in plans.iter().zip(outcomes) {
        let is_new = !matches!(outcome, Inserted::Duplicate | Inserted::Another(_));
        activity.tenants.row(plan.spec.tenant.as_str()).enqueued += u64::from(is_new);
    }
}

/// Adds the growth of the dispatcher's counters since `before` to the metrics.
pub(super) fn dispatched(metrics: &Metrics, before: DequeCounters, now: DequeCounters) {
    for (counter, new) in [
        (&metrics.local_pops, now.local_pops - before.local_pops),
        (&metrics.keyed_jobs, now.keyed_jobs - before.keyed_jobs),
        (&metrics.keyed_jobs_on_owner, now.keyed_jobs_on_owner - before.keyed_jobs_on_owner),
        (&metrics.jobs_stolen_out, now.jobs_stolen_out - before.jobs_stolen_out),
    ] {
        if new > 0 {
            counter.add(new as usize);
        }
    }
}

pub(super) fn shed(metrics: &Metrics, tenant: &Tenant, jobs: usize) {
    metrics.jobs_shed.add(jobs);
    metrics.record_usage(tenant, &Usage { shed: jobs as u64, ..Usage::default() });
    metrics.jobs().tenants.row(tenant.as_str()).shed += jobs as u64;
}

pub(super) fn stolen(
    metrics: &Metrics,
    [victim, thief]: [&NodeId; 2],
    jobs: &[ClaimedJob],
    took: Duration,
) {
    for ClaimedJob { spec, .. } in jobs {
        metrics.jobs().tenants.row(spec.tenant.as_str()).stolen += 1;
        if let trace @ Some(_) = spec.terms.trace.as_ref() {
            traces::begin("steal", trace, took, &[("victim", victim), ("node", thief)]);
        }
    }
    let mut activity = metrics.jobs();
    activity.stolen_from.add(victim, jobs.len());
    activity.steals.observe(took);
}

/// Counts the start of a job that ran in a serial chunk, but was not the chunk's first job.
pub(super) fn followed(metrics: &Metrics, spec: &JobSpec) {
    metrics.jobs_started.increment();
    let (queue, waited) = (
        queue_name(spec.terms.queue.as_ref()),
        Duration::from_millis(unix_ms().saturating_sub(spec.enqueued_ms)),
    );
    metrics.history().update(spec.handler.as_str(), queue, |it| it.waits.observe(waited));
}

pub(crate) fn started(metrics: &Metrics, spec: &JobSpec, node: &NodeId, waited: Duration) {
    metrics.jobs_started.increment();
    let queue = queue_name(spec.terms.queue.as_ref());
    metrics.history().update(spec.handler.as_str(), queue, |it| it.waits.observe(waited));
    metrics.jobs().tenants.row(spec.tenant.as_str()).waits.observe(waited);
    if let trace @ Some(_) = spec.terms.trace.as_ref() {
        traces::begin("wait", trace, waited, &[("job", &spec.id), ("node", node)]);
    }
}

/// Counts a finished attempt. `recorded` is `None` if the job will run again. For a snoozed job,
/// both `recorded` and `error` are `None`.
pub(crate) fn ended(
    metrics: &Metrics,
    job: &JobSpec,
    recorded: Option<&Recorded>,
    error: Option<&str>,
    has_failed: bool,
    ran: Duration,
) {
    match recorded {
        Some(Recorded::Succeeded(_)) => metrics.jobs_succeeded.increment(),
        Some(Recorded::Cancelled | Recorded::Expired | Recorded::DependencyFailed) => {}
        Some(_) => metrics.jobs_failed.increment(),
        None => metrics.jobs_retried.add(usize::from(error.is_some())),
    }
    // A halt, an abort or undecodable data does not consume an attempt, but operators should still
    // see it as a failure.
    let has_failed = has_failed || error.is_some_and(|it| !it.starts_with(HANDED_OVER));
    let queue = job.terms.queue.as_ref();
    if has_failed || matches!(recorded, Some(Recorded::Succeeded(_))) {
        metrics.history().update(job.handler.as_str(), queue_name(queue), |it| {
            it.observe(ran, has_failed);
        });
    }
    if matches!(recorded, Some(Recorded::Succeeded(_))) {
        metrics.attempts().succeeded(queue);
    } else if has_failed {
        let error = error.unwrap_or_default();
        metrics.attempts().failed(queue, (&job.tenant, &job.handler), error, unix_ms());
    } else {
        metrics.attempts().moved(queue);
    }
    let mut activity = metrics.jobs();
    let flow = activity.tenants.row(job.tenant.as_str());
    flow.succeeded += u64::from(matches!(recorded, Some(Recorded::Succeeded(_))));
    flow.ran += ran;
    flow.failed += u64::from(has_failed);
    let runs = activity.handlers.row(job.handler.as_str());
    runs.times.observe(ran);
    runs.failed += u64::from(has_failed);
}

/// Counts a run that has continued as a success, in the figures from which failure rates are
/// computed. The counters of finished jobs exclude it.
pub(super) fn continued(metrics: &Metrics, job: &JobSpec, ran: Duration) {
    let queue = job.terms.queue.as_ref();
    metrics.history().update(job.handler.as_str(), queue_name(queue), |it| it.observe(ran, false));
    metrics.attempts().succeeded(queue);
}

/// Logs the errors of attempts. Those that will be retried are limited to one line per second.
#[derive(Default)]
pub(crate) struct ErrorLog {
    retried: Throttle,
}

impl ErrorLog {
    /// Logs the error of an attempt whose end the store has committed. `has_failed` is `false` if
    /// the attempt did not count as a failure of the handler.
    pub(crate) fn log(
        &self,
        metrics: &Metrics,
        job: &ClaimedJob,
        error: &str,
        has_failed: bool,
        again_in: Option<Duration>,
    ) {
        let (spec, attempt) = (&job.spec, job.attempt);
        if let Some(kind) = FailureKind::of(again_in) {
            let failure = JobFailure {
                kind,
                job: spec.id,
                handler: spec.handler.clone(),
                error: error.into(),
            };
            let queue = queue_name(spec.terms.queue.as_ref());
            metrics.failures.add(failure, queue, &spec.tenant, attempt);
        } else if has_failed && let Some(untold) = self.retried.admit(Clock.now()) {
            tracing::info!(
                job = %spec.id,
                handler = %spec.handler,
                attempt,
                error,
                again_in = again_in.map(tracing::field::debug),
                untold,
                "job attempt failed; will retry",
            );
        }
    }
}

/// Counts and logs the beginning or end of a quarantine, and returns its event.
pub(super) fn quarantine(metrics: &Metrics, change: QuarantineChange) -> JobEvent {
    let quarantines = &metrics.quarantines;
    match change {
        QuarantineChange::Began { scope, own, peers } => {
            quarantines.increment();
            tracing::warn!(
                handler = %scope.handler,
                tenant = scope.tenant.as_ref().map(Tenant::as_str),
                failed_here = own.failed,
                succeeded_here = own.succeeded,
                failed_on_peers = peers.failed,
                succeeded_on_peers = peers.succeeded,
                runbook = "docs/runbook/jobs.md#quarantined",
                "jobs fail on this node but succeed on its peers; leaving them to the peers until \
                 a probe succeeds",
            );
            JobEvent::Quarantined { scope }
        }
        QuarantineChange::Ended(scope) => {
            quarantines.set(quarantines.value().saturating_sub(1));
            tracing::info!(
                handler = %scope.handler,
                tenant = scope.tenant.as_ref().map(Tenant::as_str),
                "quarantine ended; this node takes these jobs again",
            );
            JobEvent::QuarantineEnded { scope }
        }
    }
}

/// Counts and logs that a handler has become unserved or served, and returns the event.
pub(super) fn service(metrics: &Metrics, change: ServiceChange) -> JobEvent {
    let unserved = &metrics.handlers_unserved;
    match change {
        ServiceChange::Unserved(handler, waiting) => {
            unserved.increment();
            tracing::warn!(
                %handler,
                waiting,
                runbook = "docs/runbook/jobs.md#no-handler",
                "no node runs this handler, or none serves its jobs' queue; they wait until a node does",
            );
            JobEvent::Unserved { handler, waiting }
        }
        ServiceChange::Served(handler) => {
            unserved.set(unserved.value().saturating_sub(1));
            tracing::info!(
                %handler,
                "this handler's jobs are no longer stuck in the queue: either a node now has the \
                 handler, or none of its jobs remain queued",
            );
            JobEvent::Served { handler }
        }
    }
}
