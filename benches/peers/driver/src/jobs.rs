//! The scenario that every library runs: jobs are timed from enqueue until their results are
//! persisted.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use anyhow::Result;
use tokio::sync::Notify;

/// The number of jobs per enqueue batch.
pub const BATCH: usize = 1_000;

/// Returns job arguments that encode to 256 bytes of JSON.
pub fn arguments() -> String {
    "n".repeat(254)
}

/// A countdown of the jobs that have not run yet.
#[derive(Clone, Debug)]
pub struct Left(Arc<(AtomicUsize, Notify)>);

impl Left {
    /// Starts the countdown at `jobs`.
    pub fn new(jobs: usize) -> Self {
        Self(Arc::new((AtomicUsize::new(jobs), Notify::new())))
    }

    /// Counts one job. This is a handler's only work.
    pub fn count(&self) {
        if self.0.0.fetch_sub(1, Ordering::Relaxed) == 1 {
            self.0.1.notify_one();
        }
    }
}

/// Measures jobs per second, from just before the first enqueue until every result is persisted.
/// The library's worker must be idle at the start.
pub async fn rate(
    jobs: usize,
    left: &Left,
    enqueue: impl Future<Output = Result<()>>,
    unfinished: impl AsyncFn() -> Result<u64>,
) -> Result<f64> {
    let began = Instant::now();
    enqueue.await?;
    left.0.1.notified().await;
    // The last handler has returned, but its result may not be persisted yet.
    while unfinished().await? > 0 {
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    Ok(jobs as f64 / began.elapsed().as_secs_f64())
}
