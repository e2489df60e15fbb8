//! Writes requests in the JSON form.

use std::time::Duration;

use meshwork_protocol::id::QueueName;
use meshwork_protocol::job::{Due, Overrides};
use meshwork_protocol::released::Terms;
use meshwork_protocol::trace::TraceContext;

use super::fields::{After, Fields};
use super::times::{write_duration, write_time};
use crate::request::enqueue::{EnqueueError, UntypedEnqueue};

/// Returns the JSON object of a request.
///
/// # Errors
///
/// Returns [`EnqueueError::NotJson`] if the request's arguments are not JSON.
pub fn write_job(request: &UntypedEnqueue) -> Result<String, EnqueueError> {
    // Without `..`, so that a new option cannot be forgotten.
    let UntypedEnqueue {
        id,
        handler,
        arguments,
        key,
        tenant,
        priority,
        due,
        max_attempts,
        overrides: Overrides { retry, timeout },
        pinned,
        terms: Terms { at_most_once, unique, expires, serial, queue, trace, after },
        names_queue,
        limit,
        debounce,
        debounce_for,
        debounce_max,
    } = request;
    let not_json = |error: serde_json::Error| EnqueueError::NotJson(error.to_string());
    let (delay, at) = if *due == Due::AtOnce { (None, None) } else { delay_or_time(*due) };
    let (expires_in, expires_at) = expires.map(delay_or_time).unwrap_or_default();
    let fields = Fields {
        handler: Some(handler.clone()),
        arguments: Some(serde_json::from_str(arguments).map_err(not_json)?),
        id: Some(*id),
        key: key.as_deref().map(Into::into),
        tenant: Some(tenant.clone()),
        queue: queue.clone().or_else(|| names_queue.then(QueueName::default_queue)),
        priority: Some(*priority).filter(|priority| *priority != 0),
        delay,
        at,
        expires_in,
        expires_at,
        max_attempts: *max_attempts,
        timeout: timeout.map(duration),
        backoff: retry.map(|retry| duration(retry.backoff)),
        backoff_max: retry.map(|retry| duration(retry.backoff_max)),
        at_most_once: at_most_once.then_some(true),
        pinned: pinned.then_some(true),
        unique: unique.as_deref().map(Into::into),
        serial: serial.as_deref().map(Into::into),
        limit: limit.as_deref().map(Into::into),
        debounce: debounce.as_deref().map(Into::into),
        debounce_for: debounce_for.map(duration),
        debounce_max: debounce_max.map(duration),
        after: after.as_ref().map(|after| after.iter().map(After::from).collect()),
        traceparent: trace.as_ref().map(|trace| trace.traceparent().into()),
        tracestate: trace
            .as_ref()
            .map(TraceContext::tracestate)
            .filter(|it| !it.is_empty())
            .map(Into::into),
    };
    serde_json::to_string(&fields).map_err(not_json)
}

fn delay_or_time(due: Due) -> (Option<String>, Option<String>) {
    match due {
        Due::AtOnce => (Some(write_duration(0)), None),
        Due::After { ms } => (Some(write_duration(ms)), None),
        Due::At { unix_ms } => (None, Some(write_time(unix_ms))),
    }
}

fn duration(duration: Duration) -> String {
    write_duration(u64::try_from(duration.as_millis()).unwrap_or(u64::MAX))
}
