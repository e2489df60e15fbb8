//! The routes that retry, cancel, delete and run jobs: one, a selection, or all that match a filter.

use actix_web::http::StatusCode;
use meshwork_actors::store::bulk;
use meshwork_protocol::id::JobId;
use meshwork_protocol::store::limits::LIST_MAX;
use meshwork_protocol::store::{BulkAction, Describe, StoreResult};
use serde_json::json;

use super::call::{Call, Reply, ok};
use super::fields::Fields;
use super::filter::{self, FILTER};
use crate::web::audit;
use crate::web::dashboard::Shared;
use crate::web::jobs::{self, Done, not_found};
use crate::web::refusal::Refusal;

pub(super) const ACTIONS: [BulkAction; 4] =
    [BulkAction::Retry, BulkAction::Cancel, BulkAction::RunNow, BulkAction::Delete];

pub(super) async fn retry(call: Call) -> Reply {
    of_one(&call, jobs::retry_job).await
}

pub(super) async fn retry_dependants(call: Call) -> Reply {
    of_one(&call, jobs::retry_dependants_of).await
}

pub(super) async fn cancel(call: Call) -> Reply {
    of_one(&call, jobs::cancel_job).await
}

/// Runs a change that the older routes share, which report an unknown job as a conflict.
async fn of_one(call: &Call, change: impl AsyncFnOnce(&Shared, JobId) -> Done) -> Reply {
    let job = call.job()?;
    match change(&call.page, job).await {
        Err(refusal) if refusal.status == StatusCode::CONFLICT => {
            let found = call.page.source.store().call(Describe::Jobs(vec![job])).await?;
            Err(if found.is_empty() { not_found(job) } else { refusal })
        }
        done => ok(done?.0),
    }
}

pub(super) async fn run_now(call: Call) -> Reply {
    explained(&call, BulkAction::RunNow, "the job is due now", "cannot run the job now").await
}

pub(super) async fn delete(call: Call) -> Reply {
    call.page.node("delete jobs")?;
    explained(&call, BulkAction::Delete, "the job was deleted", "cannot delete the job").await
}

async fn explained(call: &Call, action: BulkAction, done: &str, refused: &str) -> Reply {
    let job = call.job()?;
    if apply(&call.page, action, vec![job]).await?.is_empty() {
        let reason = bulk::explain(call.page.source.store(), action, job).await?;
        let reason = reason.ok_or_else(|| not_found(job))?;
        return Err(Refusal::conflict(format!("{refused}: {reason}")));
    }
    call.page.changed();
    ok(json!({ "done": done }))
}

/// Returns the jobs that were changed.
async fn apply(page: &Shared, action: BulkAction, jobs: Vec<JobId>) -> StoreResult<Vec<JobId>> {
    match action {
        BulkAction::Retry => page.source.retry(jobs).await,
        BulkAction::Cancel => page.source.cancel(jobs).await,
        _ => bulk::apply(page.source.store(), action, jobs).await,
    }
}

pub(super) async fn many(Call { page, request, body, .. }: Call) -> Reply {
    let body = Fields::of_body(&body, &["action", "ids", "filter", "cursor"])?;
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
    if action == BulkAction::Delete {
        page.node("delete jobs")?;
    }
    let _admitted = page.admit_searcher()?;
    let _turn = page.bulk.lock().await;
    let change = async |jobs| apply(&page, action, jobs).await;
    let progress = match filter {
        Some(filter) => {
            bulk::by_query(page.source.store(), action, &filter, cursor, change).await?
        }
        None => bulk::by_ids(action, ids.unwrap_or_default(), change).await?,
    };
    // A recount after every step would slow a long action down.
    if progress.next.is_none() {
        page.changed();
    }
    ok(progress)
}
