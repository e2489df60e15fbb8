//! The job routes that predate `/api/v1`, and the single-job actions that both versions share.

use std::str::FromStr;

use actix_web::http::StatusCode;
use actix_web::web::{Json, Path, Query};
use meshwork_actors::admin::{Inspection, Listed, Retried, RetrySelection};
use meshwork_actors::runtime::clock::unix_ms;
use meshwork_protocol::classify;
use meshwork_protocol::id::JobId;
use meshwork_protocol::job::JobState;
use meshwork_protocol::redaction::Redacted;
use meshwork_protocol::store::inspect::bounds::{LIST_MAX, LISTED_PREREQUISITES_MAX};
use meshwork_protocol::store::{BulkAction, Counts, JobFilter, JobPage, ListJobs, ListPlace};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::error::ApiError;
use crate::web::dashboard::{Operator, Shared, Viewer};

/// The number of jobs per page.
const LISTED: usize = 50;

/// The response to a change.
pub(super) type ChangeResponse = Result<Json<Value>, ApiError>;

/// The query parameters that select jobs. Unknown parameters are rejected, because ignoring a
/// misspelled filter would retry more jobs than intended.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct JobParams {
    state: Option<JobState>,
    handler: Option<String>,
    tenant: Option<String>,
    key: Option<String>,
    newer_than_s: Option<u64>,
    older_than_s: Option<u64>,
    /// The `next` cursor of the previous response.
    before: Option<u64>,
}

impl JobParams {
    fn request(self, max: usize) -> Result<ListJobs, ApiError> {
        let ago = |seconds: u64| unix_ms().saturating_sub(seconds.saturating_mul(1_000));
        let filter = JobFilter {
            states: self.state.into_iter().collect(),
            handler: self.handler.map(|name| parsed("handler", &name)).transpose()?,
            tenant: self.tenant.map(|name| parsed("tenant", &name)).transpose()?,
            key: self.key,
            accepted_from_ms: self.newer_than_s.map(ago),
            accepted_before_ms: self.older_than_s.map(ago),
        };
        Ok(ListJobs { filter, before: self.before.map(ListPlace), max })
    }
}

fn parsed<T: FromStr<Err: std::fmt::Display>>(what: &str, text: &str) -> Result<T, ApiError> {
    text.parse().map_err(|error| ApiError::bad(what, error))
}

#[derive(Serialize)]
pub(super) struct JobListing {
    jobs: Vec<Listed>,
    next: Option<ListPlace>,
}

classify! { JobListing: public(next), jobs => nested() }

pub(super) async fn list(
    Viewer(page): Viewer,
    Query(jobs): Query<JobParams>,
) -> Result<Json<Redacted<JobListing>>, ApiError> {
    let jobs = jobs.request(LISTED)?;
    let (jobs, next) = page.scan_all(async |admin| admin.list_annotated(jobs).await).await?;
    Ok(Json(page.redact(JobListing { jobs, next })))
}

pub(super) async fn counts(Viewer(page): Viewer) -> Result<Json<Counts>, ApiError> {
    Ok(Json(page.scan_all(async |admin| admin.counts().await).await?))
}

pub(super) fn not_found(job: JobId) -> ApiError {
    ApiError::not_found(format!("job {job} was not found"))
}

pub(super) async fn read(
    Viewer(page): Viewer,
    id: Path<String>,
) -> Result<Json<Redacted<Inspection>>, ApiError> {
    let job = parsed("job", &id)?;
    let found = page
        .look_up(async move |admin| Ok(admin.inspect(job, LISTED_PREREQUISITES_MAX).await?))
        .await?;
    Ok(Json(page.redact(found.ok_or_else(|| not_found(job))?)))
}

pub(super) async fn retry(Operator(page): Operator, id: Path<String>) -> ChangeResponse {
    change(&page, BulkAction::Retry, parsed("job", &id)?).await.map_err(as_released)
}

pub(super) async fn retry_dependants(Operator(page): Operator, id: Path<String>) -> ChangeResponse {
    retry_dependants_of(&page, parsed("job", &id)?).await.map_err(as_released)
}

pub(super) async fn cancel(Operator(page): Operator, id: Path<String>) -> ChangeResponse {
    change(&page, BulkAction::Cancel, parsed("job", &id)?).await.map_err(as_released)
}

/// Converts 404 to 409, because the older routes report an unknown job as a conflict.
fn as_released(mut refusal: ApiError) -> ApiError {
    if refusal.status == StatusCode::NOT_FOUND {
        refusal.status = StatusCode::CONFLICT;
    }
    refusal
}

/// Applies `action` to a job. After a retry, the response includes the number of the job's
/// cancelled dependants, if it has any.
pub(super) async fn change(page: &Shared, action: BulkAction, job: JobId) -> ChangeResponse {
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
pub(super) async fn retry_dependants_of(page: &Shared, job: JobId) -> ChangeResponse {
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

/// Retries one page of dead jobs. The client continues with `next`, which keeps each request short.
pub(super) async fn retry_dead(
    Operator(page): Operator,
    Query(jobs): Query<JobParams>,
) -> Result<Json<Value>, ApiError> {
    if jobs.state.is_some_and(|state| state != JobState::Dead) {
        return Err(ApiError::bad("state", "only dead (permanently failed) jobs can be requeued"));
    }
    let dead = JobParams { state: Some(JobState::Dead), ..jobs }.request(LIST_MAX)?;
    let JobPage { jobs, next } = page.scan_all(async |admin| admin.list(dead).await).await?;
    let retried = page.apply(BulkAction::Retry, jobs.iter().map(|job| job.id).collect()).await?;
    if next.is_none() {
        page.changed();
    }
    Ok(Json(json!({ "retried": retried.len(), "next": next })))
}

/// Builds the response to a change: a success message, or a conflict with its reason.
pub(super) fn done<T: Into<String>>(result: Result<T, T>) -> ChangeResponse {
    let done = result.map_err(ApiError::conflict)?;
    Ok(Json(json!({ "done": done.into() })))
}
