//! The routes that describe the caller and the mesh. They wait for no search.

use serde_json::json;

use super::call::{Call, Reply, ok};
use crate::node::Mesh;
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
    ok(call.page.source.overviews().get().await)
}

pub(super) async fn queues(call: Call) -> Reply {
    ok(json!({ "queues": call.page.source.overviews().get().await.queues }))
}

pub(super) async fn nodes(call: Call) -> Reply {
    ok(json!({ "nodes": call.page.source.overviews().get().await.nodes }))
}
