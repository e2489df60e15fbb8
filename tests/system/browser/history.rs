//! Tests the table of handlers, and the way from a chart to its jobs.

use std::time::Duration;

use meshwork::JobState;
use meshwork::prelude::*;
use meshwork_actors::runtime::clock::unix_ms;
use meshwork_test_support::wait::eventually;
use serde::{Deserialize, Serialize};

use super::shop::{charge, failing, node, open, until_stored};

#[derive(Serialize, Deserialize)]
struct Mail;

impl Job for Mail {
    const NAME: &'static str = "mail";
    type Output = ();
}

#[actix::test]
async fn handlers_are_sorted_and_a_spike_leads_to_its_jobs() {
    let folder = tempfile::tempdir().unwrap();
    let start = async || {
        let store = Store::sqlite(folder.path().join("jobs.db"));
        node("a")
            .status_socket(None)
            .store(store)
            .job(async |_: Mail| Ok::<_, JobError>(()))
            .start()
            .await
            .unwrap()
    };
    // A node's first figures are charted in one point, even if they span the turn of a minute.
    eventually("a minute is under way", async || unix_ms() % 60_000 < 45_000).await;
    let mesh = start().await;
    mesh.enqueue_all([Enqueue::new(&Mail), Enqueue::new(&Mail)]).await.unwrap();
    mesh.enqueue(charge("ada")).await.unwrap();
    until_stored(&mesh, 3, JobState::Succeeded).await;
    mesh.enqueue(failing("bob", "card declined")).await.unwrap();
    until_stored(&mesh, 1, JobState::Dead).await;
    // A node stores its figures when it stops.
    mesh.shutdown(Duration::from_secs(9)).await;
    let mesh = start().await;
    let (tab, _page) = open(&mesh).await;

    tab.view("history").await;
    for (sort, order) in [("-succeeded", "mail,charge"), ("succeeded", "charge,mail")] {
        tab.press(&format!("#handlers th a[href$='sort={sort}']")).await;
        tab.until(&format!("all('#handlers tbody tr').map((it) => it.dataset.key) == '{order}'"))
            .await;
    }
    tab.shows("#handlers [data-key=charge]", "50 %").await;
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
    // This click is at the left edge, an hour ago.
    tab.value("$('[data-key^=Failures] [role=img]').click()").await;
    tab.until("location.hash.includes('during') && $('#listed .empty')").await;
    tab.close().await;
}
