//! Middleware, which wraps each attempt of every handler.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::LocalBoxFuture;
use meshwork_actors::jobs::runner::{Attempt, HandlerRunner};
use meshwork_protocol::job::{AttemptEnd, HandlerRetries, JobSpec};

use super::context::JobContext;
use super::error::JobError;

/// Code that runs around each attempt, and can prevent it or change its error.
///
/// Register a middleware with [`MeshBuilder::wrap`](crate::MeshBuilder::wrap). The middleware runs
/// on the thread of an async handler and within that handler's timeout, so the handler sees any
/// task-local value that the middleware sets. To only observe attempts, including those that time
/// out or panic, use an [`AttemptHook`](crate::handlers::AttemptHook).
///
/// # Examples
///
/// ```
/// use meshwork::handlers::{Middleware, Next};
/// use meshwork::prelude::*;
///
/// tokio::task_local!(static LOCALE: String);
///
/// struct Localized;
///
/// impl Middleware for Localized {
///     async fn around(&self, cx: &JobContext, next: Next<'_>) -> Result<(), JobError> {
///         LOCALE.scope(cx.metadata("locale").unwrap_or("en").into(), next.run()).await
///     }
/// }
///
/// let node = Mesh::builder("worker-1").wrap(Localized);
/// ```
#[doc(alias = "interceptor")]
pub trait Middleware: Send + Sync + 'static {
    /// Runs one attempt, by awaiting [`Next::run`].
    ///
    /// An error that you return ends the attempt, unless the job is suspended by a sleep or a wait, or
    /// has already committed its result. Returning `Ok` keeps the handler's result or error.
    fn around(&self, cx: &JobContext, next: Next<'_>)
    -> impl Future<Output = Result<(), JobError>>;
}

/// The handler of an attempt, inside any further [`Middleware`].
pub struct Next<'a> {
    runner: &'a dyn HandlerRunner,
    attempt: Attempt,
    end: &'a mut Option<AttemptEnd>,
}

impl Next<'_> {
    /// Runs the handler.
    ///
    /// # Errors
    /// Returns the handler's error, or a [snooze](JobError::is_snooze) if the job is suspended.
    pub async fn run(self) -> Result<(), JobError> {
        JobError::of_end(self.end.insert(self.runner.run(self.attempt).await)).map_or(Ok(()), Err)
    }
}

impl fmt::Debug for Next<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Next").finish_non_exhaustive()
    }
}

/// A function that runs an attempt by calling the runner that it wraps.
pub(crate) type Layer = Arc<
    dyn Fn(Arc<dyn HandlerRunner>, Attempt) -> LocalBoxFuture<'static, AttemptEnd> + Send + Sync,
>;

pub(crate) fn layer(middleware: impl Middleware) -> Layer {
    let middleware = Arc::new(middleware);
    Arc::new(move |runner, attempt| {
        let (middleware, cx) = (middleware.clone(), JobContext(attempt.clone()));
        Box::pin(async move {
            let mut end = None;
            let returned =
                middleware.around(&cx, Next { runner: &*runner, attempt, end: &mut end }).await;
            match (cx.verdict().map_or(returned, Err), end) {
                (Ok(()), Some(end)) | (_, Some(end @ AttemptEnd::Recorded(_))) => end,
                (Err(error), Some(end)) if JobError::of_end(&end).as_ref() == Some(&error) => end,
                (Err(error), _) => error.into_end(),
                (Ok(()), None) => AttemptEnd::Permanent(
                    "a middleware returned Ok without the handler's result; await Next::run, or \
                     return an error"
                        .into(),
                ),
            }
        })
    })
}

/// A runner inside a [`Layer`].
pub(crate) struct Wrapped(pub(crate) Arc<dyn HandlerRunner>, pub(crate) Layer);

impl HandlerRunner for Wrapped {
    fn run(&self, attempt: Attempt) -> LocalBoxFuture<'static, AttemptEnd> {
        self.1(self.0.clone(), attempt)
    }

    fn timeout(&self, job: &JobSpec) -> Option<Duration> {
        self.0.timeout(job)
    }

    fn retries(&self) -> HandlerRetries {
        self.0.retries()
    }

    fn backoff(&self, attempt: u32) -> Option<Duration> {
        self.0.backoff(attempt)
    }

    fn version(&self) -> u32 {
        self.0.version()
    }
}
