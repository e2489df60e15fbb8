//! The routes that pause queues, limit keys and tenants, edit limits and drain nodes.

use std::time::Duration;

use meshwork_actors::admin::LimitError;
use meshwork_protocol::id::{NodeId, QueueName, Tenant};
use meshwork_protocol::redaction::Redacted;
use meshwork_protocol::store::limits::pauses::{PAUSE_MAX, PAUSED_SCOPES, PauseChange, PauseGate};
use meshwork_protocol::store::limits::rules::{
    LIMIT_COUNT_MAX, LIMIT_PERIOD_MAX, Limit, LimitScope, LimitTarget,
};
use serde_json::json;

use super::fields::RequestFields;
use super::request::{ApiRequest, ApiResult, ok};
use crate::web::audit;
use crate::web::error::ApiError;

/// The maximum number of waiting jobs that are counted when listing limits. It keeps the listing
/// fast under a long backlog, which is just when operators tend to edit a limit.
const WAITING_MAX: u32 = 20_000;

pub(super) async fn pause_queue(call: ApiRequest) -> ApiResult {
    set_paused(call, true).await
}

pub(super) async fn resume_queue(call: ApiRequest) -> ApiResult {
    set_paused(call, false).await
}

async fn set_paused(call: ApiRequest, is_paused: bool) -> ApiResult {
    let queue: QueueName = call.name()?;
    let mut done = format!("queue {queue} is {}", if is_paused { "paused" } else { "resumed" });
    let (has_changed, is_unknown) = call.page.admin().set_paused_checked(queue, is_paused).await?;
    if is_unknown {
        done.push_str(", but the database knows of no job in it; check the name");
    }
    call.changed(has_changed, done)
}

pub(super) async fn limits(ApiRequest { page, .. }: ApiRequest) -> ApiResult {
    let _admitted = page.admit_searcher()?;
    let limits = page.scan(async |admin| admin.limits(Some(WAITING_MAX)).await).await?;
    let (pauses, is_cut_short) =
        (page.admin().pauses().await?, limits.iter().any(|it| it.is_cut_short));
    ok(Redacted::public(json!({ "cut_short": is_cut_short, "limits": limits, "pauses": pauses })))
}

pub(super) async fn pause_gate(call: ApiRequest) -> ApiResult {
    let body = RequestFields::of_body(&call.body, &["scope", "name", "for_ms"])?;
    audit::describe(&call.request, body.to_string());
    let time = body.number("for_ms", 1..=PAUSE_MAX.as_secs() * 1_000)?.map(Duration::from_millis);
    change_pause(&call, &body, PauseChange::pause(time)).await
}

pub(super) async fn resume_gate(call: ApiRequest) -> ApiResult {
    change_pause(&call, &call.query, PauseChange::Resume).await
}

async fn change_pause(call: &ApiRequest, fields: &RequestFields, change: PauseChange) -> ApiResult {
    let request = match fields.choice("scope", &PAUSED_SCOPES)? {
        LimitScope::Key => fields.text::<String>("name")?.map(|key| PauseGate::key(&key, change)),
        _ => fields.text::<Tenant>("name")?.map(|tenant| PauseGate::tenant(&tenant, change)),
    };
    let request = request.ok_or_else(|| fields.bad("name", "required"))?;
    request.check().map_err(|error| fields.bad("name", error))?;
    let done = request.outcome();
    call.changed(call.page.admin().pause_gate(request).await.map_err(refusal)?, done)
}

pub(super) async fn set_limit(call: ApiRequest) -> ApiResult {
    let known = ["scope", "pattern", "concurrency", "rate", "per_ms", "burst", "only_new"];
    let body = RequestFields::of_body(&call.body, &known)?;
    audit::describe(&call.request, body.to_string());
    let (target, limit) = (target(&body)?, Some(limit(&body)?));
    if body.flag("only_new")?
        && call.page.admin().limits(Some(0)).await?.iter().any(|it| it.target == target)
    {
        let reason = format!("{target} has a limit already, so nothing was changed");
        return Err(ApiError::conflict(reason).of_field("pattern"));
    }
    let done = format!("the limit of {target} is set");
    call.changed(call.page.admin().set_limit(target, limit).await.map_err(refusal)?, done)
}

pub(super) async fn remove_limit(call: ApiRequest) -> ApiResult {
    let target = target(&call.query)?;
    if !call.page.admin().set_limit(target.clone(), None).await.map_err(refusal)? {
        return Err(ApiError::not_found(format!("there is no limit of {target}")));
    }
    call.changed(true, format!("the limit of {target} was removed"))
}

fn refusal(error: LimitError) -> ApiError {
    match error {
        LimitError::Store(error) => error.into(),
        error => ApiError::bad("limit", error),
    }
}

fn target(fields: &RequestFields) -> Result<LimitTarget, ApiError> {
    let scope = fields.choice("scope", &LimitScope::ALL)?;
    let target = LimitTarget::new(scope, fields.text::<String>("pattern")?.unwrap_or_default());
    target.check().map_err(|error| fields.bad("pattern", error))?;
    Ok(target)
}

/// Reads the body of a `PUT`, which is the whole limit.
fn limit(body: &RequestFields) -> Result<Limit, ApiError> {
    let count = |name| body.number(name, 1..=LIMIT_COUNT_MAX);
    let per_ms = body.number("per_ms", 1..=LIMIT_PERIOD_MAX.as_secs() * 1_000)?;
    let mut limit = match (count("rate")?, per_ms) {
        (Some(starts), Some(ms)) => Limit::unlimited().rate(starts, Duration::from_millis(ms)),
        (Some(_), None) => return Err(body.bad("per_ms", "required with `rate`")),
        (None, Some(_)) => return Err(body.bad("rate", "required with `per_ms`")),
        (None, None) => Limit::unlimited(),
    };
    (limit.concurrency, limit.burst) = (count("concurrency")?, count("burst")?);
    // The ranges were checked above, so the only remaining error is a `burst` without a `rate`.
    limit.check().map_err(|error| body.bad("burst", error))?;
    Ok(limit)
}

pub(super) async fn drain(call: ApiRequest) -> ApiResult {
    let node: NodeId = call.name()?;
    if !call.page.node("drain a node")?.admin().drain(&node).await? {
        return Err(ApiError::not_found(format!("no running node is called {node}")));
    }
    call.page.changed();
    call.page.mark(format!("node {node} was asked to drain"));
    ok(Redacted::public(
        json!({ "done": format!("node {node} will stop, and abort the jobs that outlast its drain limit") }),
    ))
}
