//! The metrics and the dashboard's queries, checked by Prometheus's own tool.

use std::process::Command;
use std::time::{Duration, Instant};

use meshwork::prelude::*;
use meshwork_test_support::wait::eventually;
use meshwork_test_support::web::{ask, metrics, serve};
use meshwork_test_support::workspace;
use serde_json::json;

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
    // Check the panels' queries as recording rules. The rule file can be JSON, which is valid YAML.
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

/// A job that handles one small message on each of the given number of connections, all ready at
/// once.
#[derive(serde::Serialize, serde::Deserialize)]
struct Proxy(usize);

impl Job for Proxy {
    const NAME: &'static str = "proxy";
    type Output = ();
}

async fn proxy(Proxy(connections): Proxy) -> Result<(), JobError> {
    let connection = |_| async {
        let began = Instant::now();
        while began.elapsed() < Duration::from_micros(200) {
            std::hint::spin_loop();
        }
    };
    futures_util::future::join_all((0..connections).map(connection)).await;
    Ok(())
}

/// `join_all` runs a tenant's many small futures in one poll, which the fair scheduler cannot
/// interrupt. That stalls the thread for 300 ms.
#[actix::test]
async fn flood_of_small_messages_raises_an_alert_naming_the_tenant() {
    let mesh = Mesh::builder("a").job(proxy).start().await.unwrap();
    let jobs = [("popular", 1_500), ("bystander", 1)];
    mesh.enqueue_all(jobs.map(|(tenant, n)| Enqueue::new(&Proxy(n)).tenant(tenant))).await.unwrap();
    eventually("both tenants have run", async || {
        let tenants = mesh.metrics().tenants;
        tenants.iter().filter(|it| it.polls > 0).count() == 2
            && tenants.iter().any(|it| it.stall_us >= 300_000)
    })
    .await;
    let page = serve(&mesh);
    let text = ask(page.address(), "GET /metrics", &[]).await.1;
    // Extrapolate the metrics as if the same load repeated every three seconds.
    let series = text.lines().filter(|it| it.starts_with("meshwork_tenant_")).map(|line| {
        let (series, value) = line.rsplit_once(' ').unwrap();
        json!({ "series": series, "values": format!("0+{}x10", 20.0 * value.parse::<f64>().unwrap()) })
    });
    let alerts = r#"count(ALERTS{alertname="MeshworkBystandersDelayed",alertstate="firing",tenant="popular"})"#;
    let test = json!({
        "rule_files": [workspace().join("deploy/prometheus/alerts.yml")],
        "tests": [{
            "interval": "1m",
            "input_series": series.collect::<Vec<_>>(),
            "promql_expr_test": [{ "expr": alerts, "eval_time": "6m", "exp_samples": [{ "labels": "{}", "value": 1 }] }],
        }],
    });
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, test.to_string()).unwrap();
    let checked = promtool().args(["test", "rules"]).arg(file.path()).output().unwrap();
    assert!(checked.status.success(), "{checked:?}");
}
