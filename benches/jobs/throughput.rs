//! Measures throughput in jobs per second.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use actix::System;
use futures_util::future::join_all;
use meshwork::prelude::*;
use meshwork_bench_support::median::median;
use meshwork_bench_support::stores::Kind;
use serde::{Deserialize, Serialize};
use tokio::sync::Notify;

/// The number of runs per figure. The median is reported.
const RUNS: usize = 3;
/// The number of jobs in a backlog. They are enqueued in batches of `BATCH`.
const BACKLOG: usize = 60_000;
const BATCH: usize = 10_000;

/// A no-op job with 256 bytes of arguments.
#[derive(Serialize, Deserialize)]
pub(crate) struct Nothing(pub(crate) String);

impl Nothing {
    pub(crate) fn new() -> Self {
        Self("n".repeat(254))
    }
}

impl Job for Nothing {
    const NAME: &'static str = "nothing";
    type Output = ();
}

pub(crate) async fn nothing(_: Nothing) -> Result<(), JobError> {
    Ok(())
}

/// Occupies a slot for 1 ms.
pub(crate) async fn briefly(_: Nothing) -> Result<(), JobError> {
    actix_rt::time::sleep(Duration::from_millis(1)).await;
    Ok(())
}

/// A job that occupies a slot until it is notified.
#[derive(Serialize, Deserialize)]
struct Hold;

impl Job for Hold {
    const NAME: &'static str = "hold";
    type Output = ();
}

async fn hold(_: Hold, until: Data<Arc<Notify>>) -> Result<(), JobError> {
    until.notified().await;
    Ok(())
}

/// Returns the enqueue rate while no slot is free.
pub(crate) fn enqueue(kind: Kind, callers: usize) -> f64 {
    runs(async || {
        let mut fresh = kind.fresh();
        let (until, buffer) = (Arc::new(Notify::new()), 8);
        let builder = Mesh::builder("bench").store(fresh.store().await).job(nothing).job(hold);
        let builder = builder.data(until.clone()).slots(1).buffer(buffer);
        let mesh = builder.start().await.expect("a node");
        let urgent = |_| mesh.enqueue(Enqueue::new(&Hold).priority(1));
        join_all((0..2 * buffer).map(urgent)).await;
        let jobs = if callers > 100 { 65_536 } else { 32_768 };
        let rate = all(callers, jobs, async || {
            mesh.enqueue(Enqueue::new(&Nothing::new())).await.expect("there is room");
        });
        let rate = rate.await;
        until.notify_waiters();
        mesh.shutdown(Duration::ZERO).await;
        rate
    })
}

/// Returns the end-to-end rate, from enqueue until the caller receives the outcome.
pub(crate) fn end_to_end(kind: Kind, callers: usize, buffer: usize) -> f64 {
    runs(async || {
        let mut fresh = kind.fresh();
        let builder = Mesh::builder("bench").store(fresh.store().await).job(nothing);
        let mesh = builder.slots(64).buffer(buffer).start().await.expect("a node");
        let jobs = if callers > 100 { 65_536 } else { 32_768 };
        let rate = all(callers, jobs, async || {
            let ticket = mesh.enqueue(Enqueue::new(&Nothing::new())).await.expect("there is room");
            assert_eq!(mesh.outcome(&ticket).await, Ok(Outcome::Succeeded(())));
        });
        let rate = rate.await;
        mesh.shutdown(Duration::from_secs(30)).await;
        rate
    })
}

/// Counts down the remaining jobs of a backlog.
struct Backlog {
    left: AtomicUsize,
    done: Notify,
}

async fn count(_: Nothing, backlog: Data<Arc<Backlog>>) -> Result<(), JobError> {
    if backlog.left.fetch_sub(1, Ordering::Relaxed) == 1 {
        backlog.done.notify_one();
    }
    Ok(())
}

/// Returns the rate at which a newly started node drains a backlog. Each claim takes a quarter of
/// the buffer or 10 ms worth of jobs, whichever is more.
pub(crate) fn burn_down(kind: Kind, slots: usize, buffer: usize) -> f64 {
    runs(async || {
        let mut fresh = kind.fresh();
        let backlog = Arc::new(Backlog { left: AtomicUsize::new(BACKLOG), done: Notify::new() });
        let front = Mesh::builder("front").store(fresh.store().await).slots(0);
        let front = front.job_elsewhere::<Nothing>();
        let front = front.start().await.expect("a node");
        for _ in 0..BACKLOG / BATCH {
            let batch = (0..BATCH).map(|_| Enqueue::new(&Nothing::new()));
            front.enqueue_all(batch).await.expect("there is room");
        }
        front.shutdown(Duration::ZERO).await;
        let began = Instant::now();
        let builder = Mesh::builder("bench").store(fresh.store().await).job(count);
        let builder = builder.data(backlog.clone());
        let mesh = builder.slots(slots).buffer(buffer).start().await.expect("a node");
        backlog.done.notified().await;
        let rate = BACKLOG as f64 / began.elapsed().as_secs_f64();
        mesh.shutdown(Duration::from_secs(30)).await;
        rate
    })
}

/// Returns the median of `RUNS` runs.
pub(crate) fn runs(run: impl AsyncFn() -> f64) -> f64 {
    median((0..RUNS).map(|_| System::new().block_on(run())))
}

/// Runs `work` a total of `jobs` times in `callers` concurrent loops, and returns the calls per
/// second.
async fn all(callers: usize, jobs: usize, work: impl AsyncFn()) -> f64 {
    let each = jobs.div_ceil(callers);
    let began = Instant::now();
    let caller = async || {
        for _ in 0..each {
            work().await;
        }
    };
    join_all((0..callers).map(|_| caller())).await;
    (each * callers) as f64 / began.elapsed().as_secs_f64()
}
