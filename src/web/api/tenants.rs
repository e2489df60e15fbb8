//! The routes that erase tenants.

use std::time::Duration;

use actix_rt::time::timeout;
use meshwork_protocol::id::Tenant;
use meshwork_protocol::redaction::Redacted;
use meshwork_protocol::store::erasure::{EraseError, Erased};
use serde_json::json;

use super::request::{ApiRequest, ApiResult, ok};
use crate::web::error::ApiError;

/// How long a request erases before it leaves the rest to a node.
const ERASE_TIME_MAX: Duration = Duration::from_secs(2);

pub(super) async fn erase(call: ApiRequest) -> ApiResult {
    let (tenant, admin, mut erased): (Tenant, _, _) =
        (call.name()?, call.page.admin(), Erased::default());
    admin.begin_erasure(&tenant).await.map_err(|error| match error {
        EraseError::Store(error) => error.into(),
        error => ApiError::bad("name", error),
    })?;
    let finished = timeout(ERASE_TIME_MAX, admin.finish_erasure(&tenant, &mut erased)).await;
    call.page.changed();
    let is_finished = finished.ok().transpose()?.is_some();
    ok(Redacted::public(json!({ "finished": is_finished, "erased": erased })))
}

pub(super) async fn erasures(call: ApiRequest) -> ApiResult {
    let tenants: Vec<_> = call.page.admin().erasures().await?.into_keys().collect();
    ok(Redacted::public(json!({ "tenants": tenants })))
}
