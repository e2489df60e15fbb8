//! Tests the contents of `/metrics`.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use meshwork::fair::{Ledger, Usage};
use meshwork::metrics::prometheus_client::encoding::prometheus_text;
use meshwork::metrics::prometheus_client::registry::Registry;
use meshwork::prelude::*;
use meshwork_test_support::wait::eventually;
use meshwork_test_support::web::{Script, ask, metrics, script, serve};

/// Returns a node's metrics once its census includes a job. Uses SQLite, because the memory store
/// reports no size.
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

/// Returns a function that scrapes the web tenants in `ledger`.
fn web_scraper(ledger: Arc<Mutex<Ledger<u32>>>) -> impl Fn() -> String {
    let mut registry = Registry::default();
    meshwork::metrics::register_web_tenants(&mut registry, ledger, u32::to_string);
    move || {
        let mut text = String::new();
        prometheus_text::encode(&mut text, &registry).unwrap();
        text
    }
}

#[test]
fn only_busy_web_tenants_get_labels_and_relabelling_leaves_the_catch_all_series_unchanged() {
    let ledger: Arc<Mutex<Ledger<u32>>> = Arc::default();
    let scrape = web_scraper(ledger.clone());
    // Records one poll of `ms` for each tenant. Returns the number of tenant labels, and the poll
    // count under the catch-all label `other`.
    let poll = |tenants: std::ops::Range<u32>, ms| {
        let usage = Usage { polls: 1, busy: Duration::from_millis(ms), ..Usage::default() };
        tenants.for_each(|tenant| ledger.lock().unwrap().add(&tenant, &usage));
        let text = scrape();
        let labels = text.matches("\nmeshwork_web_tenant_polls_total{").count();
        (labels, value(&text, r#"web_tenant_polls_total{tenant="other"}"#))
    };
    assert_eq!(poll(0..1_000, 1), (1, 1_000.0));
    assert_eq!(poll(999..1_000, 100), (2, 1_000.0));
    assert_eq!(value(&scrape(), r#"web_tenant_polls_total{tenant="999"}"#), 2.0);
    assert_eq!(poll(1_000..1_064, 1_000), (65, 1_000.0));
    assert!(!scrape().contains(r#"tenant="999""#));
}

#[test_macros::actix]
async fn metrics_are_bounded_and_cover_all_alerts_and_dashboards() {
    let (_mesh, page, text) = metrics::scrape().await;
    assert_eq!(text.matches("\nmeshwork_tenant_enqueued_total{").count(), 65);
    assert_eq!(text.matches("\nmeshwork_tenant_store_wait_seconds_count{").count(), 65);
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
    let text = text + &scrape_counts().await + &web_scraper(Arc::default())();
    let is_exported =
        |name: &str| ['{', ' '].iter().any(|next| text.contains(&format!("\n{name}{next}")));
    for name in files.split(|c: char| !c.is_alphanumeric() && !"_:".contains(c)) {
        assert!(!name.starts_with("meshwork_") || is_exported(name), "{name}");
    }
}

/// Returns the value of `series`, whose name omits the `meshwork_` prefix.
fn value(text: &str, series: &str) -> f64 {
    let value = text.lines().find_map(|line| line.strip_prefix(&format!("meshwork_{series} ")));
    value.unwrap_or_else(|| panic!("{series} is missing from {text}")).parse().unwrap()
}

#[test_macros::actix]
async fn every_metric_that_an_alert_uses_is_exported_before_the_first_job() {
    let mesh = Mesh::builder("a").store(Store::memory()).job(script).start().await.unwrap();
    // Wait for the first census here. A scrape would wait for it too, but that wait can time out on
    // a stalled machine.
    eventually("the store is counted", async || mesh.overview().await.counted_ms.is_some()).await;
    let page = serve(&mesh);
    let text = ask(page.address(), "GET /metrics", &[]).await.1;
    let text = text + &web_scraper(Arc::default())();
    let rules = include_str!("../../../deploy/prometheus/alerts.yml");
    let selectors =
        rules.split([' ', '\n', '(', ')', '[']).filter(|it| it.starts_with("meshwork_"));
    assert!(selectors.clone().count() > 30);
    for selector in selectors {
        let mut parts = selector.split(['{', ',', '}']);
        let name = parts.next();
        let labels = parts.filter(|label| !label.contains("!="));
        let mut series = text.lines().filter(|line| line.split(['{', ' ']).next() == name);
        assert!(series.any(|line| labels.clone().all(|it| line.contains(it))), "{selector}");
    }
    assert_eq!(value(&text, r#"handler_failed_total{node="a",handler="<script>"}"#), 0.0);
}

#[test_macros::actix]
async fn scheduling_delay_is_exported_by_actor_and_tenant() {
    let (_mesh, page, mut text) = metrics::scrape().await;
    eventually("the shards have reported", async || {
        text = ask(page.address(), "GET /metrics", &[]).await.1;
        ["polls", "scheduling_delay_seconds"].iter().all(|name| {
            value(&text, &format!(r#"tenant_{name}_total{{node="a",tenant="other"}}"#)) > 0.0
        })
    })
    .await;
    assert_eq!(text.matches("\nmeshwork_tenant_scheduling_delay_seconds_total{").count(), 65);
    for actor in ["DequeOwner", "TenantShard", "MemoryStore"] {
        let labels = format!(r#"{{node="a",actor="{actor}"}}"#);
        assert!(value(&text, &format!("actor_turns_total{labels}")) > 0.0, "{actor}");
        assert_eq!(
            text.matches(&format!("actor_scheduling_delay_seconds_total{labels}")).count(),
            1
        );
    }
}

#[cfg(target_os = "linux")]
#[test_macros::actix]
async fn passes_are_counted() {
    use meshwork::passes::{Pass, PassRegistry, Passes, Submit};

    let (folder, registry) = (tempfile::tempdir().unwrap(), PassRegistry::new());
    registry.register("echo", |call| Ok::<_, String>(call.args.to_vec())).unwrap();
    let passes = Passes::builder(folder.path()).registry(registry).workers(2);
    let mesh = Mesh::builder("a").store(Store::memory()).passes(passes).start().await.unwrap();
    let page = serve(&mesh);
    for collected in [0.0, 1.0] {
        let text = ask(page.address(), "GET /metrics", &[]).await.1;
        for (series, expected) in [
            (r#"passes_collected_total{node="a"}"#, collected),
            (r#"passes_in_flight{node="a",state="ready"}"#, 0.0),
            (r#"pass_workers{node="a"}"#, 2.0),
            (r#"pass_recoveries_total{node="a",outcome="poisoned"}"#, 0.0),
        ] {
            assert_eq!(value(&text, series), expected, "{series}");
        }
        let submit = Submit(Pass::named("echo", vec![1]));
        mesh.passes().unwrap().submitter().send(submit).await.unwrap().unwrap();
    }
    mesh.shutdown(mesh.drain_limit()).await;
}

#[test_macros::actix]
async fn every_quantile_alert_threshold_is_a_bucket_bound() {
    let (_mesh, _page, text) = metrics::scrape().await;
    let rules = include_str!("../../../deploy/prometheus/alerts.yml").lines();
    for rule in rules.filter(|it| it.contains("histogram_quantile")) {
        let (_, threshold) = rule.rsplit_once(" > ").unwrap();
        assert!(text.contains(&format!("le=\"{threshold}\"")), "{rule}");
    }
}
