//! Makes arbitrary futures and streams consume tokio's cooperative scheduling budget.

use std::future::Future;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use futures_util::Stream;
use tokio::task::coop::{has_budget_remaining, poll_proceed};

/// A future or stream that consumes its task's cooperative budget. Created by
/// [`ChargedExt::charged`].
///
/// Tokio gives each task a budget of operations, and makes the task yield when the budget runs out.
/// Normally only tokio's own sockets, channels and timers consume it, so a task that does other
/// work can monopolize its thread. This wrapper makes any future or stream consume the budget too.
/// When the budget runs out, the wrapper returns `Pending` so that the task yields.
///
/// # Examples
///
/// ```
/// # use meshwork_actors::runtime::fair::ChargedExt;
/// // The task yields after about eight items.
/// let items = futures_util::stream::iter(0..1_000).charged(16);
/// ```
#[doc(alias = "coop")]
#[derive(Debug)]
pub struct Charged<T> {
    inner: Pin<Box<T>>,
    cost: u32,
}

/// An extension trait that wraps any future or stream in [`Charged`].
pub trait ChargedExt: Sized {
    /// Consumes `cost` units of the task's budget for each poll of a future, or each item of a
    /// stream.
    ///
    /// Tokio lets a task spend 128 units before the task has to yield. For comparison, a socket
    /// read costs one unit.
    fn charged(self, cost: u32) -> Charged<Self> {
        Charged { inner: Box::pin(self), cost }
    }
}

impl<T> ChargedExt for T {}

/// Consumes up to `cost` units of the task's remaining budget.
fn charge(cx: &mut Context<'_>, cost: u32) {
    for _ in 0..cost {
        // Check first, because `poll_proceed` wakes the task if the budget is exhausted.
        if has_budget_remaining()
            && let Poll::Ready(unit) = poll_proceed(cx)
        {
            unit.made_progress();
        }
    }
}

impl<F: Future> Future for Charged<F> {
    type Output = F::Output;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<F::Output> {
        // Only check the budget here. The cost is charged after the poll.
        drop(ready!(poll_proceed(cx)));
        let output = self.inner.as_mut().poll(cx);
        charge(cx, self.cost);
        output
    }
}

impl<S: Stream> Stream for Charged<S> {
    type Item = S::Item;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<S::Item>> {
        drop(ready!(poll_proceed(cx)));
        let item = ready!(self.inner.as_mut().poll_next(cx));
        charge(cx, self.cost);
        Poll::Ready(item)
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        self.inner.size_hint()
    }
}
