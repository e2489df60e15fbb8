//! Spawns tasks on the current arbiter, and joins futures, with little generic code.

use std::future::poll_fn;
use std::task::Poll;

use actix::dev::{MessageResponse, OneshotSender};
use actix::{Actor, Message};
use actix_rt::System;
use actix_rt::task::JoinHandle;
use futures_util::future::{BoxFuture, LocalBoxFuture, maybe_done};
use tokio::runtime::Handle;

/// Spawns `future` on the current arbiter.
///
/// Use this instead of [`actix_rt::spawn`], which compiles over a hundred functions for each type
/// of future. This function boxes the future, so that all tasks share one copy of those functions.
///
/// # Panics
///
/// Panics if called outside an arbiter.
#[inline]
#[track_caller]
pub fn spawn(future: impl Future<Output = ()> + 'static) -> JoinHandle<()> {
    spawn_boxed(Box::pin(future))
}

#[inline(never)]
#[track_caller]
fn spawn_boxed(future: LocalBoxFuture<'static, ()>) -> JoinHandle<()> {
    actix_rt::spawn(future)
}

/// Spawns `future` on the current arbiter, or else on the current tokio runtime.
///
/// Use this for a task that must outlive the attempt that starts it. A test may run attempts
/// without an arbiter, on a temporary `LocalSet` whose tasks are dropped with it.
///
/// # Panics
///
/// Panics if called outside a tokio runtime.
#[track_caller]
pub fn spawn_anywhere(future: impl Future<Output = ()> + Send + 'static) -> JoinHandle<()> {
    let future: BoxFuture<'static, ()> = Box::pin(future);
    if System::is_registered() { spawn_boxed(future) } else { Handle::current().spawn(future) }
}

/// A handler's response that runs as a task, even if the caller stops waiting.
///
/// It behaves like actix's `ResponseFuture`, but uses [`spawn`]. That matters for generic messages,
/// whose handlers are compiled in the application, once for each job type.
pub struct SpawnedResponse<T>(LocalBoxFuture<'static, T>);

impl<T> SpawnedResponse<T> {
    pub(crate) fn new(future: impl Future<Output = T> + 'static) -> Self {
        Self(Box::pin(future))
    }
}

impl<A: Actor, M: Message> MessageResponse<A, M> for SpawnedResponse<M::Result> {
    fn handle(self, _: &mut A::Context, caller: Option<OneshotSender<M::Result>>) {
        spawn(async move {
            let response = self.0.await;
            if let Some(caller) = caller {
                // Sending fails if the caller has given up, which is harmless.
                drop(caller.send(response));
            }
        });
    }
}

/// Waits for all `futures`, and returns their outputs in order.
///
/// Each wake-up polls every unfinished future, as `join_all` does for up to 30 futures. `join_all`
/// also compiles a task queue for larger numbers, which this function avoids.
pub fn join_few<F: Future>(
    futures: &mut dyn Iterator<Item = F>,
) -> impl Future<Output = Vec<F::Output>> + use<F> {
    let mut all = Vec::new();
    for future in futures {
        all.push(Box::pin(maybe_done(future)));
    }
    poll_fn(move |cx| {
        let mut are_done = true;
        for future in &mut all {
            are_done &= future.as_mut().poll(cx).is_ready();
        }
        if !are_done {
            return Poll::Pending;
        }
        Poll::Ready(all.iter_mut().filter_map(|future| future.as_mut().take_output()).collect())
    })
}
