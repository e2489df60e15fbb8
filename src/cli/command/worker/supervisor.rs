//! Keeps one worker of a pool running, and logs its output.

use std::pin::pin;
use std::time::Duration;

use actix_rt::time::{sleep, timeout};
use futures_util::future::maybe_done;
use meshwork_protocol::time::backoff::backoff;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, BufReader};
use tokio::process::ChildStderr;

use super::pool::{Loss, Pool, Withdrawal};
use super::process::{Worker, WorkerError};
use crate::cli::process_group::LINGER;

/// The delay before a restart. It doubles with each worker that ends before it has read a job.
const RESTART_BACKOFF: Duration = Duration::from_millis(100);
const RESTART_BACKOFF_MAX: Duration = Duration::from_secs(30);
/// The interval of the warnings about a worker that is still starting. Such a worker is not killed,
/// because it may be downloading a model.
const SLOW_START: Duration = Duration::from_secs(120);
/// A longer line of a worker's output is logged in several parts.
const LOG_LINE_BYTES: u64 = 8 << 10;

/// Runs the worker with this index until the node's drain is over.
pub(super) async fn run(pool: &Pool, index: u16) {
    let mut failures = 0_u32;
    while let Err(Loss { reason, has_worked }) = run_process(pool, index).await {
        failures = if has_worked { 0 } else { failures.saturating_add(1) };
        let delay = backoff(RESTART_BACKOFF, failures, RESTART_BACKOFF_MAX);
        tracing::warn!(
            handler = %pool.run.kind,
            worker = index,
            reason,
            ?delay,
            runbook = "docs/runbook/jobs.md#worker-restart",
            "a worker has stopped; restarting it",
        );
        tokio::select! {
            biased;
            () = pool.drain.ended() => return,
            () = sleep(delay) => {}
        }
    }
}

/// Runs one process. Returns `Ok` if the drain has stopped it.
async fn run_process(pool: &Pool, index: u16) -> Result<(), Loss> {
    let (worker, output) = Worker::spawn(&pool.run, pool.key_file.as_deref(), index)
        .await
        .map_err(|e| lost(&e.into(), false))?;
    let mut log = pin!(maybe_done(log_output(pool, index, output)));
    let mut serve = pin!(serve(pool, index, Box::new(worker)));
    let end = tokio::select! {
        end = &mut serve => end,
        () = &mut log => serve.await,
    };
    // The last lines usually explain a crash. The pipe closes once the killed processes are gone, so
    // this also keeps the next worker from competing with them for memory.
    _ = timeout(LINGER, log).await;
    end
}

async fn serve(pool: &Pool, index: u16, mut worker: Box<Worker>) -> Result<(), Loss> {
    let (handler, mut drained) = (&pool.run.kind, pin!(pool.drain.ended()));
    loop {
        tokio::select! {
            biased;
            () = &mut drained => {
                worker.terminate().await;
                return Ok(());
            }
            ready = worker.ready() => break ready.map_err(|error| lost(&error, false))?,
            () = sleep(SLOW_START) => tracing::warn!(
                %handler,
                worker = index,
                runbook = "docs/runbook/jobs.md#worker-not-ready",
                "a worker has not reported that it is ready; still waiting",
            ),
        }
    }
    tracing::info!(%handler, worker = index, "a worker is ready");
    let _readiness = pool.count_as_ready();
    pool.add(index, worker);
    let ((withdrawal, has_worked), is_recalled) = tokio::select! {
        biased;
        () = drained => {
            pool.recall(index);
            (pool.withdrawn(index).await, true)
        }
        withdrawn = pool.withdrawn(index) => (withdrawn, false),
    };
    match withdrawal {
        Withdrawal::Idle(worker) if is_recalled => {
            worker.close().await;
            Ok(())
        }
        Withdrawal::Idle(mut worker) => {
            let unexpected = "it has no job; send nothing after a job's final reply";
            let error = worker.receive().await.err();
            Err(lost(&error.unwrap_or(WorkerError::InvalidLine(unexpected.into())), has_worked))
        }
        Withdrawal::Lost(loss) => Err(Loss { has_worked: has_worked || loss.has_worked, ..loss }),
        Withdrawal::Dropped if pool.drain.has_stopped_any() => Ok(()),
        Withdrawal::Dropped => {
            let reason = "it was killed, because its job was cancelled or aborted".into();
            Err(Loss { reason, has_worked: true })
        }
    }
}

fn lost(error: &WorkerError, has_worked: bool) -> Loss {
    Loss { reason: error.to_string(), has_worked }
}

async fn log_output(pool: &Pool, index: u16, output: ChildStderr) {
    let (mut output, mut line) = (BufReader::new(output), Vec::new());
    while let Ok(1..) = (&mut output).take(LOG_LINE_BYTES).read_until(b'\n', &mut line).await {
        let text = String::from_utf8_lossy(line.trim_ascii_end());
        tracing::info!(target: "worker", handler = %pool.run.kind, worker = index, "{text}");
        line.clear();
        // One read can hold thousands of lines, and the other workers share this thread.
        tokio::task::coop::consume_budget().await;
    }
}
