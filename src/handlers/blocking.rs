//! Blocking job handlers, which run on a thread pool so that they cannot stall async handlers.

use std::marker::PhantomData;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use futures_util::future::LocalBoxFuture;
use meshwork_actors::jobs::attempt::timed;
use meshwork_actors::jobs::attempt_log::{self, AttemptLog};
use meshwork_actors::jobs::messages::ThreadsHandle;
use meshwork_actors::jobs::runner::{Attempt, HandlerRunner};
use meshwork_actors::request::enqueue::Job;
use meshwork_actors::runtime::fair::BlockingPool;
use meshwork_actors::runtime::weights::TenantWeights;
use meshwork_actors::runtime::work::WORK;
use meshwork_protocol::job::{AttemptEnd, Claim, HandlerRetries, JobSpec};
use tokio::sync::oneshot;

use super::context::{DataType, JobContext, arguments, checked_end_of};
use super::error::JobError;
use super::not_started::not_started;
use super::options::JobOptions;
use super::signature::{Arguments, Function};

/// A synchronous function that runs jobs of one type on a pool thread, which it may block.
///
/// This trait is implemented for every function that takes the job, then up to five arguments that
/// implement [`FromAttempt`](super::FromAttempt), and returns `Result<J::Output, JobError>`. Register
/// the function with [`MeshBuilder::job_blocking`](crate::MeshBuilder::job_blocking).
pub trait BlockingHandler<J: Job, Args>: Clone + Send + Sync + 'static {
    /// Returns the shared data types that the handler's arguments require. See
    /// [`FromAttempt::needs`](super::FromAttempt::needs).
    fn needs() -> Vec<DataType>;

    /// Extracts the handler's arguments from `cx` and runs one attempt of `job`.
    ///
    /// # Errors
    /// Returns the handler's error, or the error of an argument that could not be extracted.
    fn call(&self, job: J, cx: &JobContext) -> Result<J::Output, JobError>;
}

impl<J, Args, F> BlockingHandler<J, Args> for F
where
    F: Function<J, Args, Returned = Result<J::Output, JobError>> + Clone + Send + Sync + 'static,
    J: Job,
    Args: Arguments,
{
    fn needs() -> Vec<DataType> {
        Args::needs()
    }

    fn call(&self, job: J, cx: &JobContext) -> Result<J::Output, JobError> {
        self.apply(job, Args::extract(cx)?)
    }
}

/// A node's thread pool for blocking handlers, and the tenants' weights in it.
#[derive(Clone)]
pub(crate) struct Threads {
    pub(crate) pool: BlockingPool,
    pub(crate) weights: Arc<TenantWeights>,
}

pub(crate) struct BlockingRunner<J, Args, H> {
    handler: H,
    options: JobOptions,
    threads: Threads,
    types: PhantomData<fn() -> (J, Args)>,
}

impl<J: Job, Args, H: BlockingHandler<J, Args>> BlockingRunner<J, Args, H> {
    pub(crate) fn new(handler: H, options: JobOptions, threads: Threads) -> Self {
        Self { handler, options, threads, types: PhantomData }
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum ThreadState {
    Queued,
    Running,
    /// The future was dropped while the handler ran.
    Abandoned,
    Over,
}

/// Tells the executor for how long a handler keeps its thread after the attempt has given up on it.
/// The thread and the future that awaits it each hold one.
struct ThreadUse {
    state: Arc<Mutex<ThreadState>>,
    executor: Option<Arc<ThreadsHandle>>,
    claim: Claim,
    is_thread: bool,
}

impl ThreadUse {
    /// Returns the parts for the thread and for the future.
    fn of(attempt: &Attempt) -> [Self; 2] {
        let state = Arc::new(Mutex::new(ThreadState::Queued));
        [true, false].map(|is_thread| Self {
            state: state.clone(),
            executor: attempt.extensions.get(),
            claim: attempt.job.claim(),
            is_thread,
        })
    }

    /// Returns `false` if nothing awaits the handler any more.
    fn begin(&self) -> bool {
        let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        if *state == ThreadState::Queued {
            *state = ThreadState::Running;
        }
        *state == ThreadState::Running
    }
}

impl Drop for ThreadUse {
    fn drop(&mut self) {
        // The lock keeps the two reports in order.
        let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        let was_abandoned = *state == ThreadState::Abandoned;
        let is_abandoned = *state == ThreadState::Running && !self.is_thread;
        *state = if is_abandoned { ThreadState::Abandoned } else { ThreadState::Over };
        if let Some(executor) = self.executor.as_ref().filter(|_| was_abandoned || is_abandoned) {
            executor.abandoned(self.claim, is_abandoned);
        }
    }
}

/// Awaits a blocking handler. `begun` fires when a thread starts the handler, and only then does
/// the timeout start. If the handler never starts, `run` returns the reason.
async fn run_in_thread(
    begun: oneshot::Receiver<()>,
    at_most_once: bool,
    limit: Option<Duration>,
    run: impl Future<Output = Result<AttemptEnd, String>>,
) -> AttemptEnd {
    if begun.await.is_err() {
        return not_started(at_most_once, run.await.err().unwrap_or_default());
    }
    timed(limit, run).await
}

impl<J: Job, Args: 'static, H: BlockingHandler<J, Args>> HandlerRunner
    for BlockingRunner<J, Args, H>
{
    fn run(&self, attempt: Attempt) -> LocalBoxFuture<'static, AttemptEnd> {
        let (handler, tenant) = (self.handler.clone(), attempt.job.spec.tenant.clone());
        let weight = self.threads.weights.of(&tenant);
        let limit = self.options.limit(&attempt.job.spec);
        let at_most_once = attempt.job.spec.terms.at_most_once;
        let (begins, begun) = oneshot::channel();
        let log = AttemptLog::current();
        let threads = attempt
            .job
            .spec
            .terms
            .has_key()
            .then(|| attempt.steps.threads.get_or_init(Arc::default));
        let key_held = threads.map(|it| it.clone().try_read_owned());
        let [thread, awaited] = ThreadUse::of(&attempt);
        let run = self.threads.pool.run(tenant, weight, move || {
            let _key_held = key_held;
            if !thread.begin() {
                return AttemptEnd::Cancelled;
            }
            // Ignore the error, because the attempt may have been dropped in the meantime.
            let _ = begins.send(());
            attempt_log::CURRENT.sync_scope(log, || {
                let cx = JobContext(attempt);
                let call =
                    |job: J| WORK.sync_scope(Some(cx.0.job.clone()), || handler.call(job, &cx));
                arguments::<J>(&cx.0)
                    .map_or_else(|end| end, |job| checked_end_of::<J>(&cx, call(job)))
            })
        });
        Box::pin(async move {
            let _awaited = awaited;
            run_in_thread(begun, at_most_once, limit, run).await
        })
    }

    fn timeout(&self, _: &JobSpec) -> Option<Duration> {
        None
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

#[cfg(test)]
mod tests {
    use std::future::ready;

    use super::*;

    #[test_macros::actix]
    async fn blocking_job_loses_no_attempt_if_no_thread_is_available() {
        let end = |at_most_once| {
            let (begins, begun) = oneshot::channel();
            // The pool drops queued functions like this if it cannot start a thread.
            drop(begins);
            run_in_thread(begun, at_most_once, None, ready(Err("no thread".into())))
        };
        let (text, pause) = ("no thread".to_owned(), Duration::from_secs(1));
        assert_eq!(
            end(false).await,
            AttemptEnd::NotStarted { error: text.clone(), delay: pause, kind: None }
        );
        assert_eq!(end(true).await, AttemptEnd::Retry { error: text, after: None });
    }

    #[test_macros::actix]
    async fn panic_in_started_handler_ends_the_attempt_as_panicked() {
        let (begins, begun) = oneshot::channel();
        begins.send(()).unwrap();
        let end = run_in_thread(begun, false, None, ready(Err("unlucky".into()))).await;
        assert_eq!(end, AttemptEnd::panicked("unlucky".into()));
    }
}
