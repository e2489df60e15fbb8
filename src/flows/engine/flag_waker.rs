//! A waker that remembers whether it was woken.

use std::future::poll_fn;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker};

use futures_util::task::AtomicWaker;
use meshwork_protocol::flow::OutsideAwaits;

#[derive(Default)]
pub(super) struct FlagWaker {
    is_woken: AtomicBool,
    listener: AtomicWaker,
}

impl FlagWaker {
    pub(super) fn new() -> Arc<Self> {
        Arc::default()
    }

    /// Returns a new waker that also wakes this one.
    pub(super) fn relay(self: &Arc<Self>) -> Arc<Self> {
        let relay = Self::new();
        relay.listener.register(&self.clone().into());
        relay
    }

    /// Returns `true` if `waker` was created from `self`. `Waker::will_wake` can return a false
    /// negative.
    pub(super) fn is(&self, waker: &Waker) -> bool {
        std::ptr::addr_eq(waker.data(), self)
    }

    /// Determines whether a handler awaits anything outside its steps. `self` must be a new waker
    /// with which the handler was polled once. `steps` are the wakers taken from the handler's
    /// steps, so the caller must poll the handler again to restore them.
    pub(super) fn outside_awaits(self: &Arc<Self>, mut steps: Vec<Waker>) -> OutsideAwaits {
        let has_woken_itself = self.is_woken();
        steps.retain(|waker| !self.is(waker));
        let is_hidden = !steps.is_empty();
        steps.into_iter().for_each(Waker::wake);
        match is_hidden {
            _ if has_woken_itself || Arc::strong_count(self) > 1 => OutsideAwaits::Present,
            true => OutsideAwaits::Hidden,
            false => OutsideAwaits::Absent,
        }
    }

    /// Unregisters the task that last called [`poll_woken`](Self::poll_woken), so that the next
    /// wake only sets the flag.
    pub(super) fn forget_listener(&self) {
        self.listener.take();
    }

    pub(super) fn reset(&self) {
        self.is_woken.store(false, Ordering::SeqCst);
    }

    pub(super) fn is_woken(&self) -> bool {
        self.is_woken.load(Ordering::SeqCst)
    }

    pub(super) fn poll_woken(&self, task: &Context<'_>) -> Poll<()> {
        self.listener.register(task.waker());
        if self.is_woken() { Poll::Ready(()) } else { Poll::Pending }
    }

    /// Lets other tasks run. Unlike tokio's `yield_now`, this does not wait for the runtime to poll
    /// for I/O.
    pub(super) async fn yield_now() {
        let mut has_yielded = false;
        poll_fn(|task| {
            if std::mem::replace(&mut has_yielded, true) {
                return Poll::Ready(());
            }
            task.waker().wake_by_ref();
            Poll::Pending
        })
        .await;
    }
}

impl Wake for FlagWaker {
    fn wake(self: Arc<Self>) {
        self.is_woken.store(true, Ordering::SeqCst);
        self.listener.wake();
    }
}
