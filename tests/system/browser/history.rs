//! Tests the table of handlers, and navigating from a chart to its jobs.

use meshwork::Client;
use meshwork::admin::JobState;
use meshwork::prelude::*;
use meshwork_actors::runtime::clock::unix_ms;
use meshwork_actors::store::rollups::RollupWriter;
use meshwork_protocol::history::{Figures, HandlerTable, Rollup};
use serde::{Deserialize, Serialize};

use super::shop::{charge, failing, node, open, until_stored};

#[derive(Serialize, Deserialize)]
struct Mail;

impl Job for Mail {
    const NAME: &'static str = "mail";
    type Output = ();
}

/// Adds three failures at `at_ms` to the history, so that the chart peaks at a known position. A
/// real failure would not do, because near a minute boundary the node may record it in either
/// minute.
async fn record_a_spike(store: Store, at_ms: u64) {
    let (mut figures, mut writer) = (HandlerTable::<Figures>::default(), RollupWriter::default());
    figures.update("charge", "default", |it| it.interrupted = 3);
    let mut addition = Rollup::of_node(&"a".parse().unwrap(), figures);
    addition.at_ms = at_ms;
    writer.add(addition);
    let client = Client::connect(store).await.unwrap();
    writer.flush(client.store(), unix_ms()).await.unwrap();
}

#[test_macros::actix]
async fn history_view_sorts_handlers_and_links_a_failure_spike_to_the_failed_jobs() {
    let folder = tempfile::tempdir().unwrap();
    let store = || Store::sqlite(folder.path().join("jobs.db"));
    let builder = node("a").status_socket(None).store(store());
    let mesh = builder.job(async |_: Mail| Ok::<_, JobError>(())).start().await.unwrap();
    mesh.enqueue_all([Enqueue::new(&Mail), Enqueue::new(&Mail)]).await.unwrap();
    mesh.enqueue(charge("ada")).await.unwrap();
    until_stored(&mesh, 3, JobState::Succeeded).await;
    let failed = mesh.enqueue(failing("bob", "card declined")).await.unwrap().id();
    until_stored(&mesh, 1, JobState::Dead).await;
    let failed = mesh.job_details(failed).await.unwrap().unwrap();
    record_a_spike(store(), failed.errors[0].at_ms).await;
    let (tab, _page) = open(&mesh).await;

    tab.view("history").await;
    for (sort, order) in [("-succeeded", "mail,charge"), ("succeeded", "charge,mail")] {
        tab.press(&format!("#handlers th a[href$='sort={sort}']")).await;
        tab.until(&format!("all('#handlers tbody tr').map((it) => it.dataset.key) == '{order}'"))
            .await;
    }
    tab.shows("#handlers [data-key=charge]", "80 %").await;
    tab.fits_everywhere("history").await;
    for way in
        ["#handlers a.count", "[data-key^=Failures] .jobs a", "[data-key^=Failures] [role=img]"]
    {
        tab.press(way).await;
        tab.lists(1).await;
        tab.shows("#listed", "card declined").await;
        tab.shows(".chips", "failed between").await;
        tab.view("history").await;
    }
    // This click hits the left edge of the chart, which stands for an hour ago.
    tab.value("$('[data-key^=Failures] [role=img]').click()").await;
    tab.until("location.hash.includes('during') && $('#listed .empty')").await;
    tab.close().await;
}
