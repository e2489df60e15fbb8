//! The future of a step, with its options.

use std::fmt;
use std::marker::PhantomData;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures_util::future::LocalBoxFuture;
use meshwork_protocol::flow::StepKind;
use meshwork_protocol::job::RetryPolicy;
use meshwork_protocol::job::retries::UNCOUNTED;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::engine::requests::{AnyResult, Request, Role, restore, submit};
use super::engine::tries;
use super::engine::tries::{StepOptions, Try, Work};
use crate::handlers::context::JobContext;
use crate::handlers::error::JobError;

/// The future of a [step](crate::flows::FlowContext::step), which returns its final result.
///
/// The step begins when the future is first polled, so set its options before that. Each option
/// defaults to that of the job.
///
/// # Examples
///
/// ```
/// # use std::time::Duration;
/// # use meshwork::prelude::*;
/// # async fn ship() -> Result<(), JobError> { Ok(()) }
/// # async fn example(cx: FlowContext) -> Result<(), JobError> {
/// cx.step("ship", async |_| ship().await).max_attempts(20).timeout(Duration::from_secs(30)).await
/// # }
/// ```
#[must_use = "a step does nothing unless it is awaited"]
pub struct Step<T>(AnyStep, PhantomData<fn() -> T>);

struct AnyStep {
    name: Arc<str>,
    options: StepOptions,
    /// The inputs from which the first poll builds `future`.
    plan: Option<(JobContext, StepKind, Box<dyn Work>)>,
    future: Option<LocalBoxFuture<'static, AnyResult>>,
}

impl AnyStep {
    fn poll(&mut self, task: &mut Context<'_>) -> Poll<AnyResult> {
        if let Some((cx, kind, work)) = self.plan.take() {
            let (job, name, options) = (cx.clone(), self.name.clone(), self.options);
            let future =
                Box::pin(async move { tries::run(&job, &name, kind, options, &*work).await });
            self.future =
                Some(submit(cx, Request { name: self.name.clone(), role: Role::Work, future }));
        }
        self.future.as_mut().map_or(Poll::Pending, |future| future.as_mut().poll(task))
    }
}

impl<T> Step<T> {
    /// Creates a step whose `work` makes one try, and stores the result if it succeeds.
    pub(super) fn new(
        cx: &JobContext,
        name: &str,
        kind: StepKind,
        work: impl AsyncFn(&Try<'_>) -> Result<T, JobError> + 'static,
    ) -> Self
    where
        T: Serialize + DeserializeOwned + 'static,
    {
        let (name, options) = (name.into(), StepOptions::of_job(cx));
        Self(
            AnyStep { name, options, plan: Some((cx.clone(), kind, Box::new(work))), future: None },
            PhantomData,
        )
    }

    /// Sets for how long the step is retried before the handler gets the error, in place of a count.
    pub fn retry_for(mut self, period: Duration) -> Self {
        (self.0.options.max_attempts, self.0.options.period) = (UNCOUNTED, period);
        self
    }

    /// Sets how many tries may fail before the handler gets the error, in place of a time. Must be at
    /// least 1.
    pub fn max_attempts(mut self, attempts: u32) -> Self {
        self.0.options.max_attempts = attempts;
        self
    }

    /// Sets the delay between tries, which doubles from `first` up to `max`. Jitter shortens it by up
    /// to a quarter. The flow holds no slot during the delay, unless another step runs.
    pub fn backoff(mut self, first: Duration, max: Duration) -> Self {
        self.0.options.backoff = Some(RetryPolicy { backoff: first, backoff_max: max });
        self
    }

    /// Limits the duration of each try. A try that exceeds the limit is dropped and counts as failed,
    /// although it may have had its effect.
    pub fn timeout(mut self, limit: Duration) -> Self {
        self.0.options.timeout = Some(limit);
        self
    }

    /// Lets each try run for any length of time.
    pub fn no_timeout(mut self) -> Self {
        self.0.options.timeout = None;
        self
    }
}

impl<T: 'static> Future for Step<T> {
    type Output = Result<T, JobError>;

    fn poll(mut self: Pin<&mut Self>, task: &mut Context<'_>) -> Poll<Self::Output> {
        self.0.poll(task).map(restore)
    }
}

impl<T> fmt::Debug for Step<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Step").field("name", &self.0.name).finish_non_exhaustive()
    }
}
