//! Suspends a handler that is in a sleep or a wait, by dropping its future.
//!
//! The sleep stays pending, so the handler gets no error that it could ignore. A sleep that is polled
//! outside of the handler's future, as in a spawned task, would never be dropped. It returns the
//! snooze instead, which then also replaces the handler's result.

use std::future::{pending, poll_fn};
use std::pin::pin;
use std::sync::Mutex;
use std::task::Poll;
use std::time::Duration;

use actix_rt::time::sleep;
use meshwork_actors::runtime::clock::Clock;
use meshwork_protocol::jobs::steps::Journal;
use meshwork_protocol::store::limits::{SUSPEND_GRACE, WAIT_POLL_EVERY};
use meshwork_protocol::store::mailbox::Source;

use super::running::{lock, suspension};
use super::scope::Scope;
use crate::handler::progress::ProgressBoard;
use crate::handler::{JobContext, JobError};

/// Polls a handler until it returns or has to be suspended.
pub(crate) async fn supervise<T>(
    cx: JobContext,
    handler: impl Future<Output = Result<T, JobError>> + Unpin,
) -> Result<T, JobError> {
    let returned = {
        let mut handler = pin!(Scope::of_handler(&cx).enter(handler));
        let _waits = KeepWaits(&cx);
        let supervised = poll_fn(|task| {
            // A sleep in another task may have suspended the job since the last poll.
            if let Some(snooze) = suspension(&cx) {
                return Poll::Ready(Err(snooze));
            }
            let polled = handler.as_mut().poll(task);
            suspension(&cx).map_or(polled, |snooze| Poll::Ready(Err(snooze)))
        });
        supervised.await
    };
    // The store takes the progress of a running job only.
    if returned.as_ref().is_err_and(JobError::is_snooze)
        && let Some(board) = cx.0.extensions.get::<ProgressBoard>()
    {
        Box::pin(board.flush(cx.0.job.claim())).await;
    }
    returned
}

/// Keeps the waits of a handler that is about to be dropped, so that a timeout becomes their snooze.
struct KeepWaits<'a>(&'a JobContext);

impl Drop for KeepWaits<'_> {
    fn drop(&mut self) {
        self.0.0.steps.get().into_iter().for_each(|journal| lock(journal).suspend());
    }
}

/// Waits for the rest of a stored sleep, or until a wait for `sources` should be polled again. Usually
/// the handler is dropped before this returns.
pub(super) async fn wait(
    cx: &JobContext,
    name: &str,
    left: Duration,
    sources: Vec<Source>,
) -> Result<(), JobError> {
    let journal = cx.0.steps.get().expect("the step has loaded the journal");
    let (scope, is_sleep) = (Scope::current(cx), sources.is_empty());
    if scope.as_ref().is_some_and(|scope| scope.is_racing) {
        sleep(left).await;
        return Ok(());
    }
    let within = scope.as_ref().map(|scope| scope.steps.clone());
    lock(journal).wait(Clock.now(), name, left, within.unwrap_or_default(), sources);
    let _waiting = Waiting { journal, name };
    if scope.is_none() {
        lock(journal).suspend();
        suspension(cx).map_or(Ok(()), Err)?;
    }
    // A handler that is suspended at once needs no timer, and its test no runtime.
    tokio::task::yield_now().await;
    sleep(left.min(if is_sleep { SUSPEND_GRACE } else { WAIT_POLL_EVERY })).await;
    if is_sleep && left > SUSPEND_GRACE {
        lock(journal).suspend();
        pending::<()>().await;
    }
    Ok(())
}

/// Withdraws a wait that is over, or that the handler has dropped.
struct Waiting<'a> {
    journal: &'a Mutex<Journal>,
    name: &'a str,
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        lock(self.journal).end_wait(self.name);
    }
}
