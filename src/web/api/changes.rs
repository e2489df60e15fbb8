//! The routes that retry, rewind, cancel, delete, update and run jobs: one, a selection, or all that
//! match a filter.

use std::cell::RefCell;
use std::collections::HashMap;

use meshwork_actors::admin::{Admin, Rerun, Retried, RetrySelection, RewindError};
use meshwork_protocol::flow::notes::Amendment;
use meshwork_protocol::id::JobId;
use meshwork_protocol::options::{parse_delay, parse_start};
use meshwork_protocol::redaction::Redacted;
use meshwork_protocol::store::inspect::bounds::LIST_MAX;
use meshwork_protocol::store::{BulkAction, BulkProgress, JobUpdate, StoreResult};
use serde_json::{Value, json};

use super::fields::RequestFields;
use super::filter::{self, FILTER};
use super::request::{ApiRequest, ApiResult, not_found, ok};
use crate::web::audit;
use crate::web::dashboard::Shared;
use crate::web::error::ApiError;

/// Stands for any update in [`ACTIONS`].
static ANY_UPDATE: JobUpdate = JobUpdate::new();

pub(super) const ACTIONS: [BulkAction<'static>; 5] = [
    BulkAction::Retry,
    BulkAction::Cancel,
    BulkAction::RunNow,
    BulkAction::Update(&ANY_UPDATE),
    BulkAction::Delete,
];

/// The fields of an update.
const UPDATE: &[&str] = &["priority", "queue", "delay", "at"];

pub(super) async fn retry(call: ApiRequest) -> ApiResult {
    let (job, step) = (call.job()?, call.query.text::<String>("step")?);
    let Some(amendment) = amendment(&call.query, step.as_deref())? else {
        return ok(Redacted::public(change(&call.page, BulkAction::Retry, job).await?));
    };
    rerun(&call.page, job, Rerun::Amended(amendment), "the flow was requeued").await
}

/// Reads the change to a flow's journal that a retry asks for. `step` is the field of that name.
fn amendment<'a>(
    fields: &RequestFields,
    step: Option<&'a str>,
) -> Result<Option<Amendment<'a>>, ApiError> {
    match (step, fields.flag("accept_changes")?) {
        (Some(_), true) => Err(fields.bad("step", "give either `step` or `accept_changes`")),
        (Some(step), false) => Ok(Some(Amendment::Reopen(step))),
        (None, accepts) => Ok(accepts.then_some(Amendment::AcceptChanges)),
    }
}

pub(super) async fn retry_dependants(call: ApiRequest) -> ApiResult {
    ok(Redacted::public(retry_dependants_of(&call.page, call.job()?).await?))
}

pub(super) async fn rewind(call: ApiRequest) -> ApiResult {
    let (job, body) = (call.job()?, RequestFields::of_body(&call.body, &["from"])?);
    let step = body.text::<String>("from")?;
    let step = step.ok_or_else(|| body.bad("from", "missing; expected the name of a step"))?;
    audit::describe(&call.request, body.to_string());
    rerun(&call.page, job, Rerun::From(&step), "the flow was rewound").await
}

async fn rerun(page: &Shared, job: JobId, how: Rerun<'_>, done: &str) -> ApiResult {
    page.node("rerun flows")?.admin().rerun(job, how).await.map_err(|error| match error {
        RewindError::Store(error) => error.into(),
        RewindError::NoSuchJob(job) => not_found(job),
        error => ApiError::conflict(error.to_string()),
    })?;
    page.changed();
    page.mark_job(BulkAction::Retry.mark(&[job]));
    ok(Redacted::public(with_dependants(page, job, json!({ "done": done })).await))
}

/// Reruns one batch of flows, and adds the reason for each refusal to `refusals`.
async fn rerun_batch(
    page: &Shared,
    how: Rerun<'_>,
    is_by_filter: bool,
    jobs: Vec<JobId>,
    refusals: &RefCell<HashMap<JobId, String>>,
) -> StoreResult<Vec<JobId>> {
    let mut changed = Vec::new();
    let each = |job, result: Result<(), RewindError>| match result {
        Ok(()) => changed.push(job),
        Err(refusal) => drop(refusals.borrow_mut().insert(job, refusal.to_string())),
    };
    let done = page.admin().rewind_all(jobs, how, is_by_filter, each).await;
    if !changed.is_empty() {
        page.mark_job(BulkAction::Retry.mark(&changed));
    }
    done.map(|()| changed)
}

pub(super) async fn cancel(call: ApiRequest) -> ApiResult {
    ok(Redacted::public(change(&call.page, BulkAction::Cancel, call.job()?).await?))
}

pub(super) async fn run_now(call: ApiRequest) -> ApiResult {
    ok(Redacted::public(change(&call.page, BulkAction::RunNow, call.job()?).await?))
}

pub(super) async fn update(call: ApiRequest) -> ApiResult {
    let (job, body) = (call.job()?, RequestFields::of_body(&call.body, UPDATE)?);
    let update = read_update(&body)?;
    audit::describe(&call.request, body.to_string());
    ok(Redacted::public(change(&call.page, BulkAction::Update(&update), job).await?))
}

fn read_update(fields: &RequestFields) -> Result<JobUpdate, ApiError> {
    let delay = fields.text::<String>("delay")?.as_deref().map(parse_delay);
    let delay = delay.transpose().map_err(|error| fields.bad("delay", error))?;
    let at = fields.text::<String>("at")?.as_deref().map(parse_start);
    let at = at.transpose().map_err(|error| fields.bad("at", error))?;
    if delay.is_some() && at.is_some() {
        return Err(fields.bad("at", "give either `delay` or `at`"));
    }
    let priority = fields.number("priority", i16::MIN..=i16::MAX)?;
    let update = JobUpdate::of(priority, fields.text("queue")?, delay, at);
    if update == JobUpdate::new() {
        return Err(fields.bad("priority", "missing; give `priority`, `queue`, `delay` or `at`"));
    }
    Ok(update)
}

pub(super) async fn delete(call: ApiRequest) -> ApiResult {
    call.page.node("delete jobs")?;
    ok(Redacted::public(change(&call.page, BulkAction::Delete, call.job()?).await?))
}

pub(super) async fn many(ApiRequest { page, request, body, .. }: ApiRequest) -> ApiResult {
    let known = ["action", "set", "from", "step", "accept_changes", "ids", "filter", "cursor"];
    let body = RequestFields::of_body(&body, &known)?;
    let action = body.choice("action", &ACTIONS)?;
    let update = body.nested("set", UPDATE)?.as_ref().map(read_update).transpose()?;
    let action = match (action, &update) {
        (BulkAction::Update(_), Some(update)) => BulkAction::Update(update),
        (BulkAction::Update(_), None) => {
            return Err(body.bad("set", "missing; expected an object with the new values"));
        }
        (_, Some(_)) => {
            return Err(body.bad("set", "applies only to the action `update`; leave it out"));
        }
        (action, None) => action,
    };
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
    let (from, step) = (body.text::<String>("from")?, body.text::<String>("step")?);
    let how = match (from.as_deref(), amendment(&body, step.as_deref())?) {
        (Some(_), Some(_)) => {
            return Err(body.bad("from", "give only one of `from`, `step` and `accept_changes`"));
        }
        (from, amendment) => from.map(Rerun::From).or(amendment.map(Rerun::Amended)),
    };
    if let Some(how) = how {
        if action != BulkAction::Retry {
            let field = match how {
                Rerun::From(_) => "from",
                Rerun::Amended(Amendment::Reopen(_)) => "step",
                Rerun::Amended(Amendment::AcceptChanges) => "accept_changes",
            };
            return Err(body.bad(field, "applies only to the action `retry`; leave it out"));
        }
        page.node("rerun flows")?;
    }
    if action == BulkAction::Delete {
        page.node("delete jobs")?;
    }
    let _admitted = page.admit_searcher()?;
    let _guard = page.bulk.lock().await;
    let (is_by_filter, refusals) = (ids.is_none(), RefCell::default());
    let change = |jobs| async {
        match how {
            Some(how) => rerun_batch(&page, how, is_by_filter, jobs, &refusals).await,
            None => page.apply(action, jobs).await,
        }
    };
    let mut progress = BulkProgress::default();
    if let Some(ids) = ids {
        progress.add(&ids, &Admin::in_batches(action, ids.clone(), change).await?);
    } else if let (Some(filter), Some(update)) = (&filter, &update) {
        progress = page.admin().update_matching(filter, update, cursor).await?;
        if progress.changed > 0 {
            page.mark_job(action.mark(&progress.changed_jobs));
        }
    } else if let Some(filter) = filter {
        progress = page.admin().apply_to_query(action, &filter, cursor, change).await?;
    }
    for job in progress.skipped_jobs.iter_mut().filter(|it| it.reason.is_none()) {
        job.reason = refusals.borrow_mut().remove(&job.id);
    }
    // The changes are committed, so they are reported even if the reasons cannot be read.
    page.admin().explain_progress(action, &mut progress).await.unwrap_or_default();
    // Invalidate the overview only at the end. A recount after every batch would slow a long action
    // down.
    if progress.next.is_none() {
        page.changed();
    }
    ok(Redacted::public(progress))
}

/// Applies `action` to a job.
async fn change(page: &Shared, action: BulkAction<'_>, job: JobId) -> Result<Value, ApiError> {
    let (wish, result) = match action {
        BulkAction::Retry => ("retry the job", "was requeued"),
        BulkAction::Cancel => {
            ("cancel the job", "was cancelled; if it is running, it may still finish")
        }
        BulkAction::RunNow => ("run the job now", "is due now"),
        BulkAction::Delete => ("delete the job", "was deleted"),
        BulkAction::Update(_) => ("update the job", "was updated"),
    };
    if page.apply(action, vec![job]).await?.is_empty() {
        let skipped = page.admin().explain(action, &[job]).await?.remove(&job);
        return done(Err(format!(
            "cannot {wish}: {}",
            skipped.ok_or_else(|| not_found(job))?.reason
        )));
    }
    page.changed();
    let answer = done(Ok(format!("the job {result}")))?;
    Ok(if action == BulkAction::Retry { with_dependants(page, job, answer).await } else { answer })
}

/// Adds the number of a requeued job's cancelled dependants to `answer`, if it has any.
async fn with_dependants(page: &Shared, job: JobId, mut answer: Value) -> Value {
    // The retry is committed, so it is reported even if this count fails.
    if let Ok(count @ 1..) =
        page.admin().cancelled_because_of(&[job], LIST_MAX).await.map(|it| it.len())
    {
        answer["dependants"] = count.into();
    }
    answer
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
