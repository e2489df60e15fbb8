//! `/metrics`, by Prometheus's own tool and by what was done.

use std::process::Command;

use meshwork::prelude::*;

use crate::common::{Script, ask, script, serve, until};

/// That which `tests/run` has unpacked, or that of the `PATH`.
fn promtool() -> Command {
    let unpacked = concat!(env!("CARGO_MANIFEST_DIR"), "/target/tools/usr/bin/promtool");
    Command::new(if std::path::Path::new(unpacked).exists() { unpacked } else { "promtool" })
}

#[actix::test]
async fn metrics_are_well_formed_bounded_and_all_that_rules_and_panels_name() {
    let mesh = Mesh::builder("a").job(script).start().await.unwrap();
    let odd = Enqueue::new(&Script(Some("no".into()), 0)).tenant("\"},\\");
    let jobs = (1..300).map(|n| Enqueue::new(&Script(None, n)).tenant(format!("t{n}")));
    mesh.enqueue_all([odd.clone()].into_iter().chain(jobs)).await.unwrap();
    assert!(mesh.enqueue(odd).await.unwrap().is_duplicate());
    let (page, mut text) = (serve(&mesh), String::new());
    until("all have run", async || {
        text = ask(page.address(), "GET /metrics", &[]).await.1;
        text.contains("run_seconds_count{node=\"a\",handler=\"<script>\"} 300")
            && text.contains("tenant_busy")
    })
    .await;

    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, &text).unwrap();
    let checked = promtool().args(["check", "metrics"]).stdin(file.into_file()).output();
    let checked = checked.expect("promtool is installed: Debian has it in `prometheus`");
    assert!(checked.status.success(), "{}", String::from_utf8_lossy(&checked.stderr));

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

    let panels = include_str!("../../deploy/grafana/meshwork.json");
    let files = [panels, include_str!("../../deploy/prometheus/alerts.yml")].concat();
    for name in files.split(|c: char| !c.is_alphanumeric() && !"_:".contains(c)) {
        assert!(!name.starts_with("meshwork_") || text.contains(&format!("\n{name}{{")), "{name}");
    }

    // The queries of the panels, as rules: JSON is YAML.
    let panels: serde_json::Value =
        serde_json::from_str(&panels.replace("$__rate_interval", "1m")).unwrap();
    let queries = panels["panels"]
        .as_array()
        .unwrap()
        .iter()
        .flat_map(|it| it["targets"].as_array().unwrap());
    let rule = |(n, query): (usize, &serde_json::Value)| serde_json::json!({ "record": format!("q{n}"), "expr": query["expr"] });
    let rules: Vec<_> = queries.enumerate().map(rule).collect();
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(
        &file,
        serde_json::json!({ "groups": [{ "name": "panels", "rules": rules }] }).to_string(),
    )
    .unwrap();
    let checked = promtool().args(["check", "rules"]).arg(file.path()).output().unwrap();
    assert!(checked.status.success(), "{checked:?}");
}
