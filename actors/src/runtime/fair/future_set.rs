//! A collection of futures that tracks which of them have been woken, and in what order.

use std::collections::VecDeque;
use std::future::Future;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::task::{Context, Poll, Wake, Waker};
use std::time::{Duration, Instant};

use futures_util::task::AtomicWaker;

/// A set of tagged futures, with a queue of those that were woken.
pub(super) struct FutureSet<F, T = ()> {
    members: Vec<Option<FutureEntry<F, T>>>,
    free: Vec<usize>,
    len: usize,
    woken: Arc<WakeQueue<T>>,
}

struct FutureEntry<F, T> {
    future: Pin<Box<F>>,
    future_waker: Arc<FutureWaker<T>>,
}

/// The queue of woken futures, and the waker of the task that polls the set.
struct WakeQueue<T> {
    wakers: Mutex<VecDeque<Arc<FutureWaker<T>>>>,
    task: AtomicWaker,
    /// The origin of wake-up timestamps, or `None` if wake-ups are not timed.
    timed_since: Option<Instant>,
}

impl<T> WakeQueue<T> {
    fn wakers(&self) -> MutexGuard<'_, VecDeque<Arc<FutureWaker<T>>>> {
        self.wakers.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The waker of one future in the set.
pub(super) struct FutureWaker<T> {
    pub(super) tag: T,
    index: usize,
    /// Whether this waker is already in the wake queue.
    is_queued: AtomicBool,
    woken_ns: AtomicU64,
    wakes: AtomicU32,
    /// The wake queue, which is dropped with the set.
    woken: Weak<WakeQueue<T>>,
}

impl<T: Send + Sync + 'static> Wake for FutureWaker<T> {
    fn wake(self: Arc<Self>) {
        let Some(woken) = self.woken.upgrade() else { return };
        self.wakes.fetch_add(1, Ordering::Relaxed);
        if !self.is_queued.swap(true, Ordering::AcqRel) {
            if let Some(since) = woken.timed_since {
                let ns = u64::try_from(since.elapsed().as_nanos()).unwrap_or(u64::MAX);
                self.woken_ns.store(ns, Ordering::Relaxed);
            }
            woken.wakers().push_back(self);
            woken.task.wake();
        }
    }
}

/// The wake-ups of a future since its last poll.
#[derive(Clone, Copy, Debug)]
pub(super) struct WakeUps {
    pub(super) count: u32,
    /// The time since the first wake-up.
    pub(super) delay: Duration,
}

impl<F: Future, T: Send + Sync + 'static> FutureSet<F, T> {
    /// Creates an empty set. If `is_timed` is set, each wake-up costs a clock read.
    pub(super) fn new(is_timed: bool) -> Self {
        let woken = WakeQueue {
            wakers: Mutex::default(),
            task: AtomicWaker::new(),
            timed_since: is_timed.then(Instant::now),
        };
        Self { members: Vec::new(), free: Vec::new(), len: 0, woken: Arc::new(woken) }
    }

    pub(super) fn len(&self) -> usize {
        self.len
    }

    /// Adds a future, which counts as woken.
    pub(super) fn push(&mut self, tag: T, future: F) {
        let index = self.free.pop().unwrap_or(self.members.len());
        let future_waker = Arc::new(FutureWaker {
            tag,
            index,
            is_queued: AtomicBool::new(false),
            woken_ns: AtomicU64::new(0),
            wakes: AtomicU32::new(0),
            woken: Arc::downgrade(&self.woken),
        });
        let member =
            Some(FutureEntry { future: Box::pin(future), future_waker: future_waker.clone() });
        match self.members.get_mut(index) {
            Some(free) => *free = member,
            None => self.members.push(member),
        }
        self.len += 1;
        future_waker.wake();
    }

    /// Unregisters the task's waker while the task runs. Waking a running task would make the
    /// runtime poll it again immediately.
    pub(super) fn unregister_task(&self) {
        drop(self.woken.task.take());
    }

    /// Registers `waker` before the task sleeps. Returns `true` if a future is already woken.
    pub(super) fn register_task(&self, waker: &Waker) -> bool {
        self.woken.task.register(waker);
        let is_woken = !self.woken.wakers().is_empty();
        if is_woken {
            self.unregister_task();
        }
        is_woken
    }

    /// Pops the waker of the future that was woken first.
    pub(super) fn next_woken(&self) -> Option<Arc<FutureWaker<T>>> {
        self.woken.wakers().pop_front()
    }

    /// Replaces the contents of `wakers` with all queued wakers, in wake order.
    pub(super) fn take_woken(&self, wakers: &mut VecDeque<Arc<FutureWaker<T>>>) {
        wakers.clear();
        std::mem::swap(&mut *self.woken.wakers(), wakers);
    }

    /// Takes a future's wake-up statistics. Call this just before polling the future.
    pub(super) fn wake_ups(&self, future_waker: &FutureWaker<T>, now: Instant) -> WakeUps {
        let woken = Duration::from_nanos(future_waker.woken_ns.load(Ordering::Relaxed));
        let since = self.woken.timed_since.map(|since| since + woken);
        WakeUps {
            count: future_waker.wakes.swap(0, Ordering::Relaxed),
            delay: since.map_or(Duration::ZERO, |since| now.saturating_duration_since(since)),
        }
    }

    /// Polls the future that `future_waker` belongs to. Returns `None` if it is no longer in the set.
    pub(super) fn poll(&mut self, future_waker: &Arc<FutureWaker<T>>) -> Option<Poll<F::Output>> {
        // Allow the future to be queued again. The swap also makes the writes that preceded earlier
        // wake-ups visible to this poll.
        future_waker.is_queued.swap(false, Ordering::AcqRel);
        // A waker may outlive its future, whose index may since have been reused.
        let is_its =
            |member: &mut FutureEntry<F, T>| Arc::ptr_eq(&member.future_waker, future_waker);
        let index = self.members.get_mut(future_waker.index);
        let mut member = index.and_then(|index| index.take_if(is_its))?;
        // The future is removed while it is polled, so that it is not polled again after a panic.
        self.len -= 1;
        let waker = Waker::from(future_waker.clone());
        let output = member.future.as_mut().poll(&mut Context::from_waker(&waker));
        if output.is_pending() {
            self.members[future_waker.index] = Some(member);
            self.len += 1;
        } else {
            self.free.push(future_waker.index);
        }
        Some(output)
    }
}
