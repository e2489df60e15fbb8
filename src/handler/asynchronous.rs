//! Handlers that await: they are polled on the arbiters of tenants.

use std::marker::PhantomData;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::LocalBoxFuture;
use meshwork_actors::jobs::enqueue::Job;
use meshwork_actors::jobs::runner::{Attempt, Runner};
use meshwork_protocol::job::{AttemptEnd, JobSpec, RetryPolicy};

use super::options::JobOptions;
use super::signature::{Arguments, Function};
use super::{DataType, JobContext, JobError, arguments, end_of};
#[cfg(feature = "postgres")]
use super::{TRANSACTIONS, transaction};

/// An async function that runs jobs of one kind.
///
/// It takes the job, then up to five values that implement [`FromAttempt`](super::FromAttempt), and returns
/// `Result<J::Output, JobError>`. Its future need not be `Send`.
///
/// A job has 5 attempts of 15 minutes at most, unless its [`JobOptions`] say otherwise. One whose handler panics, or
/// cannot read its arguments, is not tried again: it is dead until somebody [retries](crate::Mesh::retry) it.
#[diagnostic::on_unimplemented(
    message = "this is no handler: that is an `async fn` of a job and up to five further values, which returns `Result<Job::Output, JobError>`",
    note = "a function that is not async is given to `job_blocking`"
)]
pub trait JobHandler<J: Job, Args>: Clone + Send + Sync + 'static {
    /// As [`FromAttempt::needs`](super::FromAttempt::needs), for all that it takes.
    fn needs() -> Vec<DataType>;
    /// Runs one attempt.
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
            Ok(arguments) => self.apply(job, arguments).boxed_local(),
            Err(error) => Box::pin(async move { Err(error) }),
        }
    }
}

pub(crate) struct TypedRunner<J, Args, H> {
    handler: H,
    options: JobOptions,
    /// Whether the handler takes a transaction.
    #[cfg(feature = "postgres")]
    is_transacted: bool,
    types: PhantomData<fn() -> (J, Args)>,
}

impl<J: Job, Args, H: JobHandler<J, Args>> TypedRunner<J, Args, H> {
    pub(crate) fn new(handler: H, options: JobOptions) -> Self {
        Self {
            #[cfg(feature = "postgres")]
            is_transacted: H::needs().contains(&TRANSACTIONS),
            handler,
            options,
            types: PhantomData,
        }
    }
}

impl<J: Job, Args: 'static, H: JobHandler<J, Args>> Runner for TypedRunner<J, Args, H> {
    fn run(&self, attempt: Attempt) -> LocalBoxFuture<'static, AttemptEnd> {
        match arguments::<J>(&attempt) {
            #[cfg(feature = "postgres")]
            Ok(job) if self.is_transacted => {
                let handler = self.handler.clone();
                let limit = self.options.limit(&attempt.job.spec);
                Box::pin(transaction::run(attempt, limit, async move |attempt| {
                    end_of::<J>(handler.call(job, &JobContext(attempt)).await)
                }))
            }
            Ok(job) => Box::pin(self.handler.call(job, &JobContext(attempt)).map(end_of::<J>)),
            Err(end) => Box::pin(std::future::ready(end)),
        }
    }

    fn timeout(&self, job: &JobSpec) -> Option<Duration> {
        #[cfg(feature = "postgres")]
        if self.is_transacted {
            // It begins with the transaction.
            return None;
        }
        self.options.limit(job)
    }

    fn retry_policy(&self) -> RetryPolicy {
        self.options.retry_policy()
    }

    fn backoff(&self, attempt: u32) -> Option<Duration> {
        self.options.own_backoff(attempt)
    }
}
