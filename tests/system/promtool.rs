//! The metrics and the dashboard's queries, checked by Prometheus's own tool.

use std::process::Command;
use std::sync::Arc;
use std::time::{Duration, Instant};

use actix_web::{App, web};
use meshwork::prelude::*;
use meshwork::web::fair::{FairServer, Tenants};
use meshwork::web::{Access, Dashboard, Listener};
use meshwork_test_support::wait::eventually;
use meshwork_test_support::web::{ask, metrics, serve};
use meshwork_test_support::workspace;
use serde_json::json;

/// Returns the `promtool` that `tests/run` has unpacked, or else the one on the `PATH`.
fn promtool() -> Command {
    let unpacked = workspace().join("target/tools/usr/bin/promtool");
    Command::new(if unpacked.exists() { unpacked } else { "promtool".into() })
}

#[test_macros::actix]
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
#[test_macros::actix]
async fn flood_of_small_messages_raises_an_alert_naming_the_tenant() {
    let mesh = Mesh::builder("a").store(Store::memory()).job(proxy).start().await.unwrap();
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
    assert_bystander_alert(&text, Some(r#"{tenant="popular"}"#));
}

#[test_macros::actix]
async fn flood_on_a_web_server_raises_an_alert_naming_the_tenant() {
    let mesh = Mesh::builder("a").store(Store::memory()).start().await.unwrap();
    let (dashboard, ledger) = (Dashboard::new(&mesh, Access::local()).unwrap(), Arc::default());
    dashboard.register_web_tenants(Arc::clone(&ledger), String::clone);
    let listener = Listener::bind("127.0.0.1:0", &Access::local()).unwrap();
    let page = meshwork::web::serve(&dashboard, listener).unwrap();
    let server = FairServer::new(move || {
        let tenants = Tenants::new(|request| request.query_string().to_owned());
        let handler = async |connections: web::Path<usize>| {
            proxy(Proxy(*connections)).await.unwrap();
            "done"
        };
        App::new().wrap(tenants.ledger(Arc::clone(&ledger))).route("/{n}", web::get().to(handler))
    });
    let server = server.workers(1).disable_signals().bind("127.0.0.1:0").unwrap();
    let (address, server) = (server.addrs()[0], server.run());
    let handle = server.handle();
    actix_rt::spawn(server);
    let mut text = String::new();
    assert_eq!(ask(address, "GET /1500?popular", &["Connection: close"]).await.0, 200);
    eventually("the bystander is counted", async || {
        assert_eq!(ask(address, "GET /0?bystander", &["Connection: close"]).await.0, 200);
        text = ask(page.address(), "GET /metrics", &[]).await.1;
        let polls = text.lines().filter(|it| it.starts_with("meshwork_web_tenant_polls"));
        polls.filter(|it| !it.ends_with(" 0")).count() >= 2
    })
    .await;
    assert_bystander_alert(&text, Some(r#"{resource="web",tenant="popular"}"#));
    handle.stop(false).await;
}

/// Locking the database simulates a slow commit of the tenant `import`.
#[test_macros::actix]
async fn wait_for_the_store_raises_an_alert_unless_the_tenant_has_its_own_backlog() {
    for (jobs, alert) in [(1, Some(r#"{resource="store",tenant="import"}"#)), (200, None)] {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("jobs.db");
        let node = Mesh::builder("a").store(Store::sqlite(&path));
        let mesh = node.slots(0).job(proxy).start().await.unwrap();
        let lock = rusqlite::Connection::open(&path).unwrap();
        lock.execute_batch("BEGIN IMMEDIATE").unwrap();
        let enqueue = async |tenant: &str, jobs: usize| {
            mesh.enqueue_all((0..jobs).map(|_| Enqueue::new(&Proxy(0)).tenant(tenant)))
                .await
                .unwrap();
        };
        let unlock = async move {
            actix_rt::time::sleep(Duration::from_secs(1)).await;
            drop(lock);
        };
        futures_util::future::join3(enqueue("import", 300), enqueue("second", jobs), unlock).await;
        let page = serve(&mesh);
        assert_bystander_alert(&ask(page.address(), "GET /metrics", &[]).await.1, alert);
        mesh.shutdown(mesh.drain_limit()).await;
    }
}

/// Checks which alert fires, if any, when the load in the scraped `text` repeats every three seconds.
fn assert_bystander_alert(text: &str, labels: Option<&str>) {
    let expected: Vec<_> = labels.iter().map(|it| json!({ "labels": it, "value": 1 })).collect();
    let series = text.lines().filter(|it| it.contains("tenant=")).map(|line| {
        let (series, value) = line.rsplit_once(' ').unwrap();
        json!({ "series": series, "values": format!("0+{}x10", 20.0 * value.parse::<f64>().unwrap()) })
    });
    let alerts = r#"count by (resource, tenant) (ALERTS{alertname="MeshworkBystandersDelayed",alertstate="firing"})"#;
    let test = json!({
        "rule_files": [workspace().join("deploy/prometheus/alerts.yml")],
        "tests": [{
            "interval": "1m",
            "input_series": series.collect::<Vec<_>>(),
            "promql_expr_test": [{ "expr": alerts, "eval_time": "6m", "exp_samples": expected }],
        }],
    });
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, test.to_string()).unwrap();
    let checked = promtool().args(["test", "rules"]).arg(file.path()).output().unwrap();
    assert!(checked.status.success(), "{checked:?}");
}
