//! The routes that list, set and remove the stored weights of tenants.

use meshwork_actors::admin::WeightError;
use meshwork_protocol::fair::TenantWeight;
use meshwork_protocol::fair::bounds::TENANT_WEIGHT_MAX;
use meshwork_protocol::id::Tenant;
use meshwork_protocol::redaction::Redacted;
use meshwork_protocol::store::limits::weights::ListWeights;
use serde_json::json;

use super::fields::RequestFields;
use super::request::{ApiRequest, ApiResult, ok};
use crate::web::audit;
use crate::web::error::ApiError;

const PAGE_LENGTH: u32 = 100;

pub(super) async fn list(call: ApiRequest) -> ApiResult {
    let page = ListWeights { after: call.query.text("after")?, max: PAGE_LENGTH + 1 };
    let mut weights = call.page.admin().weights(page).await?;
    let has_more = weights.len() > PAGE_LENGTH as usize;
    weights.truncate(PAGE_LENGTH as usize);
    let next = weights.last().filter(|_| has_more).map(|it| &it.tenant);
    ok(Redacted::public(json!({ "weights": weights, "next": next })))
}

pub(super) async fn set(call: ApiRequest) -> ApiResult {
    let (tenant, body): (Tenant, _) =
        (call.name()?, RequestFields::of_body(&call.body, &["weight"])?);
    audit::describe(&call.request, body.to_string());
    let weight = body.number("weight", 1..=TENANT_WEIGHT_MAX)?;
    let weight = weight.ok_or_else(|| body.bad("weight", "required"))?;
    let has_changed =
        call.page.admin().set_weight(&tenant, weight).await.map_err(|error| match error {
            WeightError::Store(error) => error.into(),
            error => ApiError::bad("name", error),
        })?;
    call.changed(has_changed, TenantWeight::outcome(&tenant, Some(weight)))
}

pub(super) async fn remove(call: ApiRequest) -> ApiResult {
    let tenant: Tenant = call.name()?;
    if !call.page.admin().remove_weight(&tenant).await? {
        return Err(ApiError::not_found(format!("tenant {tenant} has no stored weight")));
    }
    call.changed(true, TenantWeight::outcome(&tenant, None))
}
