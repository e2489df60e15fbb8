//! The route that enqueues a job, and optionally awaits its outcome.

use std::collections::BTreeSet;

use actix_web::http::StatusCode;
use meshwork_actors::jobs::detached::Placer;
use meshwork_actors::request::batch::Batch;
use meshwork_actors::request::enqueue::{Accepted, EnqueueError, UntypedEnqueue};
use meshwork_protocol::classify;
use meshwork_protocol::job::Due;
use meshwork_protocol::sort::CollectOrdered;
use meshwork_protocol::store::jobs::prerequisites::PREREQUISITES_PAGE_MAX;
use meshwork_protocol::store::{JobStatus, Leases};
use serde::Serialize;

use super::new_job;
use super::outcome::{OutcomeBody, OutcomeWaiter};
use super::request::{ApiRequest, ApiResult};
use super::response::ApiResponse;
use crate::node::Mesh;
use crate::web::audit;
use crate::web::dashboard::WaiterKind;
use crate::web::error::ApiError;

#[derive(Serialize)]
struct EnqueueResponse {
    #[serde(flatten)]
    outcome: OutcomeBody,
    duplicate: bool,
}

classify! { EnqueueResponse: public(duplicate), outcome => nested() }

pub(super) async fn enqueue(call: ApiRequest) -> ApiResult {
    let node = call.page.node("enqueue jobs over HTTP")?;
    let job = new_job::read(&call.body)?;
    let handler = job.handler.clone();
    audit::describe(&call.request, format!("handler: {handler}, tenant: {}", job.tenant));
    let is_due = job.due == Due::AtOnce
        && job.debounce.is_none()
        && job.serial.is_none()
        && job.after.is_empty();
    check_prerequisites(node, &job).await?;
    // Check the limit on waiting requests before storing the job, so that a rejected request stores
    // nothing.
    let waiter = OutcomeWaiter::admit(&call, WaiterKind::Producer)?;
    let Accepted { id, duplicate, .. } = store(node, job).await.map_err(refusal)?;
    let (code, verb) = match duplicate {
        true => (StatusCode::OK, "exists already"),
        false => (StatusCode::CREATED, "was enqueued"),
    };
    audit::enqueued(&call.request, code, &format!("job {id} {verb}"));

    let status = if is_due { JobStatus::Due } else { JobStatus::Scheduled };
    let mut outcome = OutcomeBody::unfinished(id, handler, status);
    // Only the store knows the status of a duplicate or delayed job. A new job is already stored,
    // so the client gets its id even if this read fails. A waiter reads the status itself if the job
    // does not finish in time.
    if duplicate || !is_due && waiter.is_none() {
        outcome = match OutcomeBody::read(node.admin(), id).await {
            Ok(stored) => stored,
            // Fail for a duplicate. Redacting the response needs the existing job's handler, which
            // may differ from the requested one and is unknown without this read.
            Err(refusal) if duplicate => return Err(refusal),
            Err(_) => outcome,
        };
    }
    if let Some(waiter) = waiter {
        outcome = waiter.wait(outcome).await;
    }
    Ok(ApiResponse::json(code, call.page.redact(EnqueueResponse { outcome, duplicate })))
}

/// Refuses a job that names an unknown prerequisite, as `meshwork enqueue --from` does. The store
/// would otherwise cancel the job.
async fn check_prerequisites(node: &Mesh, job: &UntypedEnqueue) -> Result<(), ApiError> {
    let after: BTreeSet<_> = job.after.iter().map(|it| it.job).collect_ordered();
    let look_up = |jobs| node.admin().lookup(jobs);
    for jobs in Vec::from_iter(after).chunks(PREREQUISITES_PAGE_MAX) {
        let known = look_up(jobs.to_vec()).await?;
        if let Some(unknown) = jobs.iter().find(|id| known.iter().all(|row| row.id != **id)) {
            // If the job is already stored, accept the request as a duplicate. Its prerequisites
            // may have been pruned since the first request.
            if !look_up(vec![job.id]).await?.is_empty() {
                break;
            }
            return Err(ApiError::bad(
                "after",
                format!("job {unknown} was not found; enqueue it first, or leave it out"),
            ));
        }
    }
    Ok(())
}

async fn store(node: &Mesh, job: UntypedEnqueue) -> Result<Accepted, EnqueueError> {
    let mut batch = Batch::new();
    batch.push_untyped(job);
    let tickets = match node.enqueue_batch(batch.clone()).await {
        // Accept a handler that this node does not know, because a client behind a load balancer
        // cannot choose its node. The job is stored as the command line would store it.
        Err(EnqueueError::UnknownHandler(_)) => {
            Placer::new(node.store().call(Leases).await?).enqueue(node.store(), batch).await?
        }
        tickets => tickets?,
    };
    Ok(tickets.accepted()[0])
}

pub(super) fn refusal(error: EnqueueError) -> ApiError {
    let status = match error {
        EnqueueError::TenantBusy { .. } | EnqueueError::Overloaded { .. } => {
            StatusCode::TOO_MANY_REQUESTS
        }
        EnqueueError::Store(error) => return error.into(),
        EnqueueError::Busy { .. } | EnqueueError::Stopping => StatusCode::SERVICE_UNAVAILABLE,
        EnqueueError::IdTaken(_) => StatusCode::CONFLICT,
        _ => StatusCode::BAD_REQUEST,
    };
    ApiError::new(status, error.to_string())
}
