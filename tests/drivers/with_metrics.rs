//! Tests the manual's recipe for serving meshwork's metrics beside those of the `metrics` crate.

use meshwork::Mesh;
use meshwork_test_support::wait::eventually;
use metrics_exporter_prometheus::PrometheusBuilder;

use meshwork::metrics::prometheus_client::{encoding::prometheus_text, registry::Registry};
use metrics_exporter_prometheus::PrometheusHandle;

fn scrape(yours: &PrometheusHandle, jobs: &Registry) -> Result<String, std::fmt::Error> {
    let mut body = yours.render();
    prometheus_text::encode(&mut body, jobs)?;
    Ok(body)
}

#[actix::test]
async fn one_scrape_has_the_metrics_of_the_application_the_node_and_the_queues() {
    let recorder = PrometheusBuilder::new().build_recorder();
    metrics::with_local_recorder(&recorder, || metrics::counter!("orders_total").increment(3));
    let mesh = Mesh::builder("a")
        .store(meshwork::Store::memory())
        .status_socket(None)
        .start()
        .await
        .unwrap();
    let mut jobs = Registry::default();
    meshwork::metrics::register(&mut jobs, [mesh]);

    let read = || scrape(&recorder.handle(), &jobs).unwrap();
    eventually("the jobs are counted", async || read().contains("\nmeshwork_halted_flows 0")).await;
    let body = read();
    for line in [
        "orders_total 3",
        "# TYPE meshwork_jobs_started_total counter",
        "meshwork_jobs_started_total{node=\"a\"} 0",
    ] {
        assert!(body.lines().any(|it| it == line), "no {line} in {body}");
    }
    assert!(!body.contains("# EOF"), "the body mixes two formats");
}
