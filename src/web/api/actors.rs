//! The routes of durable actors and singletons.

use actix_web::http::StatusCode;
use meshwork_protocol::classify;
use meshwork_protocol::durable::inspect::bounds::PAGE_MAX;
use meshwork_protocol::durable::inspect::{ActorDetails, ActorError, ActorQuery, ActorVersion};
use meshwork_protocol::durable::{StoredActor, address, type_of};
use meshwork_protocol::id::Tenant;
use meshwork_protocol::redaction::Redacted;
use meshwork_protocol::store::limits::rules::excerpt;
use serde::{Deserialize, Serialize};
use serde_json::json;
use serde_json::value::RawValue;

use super::fields::RequestFields;
use super::request::{ApiRequest, ApiResult, ok};
use super::search::LISTED_DEFAULT;
use crate::web::audit;
use crate::web::error::ApiError;

pub(super) async fn list(ApiRequest { page, query, .. }: ApiRequest) -> ApiResult {
    let mut filter =
        ActorQuery::new().key_prefix(query.text::<String>("prefix")?.unwrap_or_default());
    (filter.name, filter.tenant) = (query.text("name")?, query.text("tenant")?);
    let max = query.number("limit", 1..=PAGE_MAX)?.unwrap_or(LISTED_DEFAULT);
    let cursor = query.text("cursor")?;
    let _admitted = page.admit_searcher()?;
    let found = page.scan(async move |admin| admin.actors(&filter, cursor, max).await).await?;
    ok(page.redact(found))
}

pub(super) async fn types(ApiRequest { page, query, .. }: ApiRequest) -> ApiResult {
    let tenant = query.text("tenant")?;
    let _admitted = page.admit_searcher()?;
    let types = page.scan(async move |admin| admin.actor_types(tenant).await).await?;
    ok(Redacted::public(types))
}

/// Returns the tenant and the address of the actor that a request names.
fn target(call: &ApiRequest) -> Result<(Tenant, String), ApiError> {
    #[derive(Deserialize)]
    struct Path {
        name: String,
        key: String,
    }

    let Path { name, key } =
        call.request.match_info().load().map_err(|e| ApiError::bad("key", e))?;
    if name.contains('/') {
        return Err(ApiError::bad("name", "the name of an actor has no `/`"));
    }
    Ok((call.query.text("tenant")?.unwrap_or_else(Tenant::default_tenant), address(&name, &key)))
}

pub(super) async fn read(call: ApiRequest) -> ApiResult {
    #[derive(Serialize)]
    struct Body {
        actor: Option<ActorDetails>,
    }

    classify! { Body: public(), actor => nested() }

    let (tenant, address) = target(&call)?;
    let actor =
        call.page.look_up(async move |admin| Ok(admin.actor(&tenant, &address).await?)).await?;
    ok(call.page.redact(Body { actor }))
}

pub(super) async fn mailbox(call: ApiRequest) -> ApiResult {
    let (tenant, address) = target(&call)?;
    let found = call
        .page
        .look_up(async move |admin| admin.actor_mailbox(&tenant, &address).await.map_err(refusal))
        .await?;
    ok(call.page.redact(found))
}

fn version(fields: &RequestFields) -> Result<ActorVersion, ApiError> {
    let missing =
        || fields.bad("version", "missing; give the version that was read with the actor");
    fields.text("version")?.ok_or_else(missing)
}

fn refusal(error: ActorError) -> ApiError {
    match error {
        ActorError::Store(error) => error.into(),
        ActorError::Conflict { .. } => ApiError::conflict(error.to_string()).of_field("version"),
        ActorError::TooLarge(_) => {
            ApiError::new(StatusCode::PAYLOAD_TOO_LARGE, error.to_string()).of_field("state")
        }
        ActorError::BadAddress(_) => ApiError::bad("key", error),
        ActorError::NoFormat => ApiError::bad("format", error),
        _ => ApiError::bad("state", error),
    }
}

pub(super) async fn replace(call: ApiRequest) -> ApiResult {
    /// Parse `state` separately. `RequestFields` treats `null` as absent, but `null` is a valid
    /// actor state.
    #[derive(Deserialize)]
    struct Body {
        state: Box<RawValue>,
    }

    let (tenant, address) = target(&call)?;
    // Check this before parsing. For a body that was JSON-encoded twice, the parser's error would
    // quote the actor's state, which would end up in the audit log.
    if !call.body.trim_ascii_start().starts_with(b"{") {
        return Err(ApiError::new(StatusCode::BAD_REQUEST, "the body must be a JSON object"));
    }
    let body = RequestFields::of_body(&call.body, &["version", "format", "state"])?;
    let (expected, format) = (version(&body)?, body.number("format", 0..=u32::MAX)?);
    audit::describe(&call.request, format!("version: {expected}, format: {}", json!(format)));
    let Body { mut state } = serde_json::from_slice(&call.body)
        .map_err(|_| body.bad("state", "missing; expected any JSON value"))?;
    let redaction = call.page.access.redaction();
    if redaction.is_active() {
        let old = call.page.admin().actor_state(&tenant, &address).await?;
        let found = ActorVersion::of(&old);
        if found != expected {
            return Err(refusal(ActorError::Conflict { expected, found }));
        }
        let old = old.record.and_then(|it| serde_json::from_str::<StoredActor>(&it).ok());
        state = redaction
            .restore(type_of(&address), old.as_ref().map(|it| &*it.state), &state)
            .map_err(|error| body.bad("state", error))?;
    }
    let replaced =
        call.page.admin().replace_actor(&tenant, &address, expected, format, &state).await;
    let version = replaced.map_err(refusal)?;
    let done = format!("the state of actor {address:?} was replaced");
    call.page.mark_job(done.clone());
    ok(Redacted::public(json!({ "done": done, "version": version })))
}

pub(super) async fn delete(call: ApiRequest) -> ApiResult {
    let ((tenant, address), expected) = (target(&call)?, version(&call.query)?);
    call.page.admin().delete_actor(&tenant, &address, expected).await.map_err(refusal)?;
    let (has_changed, done) =
        (expected != ActorVersion::NONE, format!("actor {address:?} was deleted"));
    if has_changed {
        call.page.mark_job(done.clone());
    }
    call.confirm(has_changed, done)
}

pub(super) async fn singletons(ApiRequest { page, .. }: ApiRequest) -> ApiResult {
    let singletons = page.look_up(async |admin| Ok(admin.singletons().await?)).await?;
    ok(page.redact(singletons).view(|all| json!({ "singletons": all })))
}

pub(super) async fn resume_singleton(call: ApiRequest) -> ApiResult {
    let name: String = call.name()?;
    let unknown =
        || ApiError::not_found(format!("no singleton called {:?} has started", excerpt(&name)));
    let has_changed = call.page.admin().resume_singleton(&name).await?.ok_or_else(unknown)?;
    call.changed(has_changed, format!("singleton {name} is resumed"))
}
