//! The routes for jobs that predate `/api/v1`, and the changes of one job that both versions share.

use std::str::FromStr;

use actix_web::web::{Json, Path, Query};
use meshwork_actors::runtime::clock::unix_ms;
use meshwork_actors::store::dependants::cancelled_because_of;
use meshwork_actors::store::messages::StoreHandle;
use meshwork_protocol::id::JobId;
use meshwork_protocol::job::JobState;
use meshwork_protocol::store::limits::LIST_MAX;
use meshwork_protocol::store::waits::Wait;
use meshwork_protocol::store::{
    CheckReplay, CountJobs, Counts, JobFilter, JobPage, JobRecord, ListJobs, ListPlace, ReadJob,
    ReadSteps, ReadWaits, StepRecord,
};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::web::dashboard::{Operator, Shared, Viewer};
use crate::web::refusal::Refusal;

/// Jobs of one page.
const LISTED: usize = 50;

/// The response to a change.
pub(super) type Done = Result<Json<Value>, Refusal>;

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
    let mut listed = page.scan_by(jobs.request(LISTED)?).await?;
    page.access
        .redaction()
        .apply_to_errors(listed.jobs.iter_mut().filter_map(|it| it.error.as_mut()));
    Ok(Json(listed))
}

pub(super) async fn counts(Viewer(page): Viewer) -> Result<Json<Counts>, Refusal> {
    Ok(Json(page.scan_by(CountJobs).await?))
}

/// One job, with what it waits for and its steps.
#[derive(Serialize)]
pub(super) struct Detail {
    #[serde(flatten)]
    pub(super) record: JobRecord,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) waits_for: Vec<Wait>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) steps: Vec<StepRecord>,
}

impl Detail {
    /// Reads a job. The caller has to redact it.
    pub(super) async fn read(store: &StoreHandle, job: JobId) -> Result<Self, Refusal> {
        let record = store.call(ReadJob { job }).await?.ok_or_else(|| not_found(job))?;
        // The id of a duplicate from the inbox stands for another job.
        let job = record.spec.id;
        let waits = store.call(ReadWaits { jobs: vec![job] }).await?.pop();
        let waits_for = waits.map(|(_, waits)| waits).unwrap_or_default();
        Ok(Self { record, waits_for, steps: store.call(ReadSteps { job }).await? })
    }
}

pub(super) fn not_found(job: JobId) -> Refusal {
    Refusal::not_found(format!("job {job} was not found"))
}

pub(super) async fn read(Viewer(page): Viewer, id: Path<String>) -> Result<Json<Detail>, Refusal> {
    let job = parsed("job", &id)?;
    let mut detail = page.look_up(async move |store| Detail::read(store, job).await).await?;
    page.access.redaction().apply_to_job(&mut detail.record, &mut detail.steps);
    Ok(Json(detail))
}

pub(super) async fn retry(Operator(page): Operator, id: Path<String>) -> Done {
    retry_job(&page, parsed("job", &id)?).await
}

pub(super) async fn retry_dependants(Operator(page): Operator, id: Path<String>) -> Done {
    retry_dependants_of(&page, parsed("job", &id)?).await
}

pub(super) async fn cancel(Operator(page): Operator, id: Path<String>) -> Done {
    cancel_job(&page, parsed("job", &id)?).await
}

/// Requeues a job. The answer counts the jobs that were cancelled because of it, if there are any.
pub(super) async fn retry_job(page: &Shared, job: JobId) -> Done {
    let (store, jobs) = (page.source.store(), vec![job]);
    if page.source.retry(jobs.clone()).await?.is_empty() {
        let refusal = store.call(CheckReplay { jobs }).await?.pop();
        let reason = refusal
            .map_or_else(|| "it must be dead or cancelled".to_owned(), |(_, it)| it.to_string());
        return done(Err(format!("cannot retry the job: {reason}")));
    }
    page.changed();
    let mut answer = done(Ok("the job was requeued"))?;
    let dependants = cancelled_because_of(store, &jobs, LIST_MAX).await?;
    if !dependants.is_empty() {
        answer["dependants"] = dependants.len().into();
    }
    Ok(answer)
}

/// Requeues the jobs that were cancelled because of a job.
pub(super) async fn retry_dependants_of(page: &Shared, job: JobId) -> Done {
    let dependants = cancelled_because_of(page.source.store(), &[job], usize::MAX).await?;
    if dependants.is_empty() {
        return done(Err("no job is cancelled because of this job"));
    }
    let mut retried = 0;
    for jobs in dependants.chunks(LIST_MAX) {
        retried += page.source.retry(jobs.to_vec()).await?.len();
    }
    page.changed();
    done(Ok(format!("{retried} of {} dependent jobs were requeued", dependants.len())))
}

pub(super) async fn cancel_job(page: &Shared, job: JobId) -> Done {
    if page.source.cancel(vec![job]).await?.is_empty() {
        return done(Err("cannot cancel the job: it has already finished or does not exist"));
    }
    page.changed();
    done(Ok("the job was cancelled; if it is running, it may still finish"))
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
    let JobPage { jobs, next } = page.scan_by(dead).await?;
    let retried = page.source.retry(jobs.iter().map(|job| job.id).collect()).await?;
    if next.is_none() {
        page.changed();
    }
    Ok(Json(json!({ "retried": retried.len(), "next": next })))
}

/// The answer to a change: what was done, or why nothing was.
pub(super) fn done<T: Into<String>>(result: Result<T, T>) -> Done {
    let done = result.map_err(Refusal::conflict)?;
    Ok(Json(json!({ "done": done.into() })))
}
