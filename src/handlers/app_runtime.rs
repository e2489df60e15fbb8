//! Runs the futures of handlers and requests on the application's tokio runtime.

use std::future::poll_fn;
use std::panic::resume_unwind;
use std::pin::pin;
use std::task::{Context, Poll, Waker};

use futures_util::FutureExt;
use meshwork_actors::jobs::attempt_log::{self, AttemptLog};
use meshwork_actors::runtime::work::WORK;
use tokio::runtime::Handle;
use tokio::sync::watch;
use tracing::Instrument;

use super::error::JobError;

/// A handle to the application's tokio runtime, which outlives the node and any HTTP workers.
///
/// Handlers run on the node's own single-threaded runtimes. Use [`run`](Self::run) for code that
/// needs the application's runtime instead. If an actix-web request opens connections that jobs
/// also need, use [`enter`](Self::enter) to keep those connections alive. The handle is cheap to
/// clone.
///
/// # Examples
///
/// ```
/// use meshwork::{AppRuntime, prelude::*};
/// # #[derive(serde::Serialize, serde::Deserialize)] struct Compress(String);
/// # impl Job for Compress { const NAME: &'static str = "compress"; type Output = usize; }
///
/// async fn compress(Compress(text): Compress) -> Result<usize, JobError> {
///     Ok(tokio::task::block_in_place(|| text.len()))
/// }
///
/// # async fn example() {
/// let runtime = AppRuntime::current();
/// let node = Mesh::builder("worker-1").job(move |job: Compress| runtime.run(compress(job)));
/// # }
/// ```
#[doc(alias = "tokio", alias = "block_in_place")]
#[derive(Clone, Debug)]
pub struct AppRuntime(Handle);

impl AppRuntime {
    /// Returns the runtime of the caller. Call this in `main`.
    ///
    /// # Panics
    /// Panics outside a tokio runtime.
    #[track_caller]
    pub fn current() -> Self {
        Self(Handle::current())
    }

    /// Runs `work` as a task of this runtime, and returns its result. A panic is passed on to the caller.
    ///
    /// Unlike a task from `tokio::spawn`, this task remains part of the calling attempt. It has the
    /// attempt's span and log, and can enqueue jobs during a shutdown. It is polled only after each
    /// poll of its caller, so a timeout, a cancellation or an expired lease stops it at its next
    /// `.await`.
    ///
    /// In a flow, call this inside a [step](crate::flows::FlowContext::step). Your own
    /// task-local values are not passed on.
    ///
    /// # Errors
    /// Returns the error of `work`, or a retryable error if the runtime has shut down.
    ///
    /// # Cancel safety
    /// If you drop the future, the task drops `work`. A poll that has begun runs to its end first.
    pub fn run<T, F>(&self, work: F) -> impl Future<Output = Result<T, JobError>> + Send + use<T, F>
    where
        T: Send + 'static,
        F: Future<Output = Result<T, JobError>> + Send + 'static,
    {
        let runtime = self.0.clone();
        async move {
            let work = attempt_log::CURRENT.scope(AttemptLog::current(), work.in_current_span());
            let work = match WORK.try_with(Clone::clone) {
                Ok(job) => WORK.scope(job, work).left_future(),
                Err(_) => work.right_future(),
            };
            let (caller, polls) = watch::channel(Waker::noop().clone());
            let mut task = runtime.spawn(follow(polls, work));
            let joined = poll_fn(|cx| {
                caller.send_replace(cx.waker().clone());
                task.poll_unpin(cx)
            });
            match joined.await {
                Ok(Some(result)) => result,
                Err(error) if error.is_panic() => resume_unwind(error.into_panic()),
                _ => Err(JobError::retry(
                    "the application's runtime has shut down; shut the node down before main returns",
                )),
            }
        }
    }

    /// Polls `future` on the caller's thread, but attaches the sockets, timers and `tokio::spawn`
    /// tasks that it creates to this runtime.
    ///
    /// A connection works only while the runtime that opened it is running. Each worker of
    /// actix-web has a runtime that ends with the server, and [`Mesh::serve`](crate::Mesh::serve)
    /// cannot always finish the node's work before the server ends. If requests share a pool with
    /// handlers, wrap the requests in this method.
    ///
    /// # Examples
    ///
    /// ```
    /// use actix_web::{App, HttpServer, dev::Service};
    ///
    /// # async fn example() {
    /// let runtime = meshwork::AppRuntime::current();
    /// let server = HttpServer::new(move || {
    ///     let runtime = runtime.clone();
    ///     App::new().wrap_fn(move |request, next| runtime.enter(next.call(request)))
    /// });
    /// # }
    /// ```
    pub fn enter<F: Future>(&self, future: F) -> impl Future<Output = F::Output> + use<F> {
        let (runtime, mut future) = (self.0.clone(), Box::pin(future));
        poll_fn(move |cx| {
            let _entered = runtime.enter();
            future.as_mut().poll(cx)
        })
    }
}

impl From<Handle> for AppRuntime {
    fn from(runtime: Handle) -> Self {
        Self(runtime)
    }
}

/// Polls `work` with the caller's waker, once after each poll of the caller. Every wake-up
/// therefore goes through the node's lease check. Returns `None` if the caller is gone.
async fn follow<F: Future>(mut polls: watch::Receiver<Waker>, work: F) -> Option<F::Output> {
    let mut work = pin!(work);
    // Also call `has_changed`, which fails once the caller is gone. `changed` alone would still
    // succeed if the caller polled just before it was dropped.
    while polls.changed().await.is_ok() && polls.has_changed().is_ok() {
        let waker = polls.borrow_and_update().clone();
        if let Poll::Ready(output) = work.as_mut().poll(&mut Context::from_waker(&waker)) {
            return Some(output);
        }
    }
    None
}
