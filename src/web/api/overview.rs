//! The routes that describe the caller and the mesh. They wait for no search.

use std::sync::Arc;

use meshwork_protocol::history::{Period, Selection};
use meshwork_protocol::overview::Overview;
use serde_json::json;

use super::call::{Call, Reply, ok};
use crate::node::Mesh;
use crate::web::dashboard::Shared;
use crate::web::user::Caller;

pub(super) async fn session(Call { page, caller, request, .. }: Call) -> Reply {
    // A local client may view without a token, so its token has not been checked yet.
    let caller = match caller {
        Caller::Local => page.access.check_token(&request).unwrap_or(Caller::Local),
        caller => caller,
    };
    ok(json!({
        "role": caller.role(),
        "user": caller.name(),
        "node": page.source.node().map(Mesh::id),
        "version": env!("CARGO_PKG_VERSION"),
        "redacts": page.access.redaction().is_active(),
        "demo": page.source.node().is_none(),
    }))
}

pub(super) async fn all(call: Call) -> Reply {
    ok(redacted(&call.page).await)
}

pub(super) async fn history(Call { page, query, .. }: Call) -> Reply {
    let period = query
        .text::<String>("period")?
        .map_or(Ok(Period::Hour), |_| query.choice("period", &Period::ALL))?;
    let selection = Selection { queue: query.text("queue")?, handler: query.text("handler")? };
    ok(page.history(period, selection).await?)
}

pub(super) async fn queues(call: Call) -> Reply {
    ok(json!({ "queues": call.page.source.overviews().get().await.queues }))
}

pub(super) async fn nodes(call: Call) -> Reply {
    ok(json!({ "nodes": redacted(&call.page).await.nodes }))
}

/// Returns the overview, which quotes the last error of each node.
async fn redacted(page: &Shared) -> Arc<Overview> {
    let (mut overview, redaction) = (page.source.overviews().get().await, page.access.redaction());
    if redaction.is_active() {
        let Overview { attention, nodes, .. } = Arc::make_mut(&mut overview);
        redaction.apply_to_errors(attention.iter_mut().map(|it| &mut it.message));
        redaction.apply_to_errors(nodes.iter_mut().filter_map(|it| it.last_error.as_mut()));
    }
    overview
}
