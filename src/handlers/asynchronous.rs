//! Async job handlers, which are polled on the node's tenant arbiters (threads).

use std::marker::PhantomData;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::LocalBoxFuture;
use meshwork_actors::jobs::runner::{Attempt, HandlerRunner};
use meshwork_actors::request::enqueue::Job;
use meshwork_protocol::flow::{Fault, FlowStop};
use meshwork_protocol::job::{AttemptEnd, JobSpec, RetryPolicy};

#[cfg(feature = "postgres-no-provider")]
use super::context::TRANSACTIONS;
use super::context::{DataType, JobContext, arguments, checked_end_of};
use super::error::JobError;
use super::options::JobOptions;
use super::signature::{Arguments, Function};
#[cfg(feature = "postgres-no-provider")]
use super::steps::ancestry::check_result;
use super::steps::declared::context::FLOW;
use super::steps::declared::engine;
use super::steps::declared::tries::StepDefaults;
use super::steps::running::RenewsAttempts;
use super::steps::state::is_declared;
use super::steps::supervisor::supervise;
#[cfg(feature = "postgres-no-provider")]
use super::transaction;

/// An async function that runs jobs of one type.
///
/// This trait is implemented for every async function that takes the job, then up to five arguments that
/// implement [`FromAttempt`](super::FromAttempt), and returns `Result<J::Output, JobError>`. The future
/// does not need to be `Send`. Register the function with [`MeshBuilder::job`](crate::MeshBuilder::job).
/// See [`JobContext`] for an example.
///
/// By default a job gets 5 attempts of at most 15 minutes each. Use [`JobOptions`] to change that. If
/// the handler panics, or no node can deserialize the job's arguments, the job is not retried
/// automatically. It stays dead until you call [`Mesh::retry`](crate::MeshHandle::retry).
#[diagnostic::on_unimplemented(
    message = "this is not a job handler: expected an `async fn` that takes a job and up to five more arguments, and returns `Result<Job::Output, JobError>`",
    note = "to register a function that is not async, use `job_blocking`"
)]
pub trait JobHandler<J: Job, Args>: Clone + Send + Sync + 'static {
    /// Returns the shared data types that the handler's arguments require. See
    /// [`FromAttempt::needs`](super::FromAttempt::needs).
    fn needs() -> Vec<DataType>;
    /// Extracts the handler's arguments from `cx` and runs one attempt of `job`.
    fn call(&self, job: J, cx: &JobContext)
    -> LocalBoxFuture<'static, Result<J::Output, JobError>>;
}

impl<J, Args, F> JobHandler<J, Args> for F
where
    F: Function<J, Args> + Clone + Send + Sync + 'static,
    J: Job,
    Args: Arguments,
    F::Returned: Future<Output = Result<J::Output, JobError>> + 'static,
{
    fn needs() -> Vec<DataType> {
        Args::needs()
    }

    fn call(
        &self,
        job: J,
        cx: &JobContext,
    ) -> LocalBoxFuture<'static, Result<J::Output, JobError>> {
        match Args::extract(cx) {
            Ok(arguments) => {
                let mut handler = self.apply(job, arguments).boxed_local();
                if is_declared(cx) {
                    handler = engine::drive(cx, handler);
                }
                supervise(cx.clone(), handler).boxed_local()
            }
            Err(error) => Box::pin(async move { Err(error) }),
        }
    }
}

/// Like [`checked_end_of`], but stops a flow with `Fault::Mistake` if its result cannot be stored.
fn end_of_flow<J: Job>(cx: &JobContext, returned: Result<J::Output, JobError>) -> AttemptEnd {
    let (has_result, end) = (returned.is_ok(), checked_end_of::<J>(cx, returned));
    if let (true, AttemptEnd::Permanent(error)) = (has_result, &end)
        && let Some(mut flow) = cx.0.steps.get()
    {
        flow.journal.stop(FlowStop::Fault(Fault::Mistake, error.clone()));
    }
    end
}

/// Converts the result of a handler. This is compiled once per job type, not for each handler.
fn into_end<J: Job>(
    running: LocalBoxFuture<'static, Result<J::Output, JobError>>,
    cx: JobContext,
) -> LocalBoxFuture<'static, AttemptEnd> {
    Box::pin(running.map(move |it| end_of_flow::<J>(&cx, it)))
}

/// Applies [`check_result`] while the handler's transaction can still be rolled back.
#[cfg(feature = "postgres-no-provider")]
fn check_before_commit(
    running: LocalBoxFuture<'static, AttemptEnd>,
    cx: JobContext,
) -> LocalBoxFuture<'static, AttemptEnd> {
    Box::pin(async move { check_result(&cx, running.await).await })
}

pub(crate) struct TypedRunner<J, Args, H> {
    handler: H,
    options: JobOptions,
    /// Whether the handler takes a `FlowContext`. Its timeout then applies to each try of a step.
    is_declared: bool,
    /// Whether the handler takes a transaction.
    #[cfg(feature = "postgres-no-provider")]
    is_transacted: bool,
    types: PhantomData<fn() -> (J, Args)>,
}

impl<J: Job, Args, H: JobHandler<J, Args>> TypedRunner<J, Args, H> {
    pub(crate) fn new(handler: H, options: JobOptions) -> Self {
        Self {
            #[cfg(feature = "postgres-no-provider")]
            is_transacted: H::needs().contains(&TRANSACTIONS),
            is_declared: H::needs().contains(&FLOW),
            handler,
            options,
            types: PhantomData,
        }
    }
}

impl<J: Job, Args: 'static, H: JobHandler<J, Args>> HandlerRunner for TypedRunner<J, Args, H> {
    fn run(&self, mut attempt: Attempt) -> LocalBoxFuture<'static, AttemptEnd> {
        if self.options.renews_attempts && attempt.job.attempt > 1 {
            attempt.extensions = attempt.extensions.with(RenewsAttempts);
        }
        if self.is_declared {
            attempt.extensions = attempt.extensions.with(StepDefaults(self.options.clone()));
        }
        let limit = self.options.limit(&attempt.job.spec).filter(|_| !self.is_declared);
        attempt.steps.handler.get_or_init(|| (J::NAME, limit));
        match arguments::<J>(&attempt) {
            #[cfg(feature = "postgres-no-provider")]
            Ok(job) if self.is_transacted => {
                let handler = self.handler.clone();
                let call = move |attempt| {
                    let cx = JobContext(attempt);
                    check_before_commit(into_end::<J>(handler.call(job, &cx), cx.clone()), cx)
                };
                Box::pin(transaction::run(attempt, limit, Box::new(call)))
            }
            Ok(job) => {
                let cx = JobContext(attempt);
                into_end::<J>(self.handler.call(job, &cx), cx)
            }
            Err(end) => Box::pin(std::future::ready(end)),
        }
    }

    fn timeout(&self, job: &JobSpec) -> Option<Duration> {
        #[cfg(feature = "postgres-no-provider")]
        if self.is_transacted {
            // `transaction::run` starts the timeout once the transaction has begun.
            return None;
        }
        self.options.limit(job).filter(|_| !self.is_declared)
    }

    fn retry_policy(&self) -> RetryPolicy {
        self.options.retry_policy()
    }

    fn backoff(&self, attempt: u32) -> Option<Duration> {
        self.options.own_backoff(attempt)
    }

    fn version(&self) -> u32 {
        self.options.version
    }
}
