//! The routes that describe the caller and the mesh. They never queue behind searches.

use meshwork_protocol::history::{HistoryFilter, Period};
use meshwork_protocol::redaction::Redacted;
use serde_json::json;

use super::request::{ApiRequest, ApiResult, ok};
use crate::node::Mesh;

pub(super) async fn session(ApiRequest { page, caller, .. }: ApiRequest) -> ApiResult {
    ok(Redacted::public(json!({
        "role": caller.role(),
        "user": caller.name(),
        "node": page.source.node().map(Mesh::id),
        "version": env!("CARGO_PKG_VERSION"),
        "redacts": page.access.redaction().is_active(),
        "demo": page.source.node().is_none(),
    })))
}

pub(super) async fn all(call: ApiRequest) -> ApiResult {
    ok(call.page.redact(call.page.source.overviews().get().await))
}

pub(super) async fn history(ApiRequest { page, query, .. }: ApiRequest) -> ApiResult {
    let period = query
        .text::<String>("period")?
        .map_or(Ok(Period::Hour), |_| query.choice("period", &Period::ALL))?;
    let selection = HistoryFilter { queue: query.text("queue")?, handler: query.text("handler")? };
    ok(Redacted::public(page.history(period, selection).await?))
}

pub(super) async fn queues(call: ApiRequest) -> ApiResult {
    let overview = call.page.redact(call.page.source.overviews().get().await);
    ok(overview.view(|it| json!({ "queues": it.queues })))
}

pub(super) async fn nodes(call: ApiRequest) -> ApiResult {
    let overview = call.page.redact(call.page.source.overviews().get().await);
    ok(overview.view(|it| json!({ "nodes": it.nodes })))
}
