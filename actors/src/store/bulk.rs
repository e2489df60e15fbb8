//! Retries, cancels, deletes or runs many jobs, in steps that leave the store time for other work.
//!
//! The only state of an action is its cursor, so each call can go to another node.

use actix_rt::time::{Instant, sleep};
use meshwork_protocol::id::JobId;
use meshwork_protocol::store::bulk::pause_after;
use meshwork_protocol::store::limits::{BULK_STEP_MAX, BULK_TIME_MAX};
use meshwork_protocol::store::search::{Scanned, Walk};
use meshwork_protocol::store::waits::Wait;
use meshwork_protocol::store::{
    BulkAction, BulkProgress, Cancel, CancelUnstarted, Cancelled, Delete, Describe, JobQuery,
    JobStatus, ReadWaits, Replay, RunNow, SearchCursor, StoreResult,
};

use super::messages::StoreHandle;
use super::search::or_start;

/// Applies `action` to `jobs` in one step, and returns those that it has changed.
///
/// A node learns from its next lease renewal that a job which it runs was cancelled in this way.
///
/// # Errors
///
/// Returns the error of the first store request that fails.
pub async fn apply(
    store: &StoreHandle,
    action: BulkAction,
    jobs: Vec<JobId>,
) -> StoreResult<Vec<JobId>> {
    match action {
        BulkAction::Retry => store.call(Replay { jobs }).await,
        BulkAction::RunNow => store.call(RunNow { jobs }).await,
        BulkAction::Cancel => {
            let Cancelled { ended, running } = store.call(Cancel { jobs }).await?;
            Ok(ended.into_iter().chain(running.into_iter().map(|(job, _)| job)).collect())
        }
        BulkAction::Delete => {
            store.call(CancelUnstarted { jobs: jobs.clone() }).await?;
            store.call(Delete { jobs }).await
        }
    }
}

/// Applies `action` to the jobs of `query` for about a second. Call it again with the returned
/// cursor until there is none.
///
/// `change` performs one step, as [`apply`] does. Jobs that were accepted after the first call, or
/// after the count that `cursor` comes from, are left alone.
///
/// # Errors
///
/// Returns the error of the first store request that fails. Earlier steps have taken effect, and it
/// is safe to repeat the call.
pub async fn by_query(
    store: &StoreHandle,
    action: BulkAction,
    query: &JobQuery,
    cursor: Option<SearchCursor>,
    change: impl AsyncFn(Vec<JobId>) -> StoreResult<Vec<JobId>>,
) -> StoreResult<BulkProgress> {
    let began = Instant::now();
    let mut walk = Walk::for_action(action, query, or_start(store, cursor).await?);
    let mut progress = BulkProgress::default();
    while let Some(scan) = walk.scan(BULK_STEP_MAX) {
        let step = Instant::now();
        let Scanned { hits, next } = store.call(scan).await?;
        let jobs: Vec<JobId> = hits.into_iter().map(|(_, hit)| hit.summary.id).collect();
        if !jobs.is_empty() {
            progress.add(jobs.len(), change(jobs).await?.len());
        }
        if next.is_some() {
            sleep(pause_after(step.elapsed())).await;
        }
        walk.advance(next);
        if began.elapsed() >= BULK_TIME_MAX {
            break;
        }
    }
    progress.next = walk.cursor();
    Ok(progress)
}

/// Applies `action` to all of `jobs`, with `change` as in [`by_query`].
///
/// # Errors
///
/// Returns the error of the first step that fails. Earlier steps have taken effect.
pub async fn by_ids(
    action: BulkAction,
    jobs: Vec<JobId>,
    change: impl AsyncFn(Vec<JobId>) -> StoreResult<Vec<JobId>>,
) -> StoreResult<BulkProgress> {
    let (mut progress, asked) = (BulkProgress::default(), jobs.len());
    progress.add(asked, in_steps(action, jobs, |jobs| change(jobs)).await?.len());
    Ok(progress)
}

/// Applies `action` to all of `jobs` in paced steps, and returns those that it has changed.
///
/// # Errors
///
/// Returns the error of the first step that fails. Earlier steps have taken effect.
pub async fn apply_all(
    store: &StoreHandle,
    action: BulkAction,
    jobs: Vec<JobId>,
) -> StoreResult<Vec<JobId>> {
    in_steps(action, jobs, |jobs| apply(store, action, jobs)).await
}

async fn in_steps<F: Future<Output = StoreResult<Vec<JobId>>>>(
    action: BulkAction,
    jobs: Vec<JobId>,
    change: impl Fn(Vec<JobId>) -> F,
) -> StoreResult<Vec<JobId>> {
    let (mut changed, mut pause) = (Vec::new(), None);
    for jobs in action.steps(jobs) {
        if let Some(pause) = pause {
            sleep(pause).await;
        }
        let step = Instant::now();
        changed.extend(change(jobs).await?);
        pause = Some(pause_after(step.elapsed()));
    }
    Ok(changed)
}

/// Returns why `action` has left a job alone, or `None` if the store has no such job.
///
/// # Errors
///
/// Returns the error of the first store request that fails.
pub async fn explain(
    store: &StoreHandle,
    action: BulkAction,
    job: JobId,
) -> StoreResult<Option<String>> {
    let Some(job) = store.call(Describe::Jobs(vec![job])).await?.pop() else { return Ok(None) };
    let waits = store.call(ReadWaits { jobs: vec![job.id] }).await?.pop();
    let wait = waits
        .into_iter()
        .flat_map(|(_, waits)| waits)
        .find(|it| !matches!(it, Wait::Snooze { .. }));
    Ok(Some(match (action, job.status, wait) {
        (BulkAction::Delete, JobStatus::Running, _) => "it is running; cancel it first".into(),
        (BulkAction::Delete, status, _) if status.is_final() => {
            "an unfinished job still needs its outcome; delete or cancel that job first".into()
        }
        (BulkAction::RunNow, JobStatus::Due, Some(wait)) => {
            format!("it is due already, and waits for {wait}")
        }
        (BulkAction::RunNow, JobStatus::Due, None) => "it is due already".into(),
        (BulkAction::RunNow, JobStatus::Scheduled, Some(wait)) if job.due_ms.is_none() => {
            format!("it waits for {wait}")
        }
        (BulkAction::RunNow, status @ (JobStatus::Dead | JobStatus::Cancelled), _) => {
            format!("it is {status}; retry it instead")
        }
        (_, JobStatus::Succeeded, _) => "it has succeeded".into(),
        (_, status, _) if !action.applies_to(status) => format!("it is {status}"),
        _ => "it was being changed by another request; try again".into(),
    }))
}
