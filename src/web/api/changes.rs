//! The routes that retry, rewind, cancel, delete and run jobs: one, a selection, or all that match a filter.

use meshwork_actors::admin::Rerun;
use meshwork_actors::admin::{Admin, Retried, RetrySelection, RewindError};
use meshwork_protocol::id::JobId;
use meshwork_protocol::redaction::Redacted;
use meshwork_protocol::store::inspect::bounds::LIST_MAX;
use meshwork_protocol::store::{BulkAction, BulkProgress, StoreResult};
use serde_json::{Value, json};

use super::fields::RequestFields;
use super::filter::{self, FILTER};
use super::request::{ApiRequest, ApiResult, not_found, ok};
use crate::web::audit;
use crate::web::dashboard::Shared;
use crate::web::error::ApiError;

pub(super) const ACTIONS: [BulkAction; 4] =
    [BulkAction::Retry, BulkAction::Cancel, BulkAction::RunNow, BulkAction::Delete];

pub(super) async fn retry(call: ApiRequest) -> ApiResult {
    ok(Redacted::public(change(&call.page, BulkAction::Retry, call.job()?).await?))
}

pub(super) async fn retry_dependants(call: ApiRequest) -> ApiResult {
    ok(Redacted::public(retry_dependants_of(&call.page, call.job()?).await?))
}

pub(super) async fn rewind(call: ApiRequest) -> ApiResult {
    let (job, body) = (call.job()?, RequestFields::of_body(&call.body, &["from"])?);
    let step = body.text::<String>("from")?;
    let step = step.ok_or_else(|| body.bad("from", "missing; expected the name of a step"))?;
    audit::describe(&call.request, body.to_string());
    call.page.node("rewind flows")?.rewind(job, &step).await.map_err(|error| match error {
        RewindError::Store(error) => error.into(),
        RewindError::NoSuchJob(job) => not_found(job),
        error => ApiError::conflict(error.to_string()),
    })?;
    call.page.changed();
    call.page.mark_job(BulkAction::Retry.mark(&[job]));
    ok(Redacted::public(json!({ "done": "the flow was rewound" })))
}

/// Applies a bulk action to one batch of jobs. With `from`, rewinds the jobs to that step instead.
async fn apply(
    page: &Shared,
    action: BulkAction,
    from: Option<&str>,
    is_by_filter: bool,
    jobs: Vec<JobId>,
) -> StoreResult<Vec<JobId>> {
    let Some(step) = from else { return page.apply(action, jobs).await };
    let mut rewound = Vec::new();
    let done = page
        .admin()
        .rewind_all(jobs, Rerun::From(step), is_by_filter, |it| rewound.extend(it))
        .await;
    if !rewound.is_empty() {
        page.mark_job(action.mark(&rewound));
    }
    done.map(|()| rewound)
}

pub(super) async fn cancel(call: ApiRequest) -> ApiResult {
    ok(Redacted::public(change(&call.page, BulkAction::Cancel, call.job()?).await?))
}

pub(super) async fn run_now(call: ApiRequest) -> ApiResult {
    ok(Redacted::public(change(&call.page, BulkAction::RunNow, call.job()?).await?))
}

pub(super) async fn delete(call: ApiRequest) -> ApiResult {
    call.page.node("delete jobs")?;
    ok(Redacted::public(change(&call.page, BulkAction::Delete, call.job()?).await?))
}

pub(super) async fn many(ApiRequest { page, request, body, .. }: ApiRequest) -> ApiResult {
    let body = RequestFields::of_body(&body, &["action", "from", "ids", "filter", "cursor"])?;
    let action = body.choice("action", &ACTIONS)?;
    let filter = body.object("filter", FILTER)?;
    let filter = filter.map(|it| filter::read(&it, page.access.redaction())).transpose()?;
    audit::describe(&request, body.to_string());
    let (ids, cursor) = (body.list("ids", LIST_MAX)?, body.text("cursor")?);
    if ids.is_some() == filter.is_some() {
        return Err(body.bad("filter", "give either `ids` or `filter`; `{}` matches all jobs"));
    }
    if ids.is_some() && cursor.is_some() {
        return Err(body.bad("cursor", "applies only to `filter`; leave it out"));
    }
    let from = body.text::<String>("from")?;
    if from.is_some() {
        if action != BulkAction::Retry {
            return Err(body.bad("from", "applies only to the action `retry`; leave it out"));
        }
        page.node("rewind flows")?;
    }
    if action == BulkAction::Delete {
        page.node("delete jobs")?;
    }
    let _admitted = page.admit_searcher()?;
    let _guard = page.bulk.lock().await;
    let is_by_filter = ids.is_none();
    let change = |jobs| apply(&page, action, from.as_deref(), is_by_filter, jobs);
    let mut progress = BulkProgress::default();
    if let Some(ids) = ids {
        progress.add(ids.len(), Admin::in_batches(action, ids, change).await?.len());
    } else if let Some(filter) = filter {
        progress = page.admin().apply_to_query(action, &filter, cursor, change).await?;
    }
    // Invalidate the overview only at the end. A recount after every batch would slow a long action
    // down.
    if progress.next.is_none() {
        page.changed();
    }
    ok(Redacted::public(progress))
}

/// Applies `action` to a job. After a retry, the response includes the number of the job's
/// cancelled dependants, if it has any.
async fn change(page: &Shared, action: BulkAction, job: JobId) -> Result<Value, ApiError> {
    let (wish, result) = match action {
        BulkAction::Retry => ("retry the job", "was requeued"),
        BulkAction::Cancel => {
            ("cancel the job", "was cancelled; if it is running, it may still finish")
        }
        BulkAction::RunNow => ("run the job now", "is due now"),
        BulkAction::Delete => ("delete the job", "was deleted"),
    };
    if page.apply(action, vec![job]).await?.is_empty() {
        let skipped = page.admin().explain(action, &[job]).await?.remove(&job);
        return done(Err(format!(
            "cannot {wish}: {}",
            skipped.ok_or_else(|| not_found(job))?.reason
        )));
    }
    page.changed();
    let mut answer = done(Ok(format!("the job {result}")))?;
    // The retry is committed, so it is reported even if this count fails.
    if action == BulkAction::Retry
        && let Ok(count @ 1..) =
            page.admin().cancelled_because_of(&[job], LIST_MAX).await.map(|it| it.len())
    {
        answer["dependants"] = count.into();
    }
    Ok(answer)
}

/// Requeues the jobs that were cancelled because of a job.
async fn retry_dependants_of(page: &Shared, job: JobId) -> Result<Value, ApiError> {
    let mut jobs = Retried::default();
    let change = async |jobs| page.apply(BulkAction::Retry, jobs).await;
    page.admin().retry(RetrySelection::DependantsOf(job), &mut jobs, change).await?;
    let (retried, all) = (jobs.queued.len(), jobs.queued.len() + jobs.left.len());
    if all == 0 {
        page.admin().lookup(vec![job]).await?.pop().ok_or_else(|| not_found(job))?;
        return done(Err("no job is cancelled because of this job"));
    }
    if let (0, Some((first, Some(skipped)))) = (retried, jobs.left.first()) {
        return done(Err(format!("cannot retry the dependent job {first}: {}", skipped.reason)));
    }
    page.changed();
    done(Ok(format!("{retried} of {all} dependent jobs were requeued")))
}

/// Builds the response to a change: a success message, or a conflict with its reason.
pub(super) fn done<T: Into<String>>(result: Result<T, T>) -> Result<Value, ApiError> {
    let done = result.map_err(ApiError::conflict)?;
    Ok(json!({ "done": done.into() }))
}
