//! The job that every library runs, and the counters that its handler updates.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{LazyLock, Mutex, PoisonError};
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};

/// How long a delayed job waits, and the backoff of a retried job.
pub const DELAY: Duration = Duration::from_millis(100);

static EPOCH: LazyLock<Instant> = LazyLock::new(Instant::now);
static FINISHED: AtomicUsize = AtomicUsize::new(0);
static START_DELAYS: Mutex<Vec<Duration>> = Mutex::new(Vec::new());

/// A job's arguments, which are about 250 bytes of JSON.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct Payload {
    sleep_ms: u64,
    /// Set if the handler should record the time from enqueue to start.
    enqueued_us: Option<u64>,
    /// Whether the job must be enqueued with [`DELAY`]. Only the snapshot workloads set this.
    pub is_delayed: bool,
    /// Whether the job's first attempt must fail. Only the snapshot workloads set this.
    pub fails_once: bool,
    padding: String,
}

impl Payload {
    pub(crate) fn new(sleep_ms: u64) -> Self {
        let padding = "n".repeat(165);
        Self { sleep_ms, enqueued_us: None, is_delayed: false, fails_once: false, padding }
    }

    /// Returns a job that records the time from now until its handler starts.
    pub(crate) fn timed(sleep_ms: u64) -> Self {
        Self { enqueued_us: Some(EPOCH.elapsed().as_micros() as u64), ..Self::new(sleep_ms) }
    }

    /// Does the job's work: sleeps for the job's length, and counts the job as finished.
    pub async fn run(&self) {
        if let Some(enqueued_us) = self.enqueued_us {
            let delay = EPOCH.elapsed().saturating_sub(Duration::from_micros(enqueued_us));
            START_DELAYS.lock().unwrap_or_else(PoisonError::into_inner).push(delay);
        }
        if self.sleep_ms > 0 {
            tokio::time::sleep(Duration::from_millis(self.sleep_ms)).await;
        }
        FINISHED.fetch_add(1, Ordering::Relaxed);
    }
}

/// Returns how many handlers have finished in this process.
pub(crate) fn finished() -> usize {
    FINISHED.load(Ordering::Relaxed)
}

/// Waits until `jobs` handlers have finished in this process.
pub(crate) async fn await_finished(jobs: usize) {
    while finished() < jobs {
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

/// Returns the median time from enqueue to start. Covers only the times recorded since the previous
/// call.
pub(crate) fn take_median_start() -> Option<Duration> {
    let mut delays =
        std::mem::take(&mut *START_DELAYS.lock().unwrap_or_else(PoisonError::into_inner));
    delays.sort();
    delays.get(delays.len() / 2).copied()
}
