//! The route that sends a signal.

use std::collections::BTreeMap;

use actix_web::http::StatusCode;
use meshwork_actors::jobs::detached::Placer;
use meshwork_actors::request::enqueue::EnqueueError;
use meshwork_actors::request::signal::{SignalError, SignalJson};
use meshwork_protocol::redaction::Redacted;
use meshwork_protocol::store::Leases;
use serde_json::json;
use serde_json::value::RawValue;

use super::fields::RequestFields;
use super::request::{ApiRequest, ApiResult, ok};
use super::{enqueue, new_job};
use crate::web::audit;
use crate::web::error::ApiError;

/// Splits a request body into the signal and the optional job in its `start` field.
fn split(body: &[u8]) -> serde_json::Result<(SignalJson, Option<&RawValue>)> {
    let mut fields: BTreeMap<String, Option<&RawValue>> = serde_json::from_slice(body)?;
    match fields.remove("start") {
        Some(start) => Ok((serde_json::from_slice(&serde_json::to_vec(&fields)?)?, start)),
        None => Ok((serde_json::from_slice(body)?, None)),
    }
}

pub(super) async fn signal(call: ApiRequest) -> ApiResult {
    let known = ["signal", "payload", "id", "job", "handler", "unique", "tenant", "start"];
    let name =
        RequestFields::of_body(&call.body, &known)?.text::<String>("signal")?.unwrap_or_default();
    audit::describe(&call.request, format!("signal: {name}"));
    let (signal, start) = split(&call.body)
        .map_err(|error| ApiError::new(StatusCode::BAD_REQUEST, error.to_string()))?;
    let sent = match start {
        Some(job) => {
            let node = call.page.node("enqueue jobs over HTTP")?;
            let admin = node.admin();
            let job = new_job::read(job.get().as_bytes()).map_err(|it| it.of_field("start"))?;
            let job = Placer::new(admin.store().call(Leases).await?).place(job);
            let job = job.map_err(|e| ApiError::bad("start", e))?;
            match node.check_start(&job).await {
                // As with an enqueue, accept an unknown handler, because a client cannot direct its
                // request to a node that has the handler.
                Ok(()) | Err(EnqueueError::UnknownHandler(_)) => {
                    admin.signal_or_start(signal.into(), job).await
                }
                Err(refusal) => admin.signal_or_refuse(signal.into(), job, refusal).await,
            }
        }
        None => call.page.admin().signal(signal.into()).await,
    };
    let job = sent.map_err(|error| {
        let status = match error {
            SignalError::NoSuchJob(_) => StatusCode::NOT_FOUND,
            SignalError::Finished(_) => StatusCode::CONFLICT,
            SignalError::Full(_) => StatusCode::TOO_MANY_REQUESTS,
            SignalError::Store(_) => StatusCode::SERVICE_UNAVAILABLE,
            SignalError::Rejected(error) => return enqueue::refusal(error),
            _ => StatusCode::BAD_REQUEST,
        };
        ApiError::new(status, error.to_string())
    })?;
    ok(Redacted::public(json!({ "done": format!("the signal was sent to job {job}"), "job": job })))
}
