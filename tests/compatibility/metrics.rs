//! The metrics of a node: the name and type of each family, and the name and labels of each series.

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
