//! Reads the JSON form of a job from a request's body, and finds the field at fault if it is invalid.

use actix_web::http::StatusCode;
use meshwork_actors::request::enqueue::UntypedEnqueue;
use meshwork_actors::request::json::{JobJson, JsonError};
use meshwork_protocol::bounds::ARGUMENT_BYTES_MAX;
use meshwork_protocol::id::HandlerName;
use meshwork_protocol::options::OPTIONS;
use meshwork_protocol::store::limits::rules::excerpt;
use serde_json::Value;

use super::fields::JsonMembers;
use crate::web::error::ApiError;

/// The maximum number of JSON members that are examined to find the invalid field. It exceeds the
/// number of valid fields, so in a longer object, one of the examined members must be unknown or
/// repeated.
const MEMBERS_MAX: usize = OPTIONS.len() + 3;

pub(super) fn read(body: &[u8]) -> Result<UntypedEnqueue, ApiError> {
    JobJson::parse(body).and_then(JobJson::into_request).map_err(|error| {
        let refusal = |status| ApiError::new(status, error.to_string());
        let members = match serde_json::from_slice(body) {
            Ok(JsonMembers(members)) => members,
            // Do not return the parser's error. If the job was JSON-encoded twice, the error would
            // quote the job, and the job would end up in the log.
            Err(error) if error.is_data() => {
                return ApiError::new(StatusCode::BAD_REQUEST, "the body must be a JSON object");
            }
            Err(_) => return refusal(StatusCode::BAD_REQUEST),
        };
        // Add the fields one at a time. The first that reproduces the error is at fault.
        let mut start = Vec::new();
        for (name, value) in members.into_iter().take(MEMBERS_MAX) {
            start.push(format!("{}:{value}", Value::from(name.as_str())));
            if error_of(&start).is_some_and(|it| gist(&it) == gist(&error)) {
                let is_large = name == "arguments" && value.get().len() > ARGUMENT_BYTES_MAX;
                let status =
                    if is_large { StatusCode::PAYLOAD_TOO_LARGE } else { StatusCode::BAD_REQUEST };
                return refusal(status).of_field(&excerpt(&name));
            }
        }
        // No given field is at fault, so `handler`, the only required field, must be missing.
        refusal(StatusCode::BAD_REQUEST).of_field("handler")
    })
}

/// Validates an object that has only `members`, and returns its error. A missing handler is
/// allowed.
fn error_of(members: &[String]) -> Option<JsonError> {
    let job = JobJson::parse(format!("{{{}}}", members.join(",")).as_bytes());
    let handler = |job: &JobJson| job.handler.clone().or_else(|| HandlerName::new("any").ok());
    job.and_then(|job| JobJson { handler: handler(&job), ..job }.into_request()).err()
}

/// Returns an error's message without the position, which depends on the layout of the text.
fn gist(error: &JsonError) -> String {
    let message = error.to_string();
    let ends = [", at column ", ", in line ", " (the field `"].map(|mark| message.find(mark));
    message[..ends.into_iter().flatten().min().unwrap_or(message.len())].into()
}
