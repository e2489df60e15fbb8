//! The job routes that predate `/api/v1`, and the single-job actions that both versions share.

use std::str::FromStr;

use actix_web::http::StatusCode;
use actix_web::web::{Json, Path, Query};
use meshwork_actors::admin::{Inspection, Listed, Retried, Retry};
use meshwork_actors::runtime::clock::unix_ms;
use meshwork_protocol::classify;
use meshwork_protocol::id::JobId;
use meshwork_protocol::job::JobState;
use meshwork_protocol::redaction::Redacted;
use meshwork_protocol::store::limits::{LIST_MAX, LISTED_PREREQUISITES_MAX};
use meshwork_protocol::store::{BulkAction, Counts, JobFilter, JobPage, ListJobs, ListPlace};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::web::dashboard::{Operator, Shared, Viewer};
use crate::web::refusal::Refusal;

/// The number of jobs per page.
const LISTED: usize = 50;

/// The response to a change.
pub(super) type Done = Result<Json<Value>, Refusal>;

/// The query parameters that select jobs. Unknown parameters are rejected, because ignoring a
/// misspelled one would widen a manual retry.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Selection {
    state: Option<JobState>,
    handler: Option<String>,
    tenant: Option<String>,
    key: Option<String>,
    newer_than_s: Option<u64>,
    older_than_s: Option<u64>,
    /// The `next` cursor of the previous response.
    before: Option<u64>,
}

impl Selection {
    fn request(self, max: usize) -> Result<ListJobs, Refusal> {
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

fn parsed<T: FromStr<Err: std::fmt::Display>>(what: &str, text: &str) -> Result<T, Refusal> {
    text.parse().map_err(|error| Refusal::bad(what, error))
}

#[derive(Serialize)]
pub(super) struct Listing {
    jobs: Vec<Listed>,
    next: Option<ListPlace>,
}

classify! { Listing: public(next), jobs => nested() }

pub(super) async fn list(
    Viewer(page): Viewer,
    Query(jobs): Query<Selection>,
) -> Result<Json<Redacted<Listing>>, Refusal> {
    let jobs = jobs.request(LISTED)?;
    let (jobs, next) = page.scan_all(async |admin| admin.list_annotated(jobs).await).await?;
    Ok(Json(page.redact(Listing { jobs, next })))
}

pub(super) async fn counts(Viewer(page): Viewer) -> Result<Json<Counts>, Refusal> {
    Ok(Json(page.scan_all(async |admin| admin.counts().await).await?))
}

pub(super) fn not_found(job: JobId) -> Refusal {
    Refusal::not_found(format!("job {job} was not found"))
}

pub(super) async fn read(
    Viewer(page): Viewer,
    id: Path<String>,
) -> Result<Json<Redacted<Inspection>>, Refusal> {
    let job = parsed("job", &id)?;
    let found = page
        .look_up(async move |admin| Ok(admin.inspect(job, LISTED_PREREQUISITES_MAX).await?))
        .await?;
    Ok(Json(page.redact(found.ok_or_else(|| not_found(job))?)))
}

pub(super) async fn retry(Operator(page): Operator, id: Path<String>) -> Done {
    change(&page, BulkAction::Retry, parsed("job", &id)?).await.map_err(as_released)
}

pub(super) async fn retry_dependants(Operator(page): Operator, id: Path<String>) -> Done {
    retry_dependants_of(&page, parsed("job", &id)?).await.map_err(as_released)
}

pub(super) async fn cancel(Operator(page): Operator, id: Path<String>) -> Done {
    change(&page, BulkAction::Cancel, parsed("job", &id)?).await.map_err(as_released)
}

/// Converts 404 to 409, because the older routes report an unknown job as a conflict.
fn as_released(mut refusal: Refusal) -> Refusal {
    if refusal.status == StatusCode::NOT_FOUND {
        refusal.status = StatusCode::CONFLICT;
    }
    refusal
}

/// Applies `action` to a job. After a retry, the response includes the number of the job's
/// cancelled dependants, if it has any.
pub(super) async fn change(page: &Shared, action: BulkAction, job: JobId) -> Done {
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
pub(super) async fn retry_dependants_of(page: &Shared, job: JobId) -> Done {
    let mut jobs = Retried::default();
    let change = async |jobs| page.apply(BulkAction::Retry, jobs).await;
    page.admin().retry(Retry::DependantsOf(job), &mut jobs, change).await?;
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
pub(super) async fn replay(
    Operator(page): Operator,
    Query(jobs): Query<Selection>,
) -> Result<Json<Value>, Refusal> {
    if jobs.state.is_some_and(|state| state != JobState::Dead) {
        return Err(Refusal::bad("state", "only dead (permanently failed) jobs can be requeued"));
    }
    let dead = Selection { state: Some(JobState::Dead), ..jobs }.request(LIST_MAX)?;
    let JobPage { jobs, next } = page.scan_all(async |admin| admin.list(dead).await).await?;
    let retried = page.apply(BulkAction::Retry, jobs.iter().map(|job| job.id).collect()).await?;
    if next.is_none() {
        page.changed();
    }
    Ok(Json(json!({ "retried": retried.len(), "next": next })))
}

/// Builds the response to a change: a success message, or a conflict with its reason.
pub(super) fn done<T: Into<String>>(result: Result<T, T>) -> Done {
    let done = result.map_err(Refusal::conflict)?;
    Ok(Json(json!({ "done": done.into() })))
}
