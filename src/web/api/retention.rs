//! The routes that list and edit retention rules.

use std::time::Duration;

use meshwork_protocol::redaction::Redacted;
use meshwork_protocol::store::bounds::RETENTION_MIN;
use meshwork_protocol::store::jobs::retention::policy::RetentionError;
use meshwork_protocol::store::jobs::retention::sweeps::check_rule;
use serde_json::json;

use super::fields::RequestFields;
use super::request::{ApiRequest, ApiResult, ok};
use crate::web::audit;
use crate::web::error::ApiError;

/// The maximum retention period: about 285 years, which is within the range of the settings.
const AGE_MS_MAX: u64 = 9_000_000_000_000;

pub(super) async fn list(call: ApiRequest) -> ApiResult {
    ok(Redacted::public(json!({ "rules": call.page.admin().retention().await? })))
}

pub(super) async fn set(call: ApiRequest) -> ApiResult {
    let body = RequestFields::of_body(&call.body, &["selector", "age_ms"])?;
    audit::describe(&call.request, body.to_string());
    let selector = selector(&body)?;
    let age_ms = body.number("age_ms", RETENTION_MIN.as_secs() * 1_000..=AGE_MS_MAX)?;
    let set = call.page.admin().set_retention(&selector, age_ms.map(Duration::from_millis)).await;
    call.changed(set.map_err(refusal)?, format!("the retention of {selector} is set"))
}

pub(super) async fn remove(call: ApiRequest) -> ApiResult {
    let selector = selector(&call.query)?;
    if !call.page.admin().remove_retention(&selector).await.map_err(refusal)? {
        return Err(ApiError::not_found(format!("no rule for {selector} is stored")));
    }
    call.changed(true, format!("the retention rule {selector} was removed"))
}

fn selector(fields: &RequestFields) -> Result<String, ApiError> {
    let text: String = fields.text("selector")?.unwrap_or_default();
    check_rule(&text, None).map_err(|problem| fields.bad("selector", problem))
}

fn refusal(error: RetentionError) -> ApiError {
    match error {
        RetentionError::Store(error) => error.into(),
        error => ApiError::bad("selector", error),
    }
}
