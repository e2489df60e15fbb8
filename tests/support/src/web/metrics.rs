//! A node whose metrics have label values that need escaping, and more tenants than the label
//! limit.

use meshwork::prelude::*;
use meshwork::web::Serving;

use super::{Script, ask, script, serve};
use crate::wait::eventually;

/// Runs one job for each of 300 tenants. Returns the node, its dashboard server and the text of
/// `/metrics`.
pub async fn scrape() -> (Mesh, Serving, String) {
    let mesh = Mesh::builder("a").store(Store::memory()).job(script).start().await.unwrap();
    let odd = Enqueue::new(&Script(Some("no".into()), 0)).tenant("\"},\\");
    let jobs = (1..300).map(|n| Enqueue::new(&Script(None, n)).tenant(format!("t{n}")));
    mesh.enqueue_all([odd.clone()].into_iter().chain(jobs)).await.unwrap();
    assert!(mesh.enqueue(odd).await.unwrap().is_duplicate());
    let (page, mut text) = (serve(&mesh), String::new());
    eventually("all have run", async || {
        text = ask(page.address(), "GET /metrics", &[]).await.1;
        text.contains("run_seconds_count{node=\"a\",handler=\"<script>\"} 300")
            && text.contains("tenant_busy")
    })
    .await;
    (mesh, page, text)
}
