//! [`TenantSet`], a set of futures that share one budget.

use std::fmt;
use std::future::Future;
use std::pin::Pin;
use std::task::{Context, Poll};

use futures_util::Stream;
use tokio::task::coop::{has_budget_remaining, poll_proceed};

use super::budget::{Budget, SliceOutcome, Streak, TimeSlice, defer};
use super::future_set::FutureSet;

/// A set of futures that share one scheduling budget, such as the connections of one tenant.
///
/// The set is a stream of the futures' outputs, in completion order. It polls only futures that
/// were woken, in the order in which they were woken.
///
/// The set yields to timers, sockets and other tasks when it has spent its own [`Budget`] or
/// tokio's cooperative budget. Each poll consumes one unit of the cooperative budget. Both budgets
/// apply to the whole set, so a tenant gets no extra time by opening more connections. Even if
/// 2,000 futures wake at once, other tasks wait only until one budget is spent.
///
/// In contrast, `FuturesUnordered` keeps polling every woken future after the cooperative budget is
/// exhausted, even though their sockets can then only return `Pending`.
///
/// The stream yields `None` while the set is empty, and resumes if you push another future. The
/// caller of [`push`](Self::push) must make sure that the stream is polled again.
///
/// # Examples
///
/// ```
/// # use meshwork_actors::runtime::fair::TenantSet;
/// use futures_util::StreamExt;
///
/// # actix::System::new().block_on(async {
/// let mut set: TenantSet<_> = (1..=3).map(|n| async move { n * 10 }).collect();
/// while let Some(output) = set.next().await {
///     println!("{output}");
/// }
/// # });
/// ```
#[doc(alias = "FuturesUnordered")]
pub struct TenantSet<F: Future> {
    futures: FutureSet<F>,
    slice: TimeSlice,
    streak: Streak,
}

impl<F: Future> TenantSet<F> {
    /// Creates an empty set with the default [`Budget`].
    pub fn new() -> Self {
        Self::with_budget(Budget::default())
    }

    /// Creates an empty set that limits each time slice to `budget`.
    pub fn with_budget(budget: Budget) -> Self {
        Self {
            futures: FutureSet::new(false),
            slice: TimeSlice::new(budget),
            streak: Streak::new(budget),
        }
    }

    /// Returns the number of futures in the set.
    pub fn len(&self) -> usize {
        self.futures.len()
    }

    /// Returns `true` if the set contains no futures.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Adds a future to the set. The future makes progress only while the set is polled.
    pub fn push(&mut self, future: F) {
        self.futures.push((), future);
    }
}

impl<F: Future> Stream for TenantSet<F> {
    type Item = F::Output;

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<F::Output>> {
        let this = self.get_mut();
        if this.is_empty() {
            return Poll::Ready(None);
        }
        this.futures.unregister_task();
        // A time slice spans several calls, and ends only when the stream returns `Pending`.
        if !this.slice.is_running() {
            if this.streak.yield_if_spent(cx) {
                return Poll::Pending;
            }
            this.slice.begin();
        }
        loop {
            if this.slice.is_spent() || !has_budget_remaining() {
                this.streak.add(SliceOutcome { is_spent: true, ..this.slice.end() });
                defer(cx);
                return Poll::Pending;
            }
            let Some(call) = this.futures.next_woken() else {
                if this.futures.register_task(cx.waker()) {
                    continue;
                }
                this.streak.add(this.slice.end());
                return Poll::Pending;
            };
            this.slice.step();
            if let Poll::Ready(unit) = poll_proceed(cx) {
                unit.made_progress();
            }
            if let Some(Poll::Ready(output)) = this.futures.poll(&call) {
                return Poll::Ready(Some(output));
            }
        }
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        (self.len(), Some(self.len()))
    }
}

impl<F: Future> Default for TenantSet<F> {
    fn default() -> Self {
        Self::new()
    }
}

impl<F: Future> Extend<F> for TenantSet<F> {
    fn extend<I: IntoIterator<Item = F>>(&mut self, futures: I) {
        futures.into_iter().for_each(|future| self.push(future));
    }
}

impl<F: Future> FromIterator<F> for TenantSet<F> {
    fn from_iter<I: IntoIterator<Item = F>>(futures: I) -> Self {
        let mut set = Self::new();
        set.extend(futures);
        set
    }
}

impl<F: Future> fmt::Debug for TenantSet<F> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TenantSet").field("len", &self.len()).finish_non_exhaustive()
    }
}
