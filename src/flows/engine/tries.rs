//! Tries a step until it has a final result.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::LocalBoxFuture;
use meshwork_actors::jobs::attempt::timed;
use meshwork_actors::jobs::failed_tries::FailedTries;
use meshwork_actors::runtime::guard::{Guarded, guarded};
use meshwork_protocol::flow::notes::FailureKind;
use meshwork_protocol::flow::{AfterTry, Fault, FlowStop, RetryRule, StepKind};
use meshwork_protocol::job::encoding::phrases::PANICKED;
use meshwork_protocol::job::{AttemptEnd, RetryPolicy};
use meshwork_protocol::time::micros;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::requests::{AnyResult, erase};
use crate::flows::engine::active_step::{ActiveStep, look_up};
use crate::flows::engine::state::{check, flow, now_ms, store_now, write};
use crate::flows::step_context::StepContext;
use crate::handlers::context::JobContext;
use crate::handlers::error::JobError;
use crate::handlers::options::JobOptions;
use crate::handlers::step_scope::refusal;

/// The options of a flow's handler, which are the defaults for its steps. They are kept in
/// the attempt's extensions.
#[derive(Default)]
pub(crate) struct StepDefaults(pub(crate) JobOptions);

impl StepDefaults {
    pub(crate) fn of(cx: &JobContext) -> Arc<Self> {
        cx.0.extensions.get().unwrap_or_default()
    }
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct StepOptions {
    pub(crate) max_attempts: u32,
    pub(crate) period: Duration,
    /// Overrides the handler's backoff.
    pub(crate) backoff: Option<RetryPolicy>,
    pub(crate) timeout: Option<Duration>,
}

impl StepOptions {
    pub(crate) fn of_job(cx: &JobContext) -> Self {
        let job = &cx.0.job.spec;
        let handler = &StepDefaults::of(cx).0;
        let (timeout, period) =
            (handler.limit(job), handler.retries().period.unwrap_or(Duration::MAX));
        Self { max_attempts: job.max_attempts, period, backoff: job.overrides.retry, timeout }
    }
}

/// One try of a step.
pub(crate) struct Try<'a> {
    pub(crate) step: &'a ActiveStep<'a>,
    timeout: Option<Duration>,
}

impl Try<'_> {
    /// Returns the argument of the user's closure. Call this within the step's work.
    pub(crate) fn context(&self) -> StepContext {
        let ActiveStep { cx, name, .. } = *self.step;
        let attempt = flow(cx).journal.try_number(name);
        StepContext { job: cx.clone(), name: name.into(), attempt, emitter: cx.emitter() }
    }

    /// Runs the user's closure under the step's timeout. A panic halts the flow.
    pub(crate) async fn guard<T>(
        &self,
        work: impl Future<Output = Result<T, JobError>>,
    ) -> Result<T, JobError> {
        let mut returned = None;
        self.guard_boxed(Box::pin(async { returned = Some(work.await) })).await?;
        returned.expect("the work has finished")
    }

    fn guard_boxed<'b>(
        &'b self,
        work: LocalBoxFuture<'b, ()>,
    ) -> LocalBoxFuture<'b, Result<(), JobError>> {
        Box::pin(async move {
            let ActiveStep { cx, name, timed_out, .. } = self.step;
            let work =
                async { Guarded::new(work).await.map(|()| AttemptEnd::Succeeded(Arc::default())) };
            match timed(self.timeout, work).await {
                AttemptEnd::Panicked { message: panic, .. } => {
                    Err(refusal(cx, format!("the step `{name}` {PANICKED}{panic}")))
                }
                AttemptEnd::TimedOut { limit, .. } => {
                    timed_out.get_or_init(|| ());
                    Err(JobError::retry(format!("the step `{name}` timed out after {limit:?}")))
                }
                _ => Ok(()),
            }
        })
    }
}

/// Replays a stored step, or makes one try and stores its result if it succeeds.
pub(crate) trait Work {
    fn run<'a>(&'a self, it: &'a Try<'a>) -> LocalBoxFuture<'a, AnyResult>;
}

impl<T: Serialize + DeserializeOwned + 'static, F: AsyncFn(&Try<'_>) -> Result<T, JobError>> Work
    for F
{
    fn run<'a>(&'a self, it: &'a Try<'a>) -> LocalBoxFuture<'a, AnyResult> {
        Box::pin(async move {
            erase(match it.step.stored() {
                Some(json) => it.step.replay(json).await,
                None => self(it).await,
            })
        })
    }
}

/// Replays a step, or tries it until it succeeds or fails permanently. Returns the final result.
pub(crate) async fn run(
    cx: &JobContext,
    name: &str,
    kind: StepKind,
    options: StepOptions,
    work: &dyn Work,
) -> AnyResult {
    let StepOptions { timeout, max_attempts, .. } = options;
    if max_attempts == 0 {
        return Err(refusal(cx, format!("the step `{name}` has no attempts; allow at least 1")));
    }
    let mut step = look_up(cx, name, kind, &[]).await?;
    if step.stored().is_some() {
        return work.run(&Try { step: &step, timeout }).await;
    }
    let mut backoff = {
        let flow = flow(cx);
        flow.journal.backoff_left(store_now(cx, &flow), name)
    };
    loop {
        if let Some(left) = backoff {
            step.admit().await?;
            step.pause(left).await;
        }
        step.timed_out.take();
        step.begin().await?;
        match work.run(&Try { step: &step, timeout }).await {
            Ok(value) => return Ok(value),
            Err(error) => {
                let next = Box::pin(back_off(&step, options, error)).await;
                // The failed try may still commit, until this attempt has ended and its fencing token
                // is void. The next attempt then finds either that commit or this failure.
                if step.may_commit.get().is_some() {
                    if cx.0.job.spec.terms.at_most_once {
                        let error = format!("the step `{name}` has failed, but may have committed");
                        return step.fault(Fault::Mistake, error).await;
                    }
                    flow(cx).journal.stop(FlowStop::Replay);
                    return step.block().await;
                }
                backoff = Some(next?);
            }
        }
    }
}

/// Stores the backoff after a failed try, and returns its length. Returns an error if the failure is
/// final.
async fn back_off(
    step: &ActiveStep<'_>,
    options: StepOptions,
    error: JobError,
) -> Result<Duration, JobError> {
    let (ActiveStep { cx, name, .. }, mut failure) = (step, error.failure());
    // If the flow has a fault or is cancelled, that may have caused the error. Let `admit` stop the
    // step, so that the error is not recorded as the step's own failure.
    if flow(cx).journal.has_fault() || cx.is_cancelled() {
        step.admit().await?;
    }
    let (defaults, attempt) = (StepDefaults::of(cx), flow(cx).journal.try_number(name));
    if failure.kind == FailureKind::Retry && failure.delay_ms.is_none() && options.backoff.is_none()
    {
        let delay = guarded(|| defaults.0.own_backoff(attempt)).map_err(|panic| {
            refusal(cx, format!("the handler's backoff function {PANICKED}{panic}"))
        })?;
        failure.delay_ms = delay.map(|it| micros(it).div_ceil(1_000));
    }
    let policy = options.backoff.unwrap_or(defaults.0.retries().policy);
    let rule = RetryRule { max_attempts: options.max_attempts, period: options.period, policy };
    let next = flow(cx).journal.end_try(cx.0.job.claim(), name, rule, failure, now_ms(cx));
    let ran_ms = step.ran_ms().unwrap_or(0);
    match next {
        AfterTry::Fail(failure) => {
            flow(cx).journal.time_failure(now_ms(cx), ran_ms);
            Err(JobError::replayed(failure))
        }
        AfterTry::BackOff(backoff, delay) => {
            tracing::debug!(step = name, attempt, ?delay, %error, "a step will be tried again");
            step.store_notes().await?;
            let write = write(cx, &mut flow(cx), *backoff);
            if let Err(error) = check(cx, write.await) {
                let error = format!("failed to store the backoff of the step `{name}`: {error}");
                return step.fault(Fault::Store, error).await;
            }
            let failed_try = flow(cx).journal.failed_try(name);
            if let Some((error, tries)) = failed_try.zip(cx.0.extensions.get::<FailedTries>()) {
                tries.record(&cx.0.job, &error, Duration::from_millis(ran_ms), delay);
            }
            Ok(delay)
        }
    }
}
