//! HTTP handlers that list, retry and cancel jobs, like the commands `meshwork jobs`, `retry` and
//! `cancel`.

use std::str::FromStr;

use actix_web::http::StatusCode;
use actix_web::web::{Json, Path, Query};
use meshwork_actors::runtime::clock::unix_ms;
use meshwork_actors::store::dependants::cancelled_because_of;
use meshwork_protocol::job::JobState;
use meshwork_protocol::store::limits::LIST_MAX;
use meshwork_protocol::store::waits::Wait;
use meshwork_protocol::store::{
    CheckReplay, CountJobs, Counts, JobFilter, JobPage, JobRecord, ListJobs, ListPlace, ReadJob,
    ReadSteps, ReadWaits, StepRecord,
};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::web::dashboard::{Operator, Viewer};
use crate::web::refusal::Refusal;

/// Jobs of one page.
const LISTED: usize = 50;

/// Which jobs. Unknown parameters are refused: a misspelled one would widen a replay.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Selection {
    state: Option<JobState>,
    handler: Option<String>,
    tenant: Option<String>,
    key: Option<String>,
    newer_than_s: Option<u64>,
    older_than_s: Option<u64>,
    /// The `next` of the answer before.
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

pub(super) async fn list(
    Viewer(page): Viewer,
    Query(jobs): Query<Selection>,
) -> Result<Json<JobPage>, Refusal> {
    Ok(Json(page.read(jobs.request(LISTED)?).await?))
}

pub(super) async fn counts(Viewer(page): Viewer) -> Result<Json<Counts>, Refusal> {
    Ok(Json(page.read(CountJobs).await?))
}

/// One job, with what it waits for and its steps.
#[derive(Serialize)]
pub(super) struct Detail {
    #[serde(flatten)]
    record: JobRecord,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    waits_for: Vec<Wait>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    steps: Vec<StepRecord>,
}

pub(super) async fn read(Viewer(page): Viewer, id: Path<String>) -> Result<Json<Detail>, Refusal> {
    let job = parsed("job", &id)?;
    let record = page.read(ReadJob { job }).await?;
    let record =
        record.ok_or_else(|| Refusal(StatusCode::NOT_FOUND, format!("job {id} was not found")))?;
    // The id of a duplicate from the inbox stands for another job.
    let job = record.spec.id;
    let waits = page.read(ReadWaits { jobs: vec![job] }).await?.pop();
    let waits_for = waits.map(|(_, waits)| waits).unwrap_or_default();
    Ok(Json(Detail { record, waits_for, steps: page.read(ReadSteps { job }).await? }))
}

/// Requeues a job. The answer counts the jobs that were cancelled because of it, if there are any.
pub(super) async fn retry(
    Operator(page): Operator,
    id: Path<String>,
) -> Result<Json<Value>, Refusal> {
    let jobs = vec![parsed("job", &id)?];
    if page.source.retry(jobs.clone()).await?.is_empty() {
        let refusal = page.read(CheckReplay { jobs }).await?.pop();
        let reason = refusal
            .map_or_else(|| "it must be dead or cancelled".to_owned(), |(_, it)| it.to_string());
        return done(Err(format!("cannot retry the job: {reason}")));
    }
    let mut answer = done(Ok("the job was requeued"))?;
    let dependants = cancelled_because_of(page.source.store(), &jobs, LIST_MAX).await?;
    if !dependants.is_empty() {
        answer["dependants"] = dependants.len().into();
    }
    Ok(answer)
}

/// Requeues the jobs that were cancelled because of a job.
pub(super) async fn retry_dependants(
    Operator(page): Operator,
    id: Path<String>,
) -> Result<Json<Value>, Refusal> {
    let job = parsed("job", &id)?;
    let dependants = cancelled_because_of(page.source.store(), &[job], usize::MAX).await?;
    if dependants.is_empty() {
        return done(Err("no job is cancelled because of this job"));
    }
    let mut retried = 0;
    for jobs in dependants.chunks(LIST_MAX) {
        retried += page.source.retry(jobs.to_vec()).await?.len();
    }
    done(Ok(format!("{retried} of {} dependent jobs were requeued", dependants.len())))
}

pub(super) async fn cancel(
    Operator(page): Operator,
    id: Path<String>,
) -> Result<Json<Value>, Refusal> {
    let cancelled = page.source.cancel(vec![parsed("job", &id)?]).await?;
    let not = "cannot cancel the job: it has already finished or does not exist";
    done(if cancelled.is_empty() {
        Err(not)
    } else {
        Ok("the job was cancelled; if it is running, it may still finish")
    })
}

/// Retries one page of the dead; the caller goes on with `next`, so that no request lasts long.
pub(super) async fn replay(
    Operator(page): Operator,
    Query(jobs): Query<Selection>,
) -> Result<Json<Value>, Refusal> {
    if jobs.state.is_some_and(|state| state != JobState::Dead) {
        return Err(Refusal::bad("state", "only dead (permanently failed) jobs can be requeued"));
    }
    let dead = Selection { state: Some(JobState::Dead), ..jobs }.request(LIST_MAX)?;
    let JobPage { jobs, next } = page.read(dead).await?;
    let retried = page.source.retry(jobs.iter().map(|job| job.id).collect()).await?;
    Ok(Json(json!({ "retried": retried.len(), "next": next })))
}

/// The answer to a change: what was done, or why nothing was.
pub(super) fn done<T: Into<String>>(result: Result<T, T>) -> Result<Json<Value>, Refusal> {
    let done = result.map_err(|reason| Refusal(StatusCode::CONFLICT, reason.into()))?;
    Ok(Json(json!({ "done": done.into() })))
}
