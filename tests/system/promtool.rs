//! The metrics and the dashboard's queries, checked by Prometheus's own tool.

use std::process::Command;

use meshwork_test_support::web::metrics;
use meshwork_test_support::workspace;

/// Returns the `promtool` that `tests/run` has unpacked, or else the one on the `PATH`.
fn promtool() -> Command {
    let unpacked = workspace().join("target/tools/usr/bin/promtool");
    Command::new(if unpacked.exists() { unpacked } else { "promtool".into() })
}

#[actix::test]
async fn metrics_are_well_formed() {
    let (_mesh, _page, text) = metrics::scrape().await;
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, &text).unwrap();
    let checked = promtool().args(["check", "metrics"]).stdin(file.into_file()).output();
    let checked = checked.expect("promtool is installed: Debian has it in `prometheus`");
    assert!(checked.status.success(), "{}", String::from_utf8_lossy(&checked.stderr));
}

#[test]
fn dashboard_queries_are_valid() {
    let panels = include_str!("../../deploy/grafana/meshwork.json");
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
