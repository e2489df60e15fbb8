//! Task-local information about the current poll of a flow's handler.

use std::future::poll_fn;
use std::pin::pin;
use std::task::Poll;

tokio::task_local!(static IS_PROBE: bool);

/// Runs one poll of a handler. A *probe* is an extra poll that finds out whether the handler awaits
/// anything other than its steps.
pub(crate) fn scope<T>(is_probe: bool, poll: impl FnOnce() -> T) -> T {
    IS_PROBE.sync_scope(is_probe, poll)
}

pub(crate) fn is_probe() -> bool {
    IS_PROBE.try_with(|it| *it).unwrap_or(false)
}

/// Skips polling `future` during a probe. Otherwise `future` would count as awaited outside a step,
/// and would delay a suspension.
pub(crate) async fn hide_from_probes(future: impl Future<Output = ()>) {
    let (mut future, mut has_waker) = (pin!(future), false);
    poll_fn(|task| {
        if std::mem::replace(&mut has_waker, true) && is_probe() {
            return Poll::Pending;
        }
        future.as_mut().poll(task)
    })
    .await;
}
