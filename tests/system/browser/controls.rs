//! Tests the views of limits and schedules.

use std::time::Duration;

use meshwork::admin::JobState;
use meshwork::limits::LimitTarget;
use meshwork::{Limit, Schedule};

use super::shop::{charge, node, open, until_stored};

#[test_macros::actix]
async fn limits_are_added_edited_and_removed() {
    let mesh = node("a").start().await.unwrap();
    let (tab, _page) = open(&mesh).await;
    let stored = async || -> Vec<_> {
        mesh.limits().await.unwrap().into_iter().map(|it| (it.target, it.limit)).collect()
    };

    tab.view("limits").await;
    tab.shows("#limit-list", "No limits").await;
    tab.press("#limit-list .bar button").await;
    tab.value("$('dialog [name=concurrency]').value = 3").await;
    tab.write("dialog [name=pattern]", "mail/*").await;
    tab.shows("#limit-list", "queuemail/*3").await;
    assert_eq!(stored().await, [(LimitTarget::queue("mail/*"), Limit::new().concurrency(3))]);

    // A refused value keeps the dialog open, with the other values as they were.
    tab.press("[aria-label='Edit limit of queue mail/*']").await;
    tab.until("$('dialog [name=concurrency]')?.value == 3").await;
    tab.value("$('dialog [name=unit]').value = 3600000, $('dialog [name=per_ms]').value = 25")
        .await;
    assert_eq!(tab.errors(), [""; 0]);
    tab.write("dialog [name=rate]", "600").await;
    tab.until("$('dialog [role=alert]')").await;
    assert!(tab.errors().iter().all(|it| it.contains("400")));
    tab.value("$('dialog [name=per_ms]').value = 1").await;
    tab.confirm("Limit of queue mail/*").await;
    tab.shows("#limit-list", "600 per hour").await;
    let (_, limit) = stored().await.remove(0);
    assert_eq!((limit.concurrency, limit.rate), (Some(3), Some((600, Duration::from_secs(3_600)))));

    tab.press("[aria-label='Remove limit of queue mail/*']").await;
    tab.confirm("Remove the limit of queue mail/*?").await;
    tab.shows("#limit-list", "No limits").await;
    assert_eq!(stored().await, []);
    tab.close().await;
}

#[test_macros::actix]
async fn schedules_are_triggered_paused_and_resumed() {
    let mesh = node("a").start().await.unwrap();
    let leap_days = Schedule::cron("0 0 29 2 *").unwrap();
    mesh.add_schedule("billing/leap", leap_days, charge("ada")).await.unwrap();
    let (tab, _page) = open(&mesh).await;
    tab.view("schedules").await;

    for (verb, is_paused) in [("Pause", true), ("Resume", false), ("Trigger", false)] {
        tab.press(&format!("[aria-label='{verb} schedule billing/leap']")).await;
        tab.confirm(&format!("{verb} schedule billing/leap?")).await;
        assert_eq!(mesh.schedules().await.unwrap()[0].paused_ms.is_some(), is_paused);
    }
    until_stored(&mesh, 1, JobState::Succeeded).await;
    tab.press("[data-title='Last run'] a").await;
    tab.shows("#job h2", "charge succeeded").await;
    tab.close().await;
}
