//! Implements `meshwork retry`, `cancel` and `prune`, which modify or delete existing jobs.

use std::process::ExitCode;
use std::time::Duration;

use meshwork::{JobId, JobState};
use meshwork_actors::store::messages::StoreHandle;
use meshwork_protocol::store::limits::{LIST_MAX, PRUNE_MAX};
use meshwork_protocol::store::{
    Cancel, Cancelled, JobFilter, JobRow, Lookup, Prune, Replay, StoreResult,
};
use serde_json::json;

use crate::cli::database;
use crate::cli::jobs::args::{CancelArgs, PruneArgs, RetryArgs};
use crate::cli::jobs::list::Pages;
use crate::cli::output;
use crate::cli::signals::{self, Signals};
use crate::cli::text::print;

/// The pause between two steps of `prune`: nodes that use the store come first.
const PRUNE_PAUSE: Duration = Duration::from_millis(5);

/// Queues dead and cancelled jobs again.
pub(crate) fn run_retry(args: RetryArgs) -> ExitCode {
    database::ask(args.store.db.as_ref(), async |store| {
        if !args.dead {
            let done = store.call(Replay { jobs: args.ids.clone() }).await;
            return named(store, &args.ids, done, "queued", why_not_queued, args.store.json).await;
        }
        let filter = JobFilter {
            states: vec![JobState::Dead],
            handler: args.handler,
            tenant: args.tenant,
            ..JobFilter::default()
        };
        let mut pages = Pages::new(store, filter);
        let (mut queued, mut left) = (0, 0);
        while let Some(jobs) = pages.next(LIST_MAX).await? {
            let jobs: Vec<JobId> = jobs.into_iter().map(|job| job.id).collect();
            let replayed = store.call(Replay { jobs: jobs.clone() }).await;
            let replayed = replayed
                .map_err(|e| format!("{e}; {queued} jobs were requeued before this error"))?;
            queued += replayed.len();
            // Somebody else may have queued the others meanwhile.
            let others = lookup(store, &without(&jobs, &replayed)).await?;
            left += others.iter().filter(|job| job.state == JobState::Dead).count();
        }
        if args.store.json {
            output::out(&json!({ "queued": queued, "left": left }).to_string());
        } else {
            output::out(&format!("queued: {queued}"));
        }
        if left == 0 {
            return Ok(ExitCode::SUCCESS);
        }
        output::err(&format!(
            "dead jobs not requeued because other jobs hold their unique keys: {left}"
        ));
        Ok(ExitCode::FAILURE)
    })
}

/// Why a job in this state was not queued again.
fn why_not_queued(state: JobState) -> &'static str {
    match state {
        JobState::Dead | JobState::Cancelled => "another unfinished job holds its unique key",
        _ => "only dead or cancelled jobs can be retried",
    }
}

/// Cancels jobs.
pub(crate) fn run_cancel(args: &CancelArgs) -> ExitCode {
    database::ask(args.store.db.as_ref(), async |store| {
        let done = store.call(Cancel { jobs: args.ids.clone() }).await;
        let done = done.map(|Cancelled { ended, running }| {
            ended.into_iter().chain(running.into_iter().map(|(job, _)| job)).collect()
        });
        named(store, &args.ids, done, "cancelled", why_not_cancelled, args.store.json).await
    })
}

fn why_not_cancelled(_: JobState) -> &'static str {
    "only unfinished jobs can be cancelled"
}

/// Tells what was done to jobs that were named, and of each other one why it was not.
async fn named(
    store: &StoreHandle,
    ids: &[JobId],
    done: StoreResult<Vec<JobId>>,
    what: &str,
    why_not: fn(JobState) -> &'static str,
    json: bool,
) -> Result<ExitCode, String> {
    let done = done.map_err(|e| e.to_string())?;
    let told = if json {
        json!({ what: done.len(), "ids": done }).to_string()
    } else {
        format!("{what}: {}", done.len())
    };
    // However many ids it has: it is not cut as a line of a log is.
    print(format!("{told}\n").as_bytes())?;
    let left = without(ids, &done);
    if left.is_empty() {
        return Ok(ExitCode::SUCCESS);
    }
    let known = lookup(store, &left).await?;
    for id in left {
        output::err(&match known.iter().find(|row| row.id == id) {
            Some(row) => format!("{id} is {}: {}", row.state, why_not(row.state)),
            None => format!("{id} was not found"),
        });
    }
    Ok(ExitCode::FAILURE)
}

/// Those of `ids` that are not in `done`.
fn without(ids: &[JobId], done: &[JobId]) -> Vec<JobId> {
    ids.iter().filter(|id| !done.contains(id)).copied().collect()
}

async fn lookup(store: &StoreHandle, jobs: &[JobId]) -> Result<Vec<JobRow>, String> {
    store.call(Lookup { jobs: jobs.to_vec() }).await.map_err(|e| e.to_string())
}

fn tell_removed(jobs: usize, json: bool) {
    output::out(&if json {
        json!({ "removed": jobs }).to_string()
    } else {
        format!("removed: {jobs}")
    });
}

/// Removes old jobs.
pub(crate) fn run_prune(args: &PruneArgs) -> ExitCode {
    database::ask(args.store.db.as_ref(), async |store| {
        let mut signals =
            Signals::new().map_err(|e| format!("failed to install signal handlers: {e}"))?;
        let mut removed = 0;
        for &state in &args.state {
            loop {
                let prune = Prune { state, age: args.older_than, max: PRUNE_MAX };
                let step = store.call(prune).await;
                let step = step
                    .map_err(|e| format!("{e}; {removed} jobs were removed before this error"))?;
                removed += step;
                if step < PRUNE_MAX {
                    break;
                }
                tokio::select! {
                    signal = signals.next() => {
                        tell_removed(removed, args.store.json);
                        return Ok(ExitCode::from(signals::exit_status(signal)));
                    }
                    () = actix_rt::time::sleep(PRUNE_PAUSE) => {}
                }
            }
        }
        tell_removed(removed, args.store.json);
        Ok(ExitCode::SUCCESS)
    })
}
