//! Limits how long a task may run before it yields.

use std::cell::Cell;
use std::task::Context;
use std::time::{Duration, Instant};

/// The limits on one time slice, which is the work that a task does before it yields to other
/// tasks.
///
/// The time slice ends as soon as either limit is reached.
#[doc(alias = "time slice")]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Budget {
    /// The maximum number of steps per time slice. A step is one message for an actor, or one poll
    /// for a set of futures. Defaults to 64; 0 is treated as 1.
    pub steps: u32,
    /// The maximum duration of a time slice. Defaults to 100 microseconds; 0 allows one step per
    /// slice.
    ///
    /// The elapsed time is checked after each step (one message or one poll), so a slice can exceed
    /// the limit by one step. While steps are very short, the time is checked only after every
    /// eighth step, so a slice can exceed the limit by up to eight steps.
    pub time: Duration,
}

impl Default for Budget {
    /// Returns a budget of 64 steps or 100 microseconds.
    ///
    /// With this budget, 100 busy actors on one thread delay a timer by about 10 ms, and the
    /// overhead of yielding stays small.
    fn default() -> Self {
        Self { steps: 64, time: Duration::from_micros(100) }
    }
}

/// The maximum number of steps between two clock reads.
const STEPS_PER_CLOCK_READ_MAX: u64 = 8;

/// Tracks how much of its budget the current time slice has used.
#[derive(Debug)]
pub(super) struct TimeSlice {
    budget: Budget,
    /// The slice's sequence number. Postponed futures compare it to detect that the next slice has
    /// started.
    number: Cell<u64>,
    began: Cell<Instant>,
    steps: Cell<u32>,
    /// The step at which to read the clock next. A clock read costs as much as a short step.
    next_clock_read: Cell<u32>,
    /// Whether `is_spent` has been called in this slice.
    is_begun: Cell<bool>,
    is_spent: Cell<bool>,
    is_running: Cell<bool>,
}

/// The outcome of a time slice.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct SliceOutcome {
    pub(super) steps: u32,
    pub(super) took: Duration,
    pub(super) is_spent: bool,
}

impl TimeSlice {
    pub(super) fn new(budget: Budget) -> Self {
        Self {
            budget: Budget { steps: budget.steps.max(1), ..budget },
            number: Cell::new(0),
            began: Cell::new(Instant::now()),
            steps: Cell::new(0),
            next_clock_read: Cell::new(0),
            is_begun: Cell::new(false),
            is_spent: Cell::new(false),
            is_running: Cell::new(false),
        }
    }

    pub(super) fn begin(&self) {
        self.number.set(self.number.get() + 1);
        self.began.set(Instant::now());
        self.steps.set(0);
        self.next_clock_read.set(0);
        self.is_begun.set(false);
        self.is_spent.set(false);
        self.is_running.set(true);
    }

    pub(super) fn end(&self) -> SliceOutcome {
        self.is_running.set(false);
        let (steps, is_spent) = (self.steps.get(), self.is_spent.get());
        SliceOutcome { steps, took: self.began.get().elapsed(), is_spent }
    }

    /// Counts one step.
    pub(super) fn step(&self) {
        self.steps.set(self.steps.get() + 1);
    }

    /// Returns `true` if the slice must end. Always returns `false` between slices.
    pub(super) fn is_spent(&self) -> bool {
        if !self.is_running.get() || self.is_spent.get() {
            return self.is_running.get();
        }
        // The first call in a slice always returns `false`, so that every slice makes progress.
        let is_spent = self.is_begun.replace(true)
            && (self.steps.get() >= self.budget.steps || self.is_late());
        self.is_spent.set(is_spent);
        is_spent
    }

    /// Returns `true` if the time limit is reached. Schedules the next clock read for halfway
    /// through the remaining time, estimated from the average step so far.
    fn is_late(&self) -> bool {
        let steps = self.steps.get();
        if steps < self.next_clock_read.get() {
            return false;
        }
        let ns = |time: Duration| u64::try_from(time.as_nanos()).unwrap_or(u64::MAX);
        // Before the first step, allow at least the default time. If merely polling an idle actor
        // spent its budget, the actor would yield and be polled again forever.
        let least = if steps == 0 { Budget::default().time } else { Duration::ZERO };
        let (took, lasts) = (ns(self.began.get().elapsed()), ns(self.budget.time.max(least)));
        let each = took / u64::from(steps.max(1)) + 1;
        let fit_in = lasts.saturating_sub(took) / each / 2;
        self.next_clock_read.set(steps + fit_in.clamp(1, STEPS_PER_CLOCK_READ_MAX) as u32);
        took >= lasts
    }

    pub(super) fn budget(&self) -> Budget {
        self.budget
    }

    pub(super) fn is_running(&self) -> bool {
        self.is_running.get()
    }

    pub(super) fn number(&self) -> u64 {
        self.number.get()
    }
}

/// The combined usage of consecutive time slices that each ended within budget.
///
/// Such slices can block the thread like one long slice. If another thread wakes a task as soon as
/// the task sleeps, the runtime polls that task again before serving timers and sockets.
#[derive(Debug)]
pub(super) struct Streak {
    budget: Budget,
    steps: u32,
    took: Duration,
}

impl Streak {
    pub(super) fn new(budget: Budget) -> Self {
        Self { budget, steps: 0, took: Duration::ZERO }
    }

    /// Returns `true` if the task must yield, and in that case schedules it after the other tasks.
    pub(super) fn yield_if_spent(&mut self, cx: &mut Context<'_>) -> bool {
        // A new streak always gets one slice. Otherwise, a time limit of zero would yield forever.
        let is_late = !self.took.is_zero() && self.took >= self.budget.time;
        let is_over = self.steps >= self.budget.steps.max(1) || is_late;
        if is_over {
            *self = Self::new(self.budget);
            defer(cx);
        }
        is_over
    }

    /// Adds a finished time slice to the streak.
    pub(super) fn add(&mut self, slice: SliceOutcome) {
        if slice.is_spent {
            // A task yields after a spent slice, which ends the streak.
            *self = Self::new(self.budget);
        } else {
            self.steps = self.steps.saturating_add(slice.steps);
            self.took += slice.took;
        }
    }
}

/// Schedules the task to run after the runtime has served timers, sockets and other tasks. A task
/// that simply woke itself would be polled ahead of them.
pub(super) fn defer(cx: &mut Context<'_>) {
    let yielded = std::pin::pin!(tokio::task::yield_now());
    // The first poll of `yield_now` registers the waker with the runtime.
    let _ = yielded.poll(cx);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn time_slice_ends_at_its_step_or_time_limit_but_always_allows_one_step() {
        let slice = TimeSlice::new(Budget { steps: 3, time: Duration::MAX });
        assert!(!slice.is_spent(), "it has not begun");
        slice.begin();
        for _ in 0..3 {
            assert!(!slice.is_spent());
            slice.step();
        }
        assert!(slice.is_spent() && slice.is_spent());
        let ended = slice.end();
        assert_eq!((ended.steps, ended.is_spent, slice.is_spent()), (3, true, false));
        slice.begin();
        assert_eq!((slice.is_spent(), slice.number()), (false, 2));

        let slice = TimeSlice::new(Budget { steps: 0, time: Duration::ZERO });
        slice.begin();
        assert!(!slice.is_spent());
        slice.step();
        assert!(slice.is_spent());
    }

    #[test_macros::actix]
    async fn consecutive_short_slices_share_one_budget() {
        let mut streak = Streak::new(Budget { steps: 3, time: Duration::MAX });
        let short = SliceOutcome { steps: 1, took: Duration::ZERO, is_spent: false };
        let mut gave_way = Vec::new();
        std::future::poll_fn(|cx| {
            for _ in 0..7 {
                let yield_if_spent = streak.yield_if_spent(cx);
                gave_way.push(yield_if_spent);
                if !yield_if_spent {
                    streak.add(short);
                }
            }
            std::task::Poll::Ready(())
        })
        .await;
        assert_eq!(gave_way, [false, false, false, true, false, false, false]);
        streak.add(SliceOutcome { is_spent: true, ..short });
        assert_eq!(streak.steps, 0);
    }
}
