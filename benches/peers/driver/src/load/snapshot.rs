//! Measures throughput at the end of a long run. Optionally, another session holds a snapshot
//! during the run, so that the server cannot remove dead rows.

use std::time::Instant;

use anyhow::Result;

use super::figures::{Figure, Figures};
use super::job::{self, Payload};
use super::monitor::{Monitor, connect};
use super::plan::{Plan, Workload};
use super::queue::Queue;
use crate::jobs::BATCH;

/// Enqueueing pauses while this many jobs are unfinished, which spreads the enqueues over the whole
/// run.
const UNFINISHED_MAX: usize = 10_000;

pub(crate) async fn measure<Q: Queue>(plan: &Plan, queue: &mut Q) -> Result<Figures> {
    let monitor = Monitor::connect(plan).await?;
    queue.start(plan, &plan.url).await?;
    let holder = connect(&plan.url).await?;
    if plan.workload == Workload::Snapshot {
        holder.batch_execute("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1").await?;
    }

    let jobs = plan.jobs();
    let enqueue = async {
        for first in (0..jobs).step_by(BATCH) {
            job::await_finished(first.saturating_sub(UNFINISHED_MAX)).await;
            queue.enqueue_all((first..jobs.min(first + BATCH)).map(mixed_job).collect()).await?;
        }
        anyhow::Ok(())
    };
    // The last 5 % of the jobs are not measured, because the nodes then run out of jobs that are
    // due.
    let rate_at_end = async {
        job::await_finished(jobs * 85 / 100).await;
        let (started, before) = (Instant::now(), job::finished());
        job::await_finished(jobs * 95 / 100).await;
        Ok((job::finished() - before) as f64 / started.elapsed().as_secs_f64())
    };
    let ((), rate) = tokio::try_join!(enqueue, rate_at_end)?;
    job::await_finished(jobs).await;
    monitor.await_empty(Q::UNFINISHED_SQL).await?;
    Ok(Figures::from([(Figure::JobsPerS, rate)]))
}

/// One job in six is delayed, and another one in six is retried.
fn mixed_job(index: usize) -> Payload {
    let mut job = Payload::new(0);
    job.is_delayed = index % 6 == 1;
    job.fails_once = index % 6 == 4;
    job
}
