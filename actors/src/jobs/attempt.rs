//! Runs one attempt of a job, and enforces its timeout, its cancellation and the node's lease.
//!
//! An attempt that times out, panics or returns an error is retried according to the handler's
//! options. Arguments that cannot be deserialized are a permanent failure.

use std::future::Future;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::{BoxFuture, LocalBoxFuture, Shared};
use meshwork_protocol::dispatch::bounds::LONG_POLL;
use meshwork_protocol::dispatch::executor::Serial;
use meshwork_protocol::id::Generation;
use meshwork_protocol::job::trace::TraceContext;
use meshwork_protocol::job::{AttemptEnd, ClaimedJob, JobSpec};
use meshwork_protocol::time::Instant;
use tokio::sync::{mpsc, watch};

use crate::jobs::runner::{Attempt, Extensions, HandlerRunner, Handlers};
use crate::jobs::steps::Steps;
use crate::runtime::clock::Clock;
use crate::runtime::fair::{ExecutorOptions, FairExecutor};
use crate::runtime::guard::{Guarded, guarded};
use crate::runtime::identity::Identity;
use crate::runtime::metrics::Metrics;
use crate::runtime::throttle::Throttle;
use crate::runtime::traces;
use crate::runtime::weights::TenantWeights;
use crate::runtime::work::WORK;

/// The handler that an arbiter is polling, and when the poll began. The arbiter writes this around
/// each poll and other threads read it, because a blocked thread cannot report itself.
#[derive(Debug, Default)]
pub struct Polling {
    /// The start of the current poll in microseconds, or 0 between polls.
    since_us: AtomicU64,
    serial: AtomicU64,
}

impl Polling {
    fn begin(&self, now: Instant, Serial(serial): Serial) {
        // With `Release` ordering, any thread that reads this serial number also sees the end of
        // the previous poll.
        self.serial.store(serial, Ordering::Release);
        self.since_us.store(now.as_micros(), Ordering::Release);
    }

    fn end(&self) {
        self.since_us.store(0, Ordering::Release);
    }

    /// Returns the job whose current poll has lasted at least `LONG_POLL`, if any.
    pub fn blocked_by(&self, now: Instant) -> Option<Serial> {
        let since_us = self.since_us.load(Ordering::Acquire);
        let serial = self.serial.load(Ordering::Acquire);
        let is_long = now.saturating_since(Instant::from_micros(since_us)) >= LONG_POLL;
        // Another poll may have begun between the two reads.
        let is_same = self.since_us.load(Ordering::Acquire) == since_us;
        (since_us > 0 && is_long && is_same).then_some(Serial(serial))
    }
}

/// A future that polls an attempt only while the lease of its claim is valid. Resolves to `None` if
/// that lease expires.
pub(crate) struct Leased<F, T> {
    pub(crate) identity: Arc<Identity>,
    pub(crate) generation: Generation,
    pub(crate) serial: Serial,
    pub(crate) polling: Arc<Polling>,
    /// Called with the duration of each poll that lasted at least `LONG_POLL`.
    pub(crate) on_long_poll: F,
    pub(crate) inner: Pin<Box<dyn Future<Output = T>>>,
}

impl<F: FnMut(Duration) + Unpin, T> Future for Leased<F, T> {
    type Output = Option<T>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let now = Clock.now();
        if !self.identity.lease_holds(self.generation, now) {
            return Poll::Ready(None);
        }
        self.polling.begin(now, self.serial);
        let end = self.inner.as_mut().poll(cx);
        self.polling.end();
        let took = Clock.now().saturating_since(now);
        if took >= LONG_POLL {
            (self.on_long_poll)(took);
        }
        Poll::Ready(Some(ready!(end)))
    }
}

pub(crate) fn warn_of_long_poll(warnings: &Throttle, spec: &JobSpec, took: Duration) {
    if let Some(untold) = warnings.admit(Clock.now()) {
        tracing::warn!(
            handler = %spec.handler,
            tenant = %spec.tenant,
            polled_us = u64::try_from(took.as_micros()).unwrap_or(u64::MAX),
            untold,
            runbook = "docs/runbook/jobs.md#blocked-thread",
            "a handler blocked its thread for more than {LONG_POLL:?} without yielding; \
             use job_blocking for long computations",
        );
    }
}

/// Starts the executor that shares the current thread among the handlers of tenants.
pub(crate) fn executor_for(weights: Arc<TenantWeights>, metrics: &Metrics) -> FairExecutor {
    let options = ExecutorOptions {
        weight: Rc::new(move |tenant| weights.of(tenant)),
        // No bound is needed here: the node's slots for jobs and for actor turns already limit the
        // number of futures.
        tenant_max: usize::MAX,
        max: usize::MAX,
        ..ExecutorOptions::default()
    };
    FairExecutor::with_ledger(options, metrics.tenants.clone())
}

/// Returns the span in which an attempt runs.
pub(crate) fn span_of(attempt: &Attempt) -> tracing::Span {
    let span = tracing::info_span!(
        "attempt",
        job = %attempt.job.spec.id,
        handler = %attempt.job.spec.handler,
        attempt = attempt.job.attempt,
        node = %attempt.node,
        stolen = attempt.stolen,
        trace_id = attempt.job.spec.terms.trace.as_ref().map(TraceContext::trace_id),
        outcome = tracing::field::Empty,
    );
    traces::adopt(&span, attempt.job.spec.terms.trace.as_ref());
    span
}

/// Tracks when aborted handlers have been dropped. A handler that blocks its thread is dropped
/// late.
pub(crate) struct DropTracker {
    /// Nothing is ever sent. The channel closes when the last sender is dropped.
    channel: (mpsc::Sender<()>, mpsc::Receiver<()>),
    aborted: Shared<LocalBoxFuture<'static, ()>>,
}

impl Default for DropTracker {
    fn default() -> Self {
        Self { channel: mpsc::channel(1), aborted: async {}.boxed_local().shared() }
    }
}

impl DropTracker {
    /// Returns a token for a handler's task. The task drops the token after it has dropped the
    /// handler.
    pub(crate) fn token(&self) -> mpsc::Sender<()> {
        self.channel.0.clone()
    }

    /// Notes that all handlers so far have been aborted.
    pub(crate) fn abort_all(&mut self) {
        let ((_, mut dropped), before) =
            (std::mem::replace(&mut self.channel, mpsc::channel(1)), self.aborted());
        let aborted = async move {
            before.await;
            dropped.recv().await;
        };
        self.aborted = aborted.boxed_local().shared();
    }

    /// Completes when the aborted handlers are dropped.
    pub(crate) fn aborted(&self) -> Shared<LocalBoxFuture<'static, ()>> {
        self.aborted.clone()
    }
}

/// Runs one attempt to completion. A panic while the handler is created, polled or dropped ends
/// only the attempt, because all handler code runs inside a guarded future.
///
/// Once its job is cancelled, the handler has `grace` to return.
pub async fn run_attempt(handlers: Arc<Handlers>, attempt: Attempt, grace: Duration) -> AttemptEnd {
    let Some(runner) = handlers.get(&attempt.job.spec.handler) else {
        let error = format!("node {} has no handler with this name", attempt.node);
        return AttemptEnd::Retry { error, after: None };
    };
    let limit = runner.timeout(&attempt.job.spec);
    let (cancelled, steps) = (attempt.cancelled.clone(), attempt.steps.clone());
    let (job, extensions) = (attempt.job.clone(), attempt.extensions.clone());
    let run = Guarded::new(WORK.scope(Some(job.clone()), async move { runner.run(attempt).await }));
    let end = tokio::select! {
        biased;
        end = timed(limit, run) => end,
        () = cancelled_for(cancelled, grace) => AttemptEnd::Cancelled,
    };
    if let Some(threads) = steps.threads.get() {
        drop(Box::pin(threads.write()).await);
    }
    // Flush the output before the outcome is reported, even after a timeout or a panic.
    if let Some(output) = steps.output.get() {
        Box::pin(output.finish()).await;
    }
    plan_retry(end, &**runner, &job, &steps, &extensions)
}

/// Adds to a failed attempt's outcome what decides its retry: the handler's own backoff, the flow's
/// deadline, and whether a step has reset the count of attempts.
fn plan_retry(
    mut end: AttemptEnd,
    runner: &dyn HandlerRunner,
    job: &ClaimedJob,
    steps: &Steps,
    extensions: &Extensions,
) -> AttemptEnd {
    let has_renewed = steps.get().is_some_and(|flow| flow.journal.has_renewed);
    if let AttemptEnd::Retry { after, .. }
    | AttemptEnd::TimedOut { after, .. }
    | AttemptEnd::Panicked { after, .. } = &mut end
        && after.is_none()
        && job.spec.overrides.retry.is_none()
    {
        *after = custom_backoff(runner, if has_renewed { 1 } else { job.attempt });
    }
    if let Some(flow) = steps.get() {
        flow.journal.meet_deadline(&mut end, job, runner.retries().policy, extensions.now_ms());
    }
    match end {
        AttemptEnd::Retry { .. }
        | AttemptEnd::TimedOut { .. }
        | AttemptEnd::Permanent(_)
        | AttemptEnd::Panicked { .. }
            if has_renewed =>
        {
            AttemptEnd::Renewed(end.into())
        }
        end => end,
    }
}

/// Returns the backoff after attempt number `attempt`, if the handler has a backoff function.
fn custom_backoff(runner: &dyn HandlerRunner, attempt: u32) -> Option<Duration> {
    guarded(|| runner.backoff(attempt)).unwrap_or_else(|panic| {
        tracing::error!(
            panic,
            runbook = "docs/runbook/jobs.md#panic",
            "a handler's backoff function panicked; using the backoff of its retry policy instead",
        );
        None
    })
}

/// Completes `grace` after the job is cancelled.
async fn cancelled_for(mut cancelled: watch::Receiver<bool>, grace: Duration) {
    if cancelled.wait_for(|cancelled| *cancelled).await.is_err() {
        // The sender was dropped, so the handler is about to be dropped too.
        std::future::pending::<()>().await;
    }
    actix_rt::time::sleep(grace).await;
}

tokio::task_local! {
    /// Replaces the timer of attempts in a test that has paused tokio's clock.
    pub static TEST_TIMER: fn(Duration) -> BoxFuture<'static, ()>;
}

/// Runs an attempt with an optional timeout. An error from `run` is a panic message.
pub async fn timed(
    limit: Option<Duration>,
    run: impl Future<Output = Result<AttemptEnd, String>>,
) -> AttemptEnd {
    let end = match limit {
        None => run.await,
        Some(limit) if let Ok(timer) = TEST_TIMER.try_with(|timer| *timer) => tokio::select! {
            biased;
            () = timer(limit) => return AttemptEnd::TimedOut { limit, after: None },
            end = Box::pin(run) => end,
        },
        Some(limit) => match actix_rt::time::timeout(limit, run).await {
            Ok(end) => end,
            Err(_) => return AttemptEnd::TimedOut { limit, after: None },
        },
    };
    end.unwrap_or_else(AttemptEnd::panicked)
}
