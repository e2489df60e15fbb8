//! Task-local information about the current poll of a handler.

use std::cell::Cell;
use std::future::poll_fn;
use std::pin::pin;
use std::task::Poll;

use meshwork_protocol::flow::Origin;

struct CurrentPoll {
    /// The origin to assign to newly created errors.
    origin: Cell<Origin>,
    is_probe: bool,
}

tokio::task_local!(static POLLING: CurrentPoll);

/// Runs one poll of a handler. A *probe* is an extra poll that finds out whether the handler awaits
/// anything other than its steps.
pub(super) fn scope<T>(is_probe: bool, poll: impl FnOnce() -> T) -> T {
    POLLING.sync_scope(CurrentPoll { origin: Cell::default(), is_probe }, poll)
}

pub(super) fn is_probe() -> bool {
    POLLING.try_with(|it| it.is_probe).unwrap_or(false)
}

pub(super) fn origin() -> Origin {
    POLLING.try_with(|it| it.origin.get()).unwrap_or_default()
}

pub(super) fn set_origin(origin: Origin) {
    let _ = POLLING.try_with(|it| it.origin.set(origin));
}

/// Skips polling `future` during a probe. Otherwise `future` would count as awaited outside a step,
/// and would delay a suspension.
pub(super) async fn hide_from_probes(future: impl Future<Output = ()>) {
    let (mut future, mut has_waker) = (pin!(future), false);
    poll_fn(|task| {
        if std::mem::replace(&mut has_waker, true) && is_probe() {
            return Poll::Pending;
        }
        future.as_mut().poll(task)
    })
    .await;
}
