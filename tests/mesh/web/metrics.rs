//! The contents of `/metrics`.

use meshwork::prelude::*;
use meshwork_test_support::wait::eventually;
use meshwork_test_support::web::{Script, ask, metrics, script, serve};

/// Returns the metrics of a node on SQLite once it has counted a job. A store in memory has no size.
async fn scrape_counts() -> String {
    let folder = tempfile::tempdir().unwrap();
    let node = Mesh::builder("b").store(Store::sqlite(folder.path().join("jobs.db")));
    let mesh = node.slots(0).job(script).start().await.unwrap();
    mesh.enqueue(Enqueue::new(&Script(None, 0))).await.unwrap();
    let (page, mut text) = (serve(&mesh), String::new());
    eventually("the job is counted", async || {
        text = ask(page.address(), "GET /metrics", &[]).await.1;
        text.contains("\nmeshwork_queue_jobs{")
    })
    .await;
    mesh.shutdown(mesh.drain_limit()).await;
    text
}

#[actix::test]
async fn metrics_are_bounded_and_include_all_that_rules_and_panels_name() {
    let (_mesh, page, text) = metrics::scrape().await;
    assert_eq!(text.matches("\nmeshwork_tenant_enqueued_total{").count(), 65);
    for line in [
        r#"meshwork_tenant_enqueued_total{node="a",tenant="other"} 236"#,
        r#"meshwork_tenant_enqueued_total{node="a",tenant="\"},\\"} 1"#,
        r#"meshwork_tenant_wait_seconds_bucket{node="a",tenant="other",le="500"} 236"#,
        r#"meshwork_tenant_wait_seconds_bucket{node="a",tenant="other",le="+Inf"} 236"#,
        r#"meshwork_handler_failed_total{node="a",handler="<script>"} 1"#,
    ] {
        assert!(text.lines().any(|it| it == line), "{line}");
    }
    let open =
        ask(page.address(), "GET /metrics", &["Accept: application/openmetrics-text"]).await.1;
    assert!(open.contains("# UNIT meshwork_claim_seconds seconds\n") && open.ends_with("# EOF\n"));

    let panels = include_str!("../../../deploy/grafana/meshwork.json");
    let scaling = include_str!("../../../deploy/kubernetes/scaled-object.yaml");
    let files = [panels, scaling, include_str!("../../../deploy/prometheus/alerts.yml")].concat();
    let text = text + &scrape_counts().await;
    let is_exported =
        |name: &str| ['{', ' '].iter().any(|next| text.contains(&format!("\n{name}{next}")));
    for name in files.split(|c: char| !c.is_alphanumeric() && !"_:".contains(c)) {
        assert!(!name.starts_with("meshwork_") || is_exported(name), "{name}");
    }
}
