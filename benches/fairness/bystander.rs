//! The bystander: an unrelated task on the same thread, whose delay is measured.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use super::Measured;

pub(crate) const TICK: Duration = Duration::from_millis(10);

/// A task that sleeps for one tick at a time, and records how late it wakes.
pub(crate) struct Bystander {
    late: Delays,
    due: Rc<Cell<Instant>>,
    task: actix_rt::task::JoinHandle<()>,
}

impl Bystander {
    pub(crate) fn start() -> Self {
        let late = Delays::default();
        let due = Rc::new(Cell::new(Instant::now() + TICK));
        let (noted, next) = (late.clone(), due.clone());
        let task = actix_rt::spawn(async move {
            loop {
                next.set(Instant::now() + TICK);
                actix_rt::time::sleep_until(next.get().into()).await;
                noted.note(next.get().elapsed());
            }
        });
        Self { late, due, task }
    }

    pub(crate) fn end(self) -> Measured {
        self.task.abort();
        // The pending tick may be overdue too.
        self.late.note(self.due.get().elapsed());
        self.late.measured()
    }
}

/// Samples of wake-up delay, in microseconds.
#[derive(Clone, Default)]
pub(crate) struct Delays(Rc<RefCell<Vec<f64>>>);

impl Delays {
    pub(crate) fn note(&self, late: Duration) {
        self.0.borrow_mut().push(late.as_secs_f64() * 1e6);
    }

    pub(crate) fn measured(&self) -> Measured {
        let late = self.0.take();
        let (p99, max) = (quantile(late.clone(), 0.99), quantile(late, 1.0));
        Measured { bystander_p99_us: p99, bystander_max_us: max, ..Measured::default() }
    }
}

/// Measures the maximum amount of work that is done between two polls of another task on the same
/// thread.
#[derive(Clone, Default)]
pub(crate) struct WorkPerSlice {
    most: Rc<Cell<usize>>,
    is_over: Rc<Cell<bool>>,
}

impl WorkPerSlice {
    /// Starts sampling the counter `done`.
    pub(crate) fn count(done: impl Fn() -> usize + 'static) -> Self {
        let counter = Self::default();
        let Self { most, is_over } = counter.clone();
        actix_rt::spawn(async move {
            let mut before = done();
            while !is_over.get() {
                tokio::task::yield_now().await;
                let now = done();
                most.set(most.get().max(now - before));
                before = now;
            }
        });
        counter
    }

    /// Stops sampling, which itself costs CPU time.
    pub(crate) fn stop(&self) {
        self.is_over.set(true);
    }

    pub(crate) fn most(&self) -> f64 {
        self.most.get() as f64
    }
}

/// A thread that measures scheduling jitter by sleeping for a millisecond at a time.
pub(crate) struct Jitter {
    is_over: Arc<AtomicBool>,
    thread: JoinHandle<Vec<f64>>,
}

impl Jitter {
    pub(crate) fn start() -> Self {
        let is_over = Arc::new(AtomicBool::new(false));
        let over = is_over.clone();
        let thread = std::thread::spawn(move || {
            let mut late = Vec::new();
            while !over.load(Ordering::Relaxed) {
                let due = Instant::now() + Duration::from_millis(1);
                std::thread::sleep(due.saturating_duration_since(Instant::now()));
                late.push(due.elapsed().as_secs_f64() * 1e6);
            }
            late
        });
        Self { is_over, thread }
    }

    /// Stops the thread, and returns its p99 wake-up delay in microseconds.
    pub(crate) fn end(self) -> f64 {
        self.is_over.store(true, Ordering::Relaxed);
        quantile(self.thread.join().expect("it only sleeps"), 0.99)
    }
}

/// Returns a quantile, rounding up to the next sample.
pub(crate) fn quantile(mut numbers: Vec<f64>, part: f64) -> f64 {
    numbers.sort_by(f64::total_cmp);
    let at = (numbers.len().saturating_sub(1) as f64 * part).ceil() as usize;
    numbers.get(at).copied().unwrap_or_default()
}

pub(crate) fn spin(time: Duration) {
    let began = Instant::now();
    while began.elapsed() < time {}
}
