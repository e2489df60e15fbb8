//! Checks the compatibility of a node's metrics: the name and type of each metric family, and the
//! name and labels of each series.
//!
//! The manual's list of metrics is generated here too, because it needs the same running mesh.

use std::collections::{BTreeMap, BTreeSet};

use meshwork_test_support::manual::assert_generated;
use meshwork_test_support::released::{Facts, assert_nothing_removed};

use crate::running::Running;

#[test]
fn released_metrics_exist() {
    let mut mesh = Running::start();
    let mut scrape = String::new();
    // A node counts an attempt shortly after the store has recorded it.
    mesh.a.wait_until("the metrics have series for a tenant and a handler", |_| {
        scrape = mesh.page.request("GET /metrics").1;
        ["\"acme\"", "\"refuse\""].iter().all(|label| scrape.contains(label))
    });
    let mut facts = Facts::new();
    for line in scrape.lines() {
        if let Some((name, kind)) = line.strip_prefix("# TYPE ").and_then(|it| it.split_once(' ')) {
            facts.insert(format!("{name}: type {kind}"));
        } else if !line.starts_with('#')
            && let Some((name, rest)) = line.split_once('{')
        {
            let labels = rest.split(',').filter_map(|label| label.split_once('='));
            facts.extend(labels.map(|(label, _)| format!("{name}: label {label}")));
        }
    }
    assert_nothing_removed("metrics.txt", &facts);
}

/// Returns the label names of a metric family, formatted as a cell of the manual's table.
fn labels(scrape: &str, family: &str) -> String {
    let series = scrape.lines().filter_map(|line| line.strip_prefix(family)?.split_once('{'));
    let series = series.filter(|(suffix, _)| ["", "_total", "_count"].contains(suffix));
    let pairs = series.flat_map(|(_, rest)| rest.split(','));
    let mut labels: BTreeSet<_> = pairs.filter_map(|pair| Some(pair.split_once('=')?.0)).collect();
    let scope = (!labels.remove("node")).then(|| "mesh".to_owned());
    let labels = scope.into_iter().chain(labels.iter().map(|label| format!("`{label}`")));
    labels.collect::<Vec<_>>().join(", ")
}

#[test]
fn metrics_reference_page_matches_the_exported_metrics() {
    let mut mesh = Running::start();
    let mut scrape = String::new();
    // A metric family is exported only once it has a series. Wait for the families whose first
    // series appears last.
    let late = [
        "meshwork_handler_run_seconds",
        "meshwork_queue_jobs",
        "meshwork_store_round_trip_seconds",
        "meshwork_store_size_bytes",
        "meshwork_tenant_busy_seconds",
        "tenant=\"acme\"",
    ];
    mesh.a.wait_until("every metric has a series", |_| {
        scrape = mesh.page.request("GET /metrics").1;
        late.iter().all(|name| scrape.contains(name))
    });
    let comments = |prefix| -> BTreeMap<_, _> {
        scrape.lines().filter_map(|line| line.strip_prefix(prefix)?.split_once(' ')).collect()
    };
    let helps = comments("# HELP ");
    let mut table = String::from("| Metric | Labels | Meaning |\n|---|---|---|\n");
    for (family, kind) in comments("# TYPE ") {
        let name = family.trim_start_matches("meshwork_").trim_end_matches("_total");
        let name = match kind {
            "counter" => format!("`{name}_total`"),
            "gauge" => format!("`{name}`"),
            kind => format!("`{name}` ({kind})"),
        };
        table += &format!("| {name} | {} | {} |\n", labels(&scrape, family), helps[family]);
    }
    assert_generated("docs/reference/metrics.md", "metrics", &table);
}
