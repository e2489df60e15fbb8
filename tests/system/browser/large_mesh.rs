//! Tests the dashboard with 64 nodes and 1,000 steals per second. The data is synthetic, because
//! real nodes would compete with the browser for CPU. The feed, server and page are real. Timings
//! are printed, not asserted.

use meshwork_test_support::web::synthetic_mesh;

use super::tab::Tab;

#[test_macros::actix]
async fn large_mesh_is_animated_unless_reduced_motion_is_preferred() {
    const TIMES: &str = "(await import('./app/live/map.js')).frameTimes";
    let (tab, page) = (Tab::new().await, synthetic_mesh::serve().await);
    tab.prefers("reduced-motion", "reduce").await;
    tab.open(&page.url()).await;
    tab.until("all('#members .alive').length == 64 && total('stolen') > 12000").await;
    assert_eq!(tab.value(&format!("{TIMES}.length")).await, 0);

    tab.prefers("reduced-motion", "no-preference").await;
    tab.until(&format!("{TIMES}.length >= 400")).await;
    let mut times: Vec<f64> = serde_json::from_value(tab.value(TIMES).await).unwrap();
    times.sort_by(f64::total_cmp);
    let drawn = tab.value("Math.round(performance.getEntriesByName('drawn')[0].startTime)").await;
    let [median, p95] = [50, 95].map(|percent| times[times.len() * percent / 100]);
    println!("64 nodes are drawn after {drawn} ms; frames: median {median:.1} ms, p95 {p95:.1} ms");
    tab.screenshot("crowd").await;
    tab.close().await;
}
