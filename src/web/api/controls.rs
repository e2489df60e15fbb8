//! The routes that pause queues, edit limits and drain nodes.

use std::time::Duration;

use meshwork_protocol::id::{NodeId, QueueName};
use meshwork_protocol::limits::{LIMIT_COUNT_MAX, LIMIT_PERIOD_MAX};
use meshwork_protocol::store::mesh_limits::{Limit, LimitScope, LimitTarget};
use meshwork_protocol::store::{ListLimits, RequestDrain, SetLimit, SetPaused, WasQueueUsed};
use serde_json::json;

use super::call::{Call, Reply, ok};
use super::fields::Fields;
use crate::web::audit;
use crate::web::refusal::Refusal;

/// The most waiting jobs that a list of limits counts. A limit is edited when its backlog is longest.
const WAITING_MAX: u32 = 20_000;

pub(super) async fn pause_queue(call: Call) -> Reply {
    set_paused(call, true).await
}

pub(super) async fn resume_queue(call: Call) -> Reply {
    set_paused(call, false).await
}

async fn set_paused(call: Call, is_paused: bool) -> Reply {
    let queue: QueueName = call.name()?;
    let mut done = format!("queue {queue} is {}", if is_paused { "paused" } else { "resumed" });
    let store = call.page.source.store();
    let has_changed = store.call(SetPaused { queue: queue.clone(), is_paused }).await?;
    // The change is committed, so a failure of this check is not a failure of the request.
    if (is_paused || !has_changed) && store.call(WasQueueUsed { queue }).await == Ok(false) {
        done.push_str(", but the database knows of no job in it; check the name");
    }
    call.changed(has_changed, done)
}

pub(super) async fn limits(Call { page, .. }: Call) -> Reply {
    let _admitted = page.admit_searcher()?;
    let list = ListLimits { waiting_max: Some(WAITING_MAX) };
    let limits = page.scan(async move |store| Ok(store.call(list).await?)).await?;
    ok(json!({ "cut_short": limits.iter().any(|it| it.is_cut_short), "limits": limits }))
}

pub(super) async fn set_limit(call: Call) -> Reply {
    let known = ["scope", "pattern", "concurrency", "rate", "per_ms", "burst"];
    let body = Fields::of_body(&call.body, &known)?;
    audit::describe(&call.request, body.to_string());
    let (target, limit) = (target(&body)?, Some(limit(&body)?));
    let done = format!("the limit of {target} is set");
    let set = SetLimit { target, limit, is_default: false };
    call.changed(call.page.source.store().call(set).await?, done)
}

pub(super) async fn remove_limit(call: Call) -> Reply {
    let target = target(&call.query)?;
    let remove = SetLimit { target: target.clone(), limit: None, is_default: false };
    if !call.page.source.store().call(remove).await? {
        return Err(Refusal::not_found(format!("there is no limit of {target}")));
    }
    call.changed(true, format!("the limit of {target} was removed"))
}

fn target(fields: &Fields) -> Result<LimitTarget, Refusal> {
    let scope = fields.choice("scope", &LimitScope::ALL)?;
    let target = LimitTarget::new(scope, fields.text::<String>("pattern")?.unwrap_or_default());
    target.check().map_err(|error| fields.bad("pattern", error))?;
    Ok(target)
}

fn limit(body: &Fields) -> Result<Limit, Refusal> {
    let count = |name| body.number(name, 1..=LIMIT_COUNT_MAX);
    let per_ms = body.number("per_ms", 1..=LIMIT_PERIOD_MAX.as_secs() * 1_000)?;
    let mut limit = match (count("rate")?, per_ms) {
        (Some(starts), Some(ms)) => Limit::new().rate(starts, Duration::from_millis(ms)),
        (Some(_), None) => return Err(body.bad("per_ms", "required with `rate`")),
        (None, Some(_)) => return Err(body.bad("rate", "required with `per_ms`")),
        (None, None) => Limit::new(),
    };
    (limit.concurrency, limit.burst) = (count("concurrency")?, count("burst")?);
    // The ranges are checked above, which leaves only a burst without a rate.
    limit.check().map_err(|error| body.bad("burst", error))?;
    Ok(limit)
}

pub(super) async fn drain(call: Call) -> Reply {
    let node: NodeId = call.name()?;
    let store = call.page.node("drain a node")?.store();
    if !store.call(RequestDrain { node: node.clone() }).await? {
        return Err(Refusal::not_found(format!("no running node is called {node}")));
    }
    call.page.changed();
    ok(json!({ "done": format!("node {node} will finish its running jobs and stop") }))
}
