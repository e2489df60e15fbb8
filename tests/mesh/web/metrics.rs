//! The contents of `/metrics`.

use meshwork_test_support::web::{ask, metrics};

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
    let files = [panels, include_str!("../../../deploy/prometheus/alerts.yml")].concat();
    for name in files.split(|c: char| !c.is_alphanumeric() && !"_:".contains(c)) {
        assert!(!name.starts_with("meshwork_") || text.contains(&format!("\n{name}{{")), "{name}");
    }
}
