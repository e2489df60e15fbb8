//! Runs one attempt in a borrowed worker.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use actix_rt::time::sleep;
use futures_util::FutureExt;
use serde_json::value::RawValue;

use super::messages::{self, Reply};
use super::pool::{Loan, Loss, Pool};
use super::process::{Worker, WorkerError};
use crate::cli::command::drain;
use crate::cli::command::job::{self, CommandJob};
use crate::prelude::*;

/// How long a job that has already started waits while no worker is ready. The job then goes back to
/// the store, so that another node can run it.
const RESTART_WAIT: Duration = Duration::from_secs(1);

type Outcome = Result<Box<RawValue>, JobError>;

pub(super) async fn run(
    pool: Arc<Pool>,
    limit: Option<Duration>,
    CommandJob(arguments): CommandJob,
    cx: JobContext,
) -> Outcome {
    let (id, limit) = (cx.id().to_string(), job::timeout(&cx, limit));
    let line = messages::job_line(&id, &arguments, &cx);
    // An at-most-once job cannot go back to the store.
    let patience = if cx.0.job.spec.terms.at_most_once { limit } else { RESTART_WAIT };
    let not_started = |error| JobError::not_started(Duration::ZERO, error);
    let mut drained = pin!(pool.drain.interruption());
    loop {
        let Loan { mut worker, receipt } = tokio::select! {
            biased;
            () = &mut drained => return Err(not_started(drain::stopped())),
            () = cx.cancelled() => return Err(JobError::permanent("cancelled")),
            loan = pool.borrow(patience) => {
                loan.ok_or_else(|| not_started("no worker is ready on this node".into()))?
            }
        };
        worker.start_job(&line);
        let error = tokio::select! {
            biased;
            () = &mut drained => {
                worker.terminate().await;
                return Err(JobError::aborted(drain::stopped()));
            }
            () = sleep(limit) => JobError::retry(job::timed_out(limit)),
            end = final_reply(&mut worker, &id, &cx) => match end {
                Ok(outcome) => {
                    receipt.give_back(worker);
                    return outcome;
                }
                Err(error) => error,
            },
        };
        let has_worked = worker.kill();
        receipt.report_loss(Loss { reason: error.to_string(), has_worked });
        // A worker that failed before it read this job, as by exiting after the previous one, must not
        // cost the job an attempt.
        if has_worked || cx.is_cancelled() {
            return Err(error);
        }
    }
}

/// Applies the worker's replies until the job's last one. After an error, the worker may still be
/// running the job.
///
/// A cancelled job's worker gets no signal, so that it stays warm if it replies in time. Otherwise the
/// node drops this future when the grace period ends.
async fn final_reply(worker: &mut Worker, id: &str, cx: &JobContext) -> Result<Outcome, JobError> {
    let mut cancelled = pin!(cx.cancelled().fuse());
    loop {
        let line = tokio::select! {
            biased;
            () = &mut cancelled => {
                worker.cancel(id);
                continue;
            }
            line = worker.receive() => line,
        };
        match line.and_then(|line| Reply::decode(&line, id).map_err(WorkerError::InvalidLine)) {
            Ok(Reply::Finished(outcome)) => return Ok(outcome),
            Ok(Reply::Paused(key, time)) => {
                let reason = "the worker paused a limit key";
                return Ok(Err(cx.pause_key_and_snooze(&key, time, reason).await));
            }
            Ok(Reply::Progress(progress)) => progress.report(cx),
            Ok(Reply::Output(item)) => cx.emit(&item).await?,
            Err(error @ WorkerError::LongLine) => return Err(JobError::permanent(error)),
            Err(error) => return Err(JobError::retry(error)),
        }
        // One read can hold hundreds of replies, and other jobs share this thread.
        tokio::task::coop::consume_budget().await;
    }
}
