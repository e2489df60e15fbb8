//! Runs an async function as a job's handler: directly, in a transaction, or as a flow.

use std::marker::PhantomData;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::LocalBoxFuture;
use meshwork_actors::jobs::runner::{Attempt, HandlerRunner};
use meshwork_actors::request::enqueue::Job;
use meshwork_protocol::flow::{Fault, FlowStop};
use meshwork_protocol::job::{AttemptEnd, HandlerRetries, JobSpec};

use crate::flows::context::FLOW;
#[cfg(feature = "postgres-no-provider")]
use crate::flows::engine::ancestry::check_result;
use crate::flows::engine::driver::drive;
use crate::flows::engine::tries::StepDefaults;
use crate::handlers::asynchronous::JobHandler;
#[cfg(feature = "postgres-no-provider")]
use crate::handlers::context::TRANSACTIONS;
use crate::handlers::context::{DataType, JobContext, arguments, checked_end_of};
use crate::handlers::error::JobError;
use crate::handlers::options::JobOptions;
use crate::handlers::progress::ProgressBoard;
use crate::handlers::signature::{Arguments, Function};
#[cfg(feature = "postgres-no-provider")]
use crate::handlers::transaction;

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
                let handler = self.apply(job, arguments).boxed_local();
                if cx.is_flow() { drive(cx, handler) } else { handler }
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
    let job = cx.clone();
    flush_after(Box::pin(running.map(move |it| end_of_flow::<J>(&job, it))), cx)
}

/// Stores the handler's last output and progress, while the job is still running.
fn flush_after(
    running: LocalBoxFuture<'static, AttemptEnd>,
    cx: JobContext,
) -> LocalBoxFuture<'static, AttemptEnd> {
    Box::pin(async move {
        let end = running.await;
        // Committing a transaction or starting a new run ends the job's claim before the attempt
        // returns.
        if let Some(output) = cx.0.steps.output.get() {
            Box::pin(output.finish()).await;
        }
        if cx.0.steps.has_reported.get().is_some()
            && let Some(board) = cx.0.extensions.get::<ProgressBoard>()
        {
            Box::pin(board.flush(cx.0.job.claim())).await;
        }
        end
    })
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
    is_flow: bool,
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
            is_flow: H::needs().contains(&FLOW),
            handler,
            options,
            types: PhantomData,
        }
    }
}

impl<J: Job, Args: 'static, H: JobHandler<J, Args>> HandlerRunner for TypedRunner<J, Args, H> {
    fn run(&self, mut attempt: Attempt) -> LocalBoxFuture<'static, AttemptEnd> {
        if self.is_flow {
            attempt.extensions = attempt.extensions.with(StepDefaults(self.options.clone()));
        }
        attempt.steps.handler.get_or_init(|| J::NAME);
        match arguments::<J>(&attempt) {
            #[cfg(feature = "postgres-no-provider")]
            Ok(job) if self.is_transacted => {
                let (handler, limit) =
                    (self.handler.clone(), self.options.limit(&attempt.job.spec));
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
        self.options.limit(job).filter(|_| !self.is_flow)
    }

    fn retries(&self) -> HandlerRetries {
        self.options.retries()
    }

    fn backoff(&self, attempt: u32) -> Option<Duration> {
        self.options.own_backoff(attempt)
    }

    fn version(&self) -> u32 {
        self.options.version
    }
}
