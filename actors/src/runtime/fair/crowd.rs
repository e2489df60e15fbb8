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
pub(super) struct Crowd<F, T = ()> {
    members: Vec<Option<Member<F, T>>>,
    free: Vec<usize>,
    len: usize,
    woken: Arc<Woken<T>>,
}

struct Member<F, T> {
    future: Pin<Box<F>>,
    call: Arc<Call<T>>,
}

/// The queue of woken futures, and the waker of the task that polls the set.
struct Woken<T> {
    calls: Mutex<VecDeque<Arc<Call<T>>>>,
    task: AtomicWaker,
    /// The origin of wake-up timestamps, or `None` if wake-ups are not timed.
    timed_since: Option<Instant>,
}

impl<T> Woken<T> {
    fn calls(&self) -> MutexGuard<'_, VecDeque<Arc<Call<T>>>> {
        self.calls.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The waker of one future in the set.
pub(super) struct Call<T> {
    pub(super) tag: T,
    place: usize,
    /// Whether this waker is already in the wake queue.
    is_queued: AtomicBool,
    woken_ns: AtomicU64,
    wakes: AtomicU32,
    /// The wake queue, which is dropped with the set.
    woken: Weak<Woken<T>>,
}

impl<T: Send + Sync + 'static> Wake for Call<T> {
    fn wake(self: Arc<Self>) {
        let Some(woken) = self.woken.upgrade() else { return };
        self.wakes.fetch_add(1, Ordering::Relaxed);
        if !self.is_queued.swap(true, Ordering::AcqRel) {
            if let Some(since) = woken.timed_since {
                let ns = u64::try_from(since.elapsed().as_nanos()).unwrap_or(u64::MAX);
                self.woken_ns.store(ns, Ordering::Relaxed);
            }
            woken.calls().push_back(self);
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

impl<F: Future, T: Send + Sync + 'static> Crowd<F, T> {
    /// Creates an empty set. If `is_timed` is set, each wake-up costs a clock read.
    pub(super) fn new(is_timed: bool) -> Self {
        let woken = Woken {
            calls: Mutex::default(),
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
        let place = self.free.pop().unwrap_or(self.members.len());
        let call = Arc::new(Call {
            tag,
            place,
            is_queued: AtomicBool::new(false),
            woken_ns: AtomicU64::new(0),
            wakes: AtomicU32::new(0),
            woken: Arc::downgrade(&self.woken),
        });
        let member = Some(Member { future: Box::pin(future), call: call.clone() });
        match self.members.get_mut(place) {
            Some(free) => *free = member,
            None => self.members.push(member),
        }
        self.len += 1;
        call.wake();
    }

    /// Unregisters the task's waker while the task runs. Waking a running task would make the
    /// runtime poll it again immediately.
    pub(super) fn is_awake(&self) {
        drop(self.woken.task.take());
    }

    /// Registers `waker` before the task sleeps. Returns `true` if a future is already woken.
    pub(super) fn sleeps(&self, waker: &Waker) -> bool {
        self.woken.task.register(waker);
        let is_woken = !self.woken.calls().is_empty();
        if is_woken {
            self.is_awake();
        }
        is_woken
    }

    /// Pops the waker of the future that was woken first.
    pub(super) fn next_woken(&self) -> Option<Arc<Call<T>>> {
        self.woken.calls().pop_front()
    }

    /// Replaces the contents of `calls` with all queued wakers, in wake order.
    pub(super) fn take_woken(&self, calls: &mut VecDeque<Arc<Call<T>>>) {
        calls.clear();
        std::mem::swap(&mut *self.woken.calls(), calls);
    }

    /// Takes a future's wake-up statistics. Call this just before polling the future.
    pub(super) fn wake_ups(&self, call: &Call<T>, now: Instant) -> WakeUps {
        let woken = Duration::from_nanos(call.woken_ns.load(Ordering::Relaxed));
        let since = self.woken.timed_since.map(|since| since + woken);
        WakeUps {
            count: call.wakes.swap(0, Ordering::Relaxed),
            delay: since.map_or(Duration::ZERO, |since| now.saturating_duration_since(since)),
        }
    }

    /// Polls the future that `call` belongs to. Returns `None` if it is no longer in the set.
    pub(super) fn poll(&mut self, call: &Arc<Call<T>>) -> Option<Poll<F::Output>> {
        // Allow the future to be queued again. The swap also makes the writes that preceded earlier
        // wake-ups visible to this poll.
        call.is_queued.swap(false, Ordering::AcqRel);
        // A waker may outlive its future, whose index may since have been reused.
        let is_its = |member: &mut Member<F, T>| Arc::ptr_eq(&member.call, call);
        let place = self.members.get_mut(call.place);
        let mut member = place.and_then(|place| place.take_if(is_its))?;
        // The future is removed while it is polled, so that it is not polled again after a panic.
        self.len -= 1;
        let waker = Waker::from(call.clone());
        let output = member.future.as_mut().poll(&mut Context::from_waker(&waker));
        if output.is_pending() {
            self.members[call.place] = Some(member);
            self.len += 1;
        } else {
            self.free.push(call.place);
        }
        Some(output)
    }
}
