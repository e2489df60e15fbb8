//! Tests the controls of limits, schedules, queues and nodes.

use std::time::Duration;

use meshwork::admin::JobState;
use meshwork::limits::LimitTarget;
use meshwork::{Limit, Schedule, Store};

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

    // Adding the same pattern again changes nothing, and offers to edit the limit.
    tab.press("#limit-list .bar button").await;
    tab.until("$('dialog')").await;
    tab.value("$('dialog [name=concurrency]').value = 9").await;
    tab.write("dialog [name=pattern]", "mail/*").await;
    tab.shows("dialog [role=alert]", "has a limit already").await;
    assert_eq!(stored().await, [(LimitTarget::queue("mail/*"), Limit::new().concurrency(3))]);
    assert!(tab.errors().iter().all(|it| it.contains("409")));
    tab.press("dialog [role=alert] button").await;
    tab.until("$('dialog [name=concurrency]')?.value == 3").await;
    tab.confirm("Limit of queue mail/*").await;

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
async fn tenant_is_paused_and_resumed() {
    let mesh = node("a").start().await.unwrap();
    let (tab, _page) = open(&mesh).await;
    tab.view("limits").await;
    tab.shows("#pause-list", "No tenant or limit key is paused").await;
    tab.press("#pause-list .bar button").await;
    tab.write("dialog [name=name]", "acme").await;
    tab.shows("#pause-list", "tenantacmewhen resumed").await;
    assert_eq!(&*mesh.pauses().await.unwrap()[0].name, "acme");

    tab.press("[aria-label='Resume tenant acme']").await;
    tab.confirm("Resume tenant acme?").await;
    tab.shows("#pause-list", "No tenant or limit key is paused").await;
    assert_eq!(mesh.pauses().await.unwrap(), []);
    tab.close().await;
}

#[test_macros::actix]
async fn weight_is_set_and_removed() {
    let mesh = node("a").start().await.unwrap();
    let (tab, _page) = open(&mesh).await;
    tab.view("limits").await;
    tab.shows("#weight-list", "No stored weights").await;
    tab.press("#weight-list .bar button").await;
    tab.value("$('dialog [name=tenant]').value = 'acme'").await;
    tab.write("dialog [name=weight]", "3").await;
    tab.shows("#weight-list", "acme3").await;
    assert_eq!(mesh.tenant_weights().await.unwrap()[0].weight, 3);

    tab.press("[aria-label='Remove weight of acme']").await;
    tab.confirm("Remove the weight of acme?").await;
    tab.shows("#weight-list", "No stored weights").await;
    assert_eq!(mesh.tenant_weights().await.unwrap(), []);
    tab.close().await;
}

#[test_macros::actix]
async fn tenant_is_erased() {
    let mesh = node("a").start().await.unwrap();
    let acme = "acme".parse().unwrap();
    mesh.set_tenant_weight(&acme, 3).await.unwrap();
    let (tab, _page) = open(&mesh).await;
    tab.view("limits").await;
    tab.shows("#weight-list", "acme3").await;
    tab.shows("#erasure-list", "No tenant is being erased").await;
    tab.press("#erasure-list .bar button").await;
    tab.write("dialog [name=tenant]", "acme").await;
    tab.shows("#weight-list", "No stored weights").await;
    assert_eq!(mesh.tenant_weights().await.unwrap(), []);
    tab.close().await;
}

#[test_macros::actix]
async fn schedules_are_triggered_paused_resumed_and_removed() {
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

    tab.view("schedules").await;
    tab.press("[aria-label='Remove schedule billing/leap']").await;
    tab.confirm("Remove schedule billing/leap?").await;
    tab.shows("#schedule-list", "No schedules").await;
    assert!(mesh.schedules().await.unwrap().is_empty());
    tab.close().await;
}

#[test_macros::actix]
async fn schedules_are_paged_filtered_and_changed_by_tenant() {
    let mesh = node("a").start().await.unwrap();
    for n in 10..62 {
        let job = charge("ada").tenant(format!("t{n}"));
        mesh.add_schedule("leap", Schedule::cron("0 0 29 2 *").unwrap(), job).await.unwrap();
    }
    let (tab, _page) = open(&mesh).await;
    let lists = async |rows: usize| {
        tab.until(&format!("all('#schedule-list td.name').length === {rows}")).await;
    };
    tab.view("schedules").await;
    lists(50).await;
    tab.press("#next-page").await;
    lists(2).await;
    tab.fits_everywhere("schedules").await;
    tab.write("#schedule-query [name=tenant]", "t33").await;
    lists(1).await;
    tab.press("[aria-label='Pause schedule leap of tenant t33']").await;
    tab.confirm("Pause schedule leap of tenant t33?").await;
    let paused = mesh.schedules().await.unwrap().into_iter().filter(|it| it.paused_ms.is_some());
    assert_eq!(Vec::from_iter(paused.map(|it| it.tenant.to_string())), ["t33"]);
    tab.close().await;
}

#[test_macros::actix]
async fn trigger_that_is_repeated_after_a_lost_response_enqueues_one_job() {
    const TRIGGER: &str = "[aria-label='Trigger schedule leap']";
    let mesh = node("a").start().await.unwrap();
    mesh.add_schedule("leap", Schedule::cron("0 0 29 2 *").unwrap(), charge("ada")).await.unwrap();
    let (tab, _page) = open(&mesh).await;
    tab.view("schedules").await;
    tab.lose_responses(2).await;

    for closes_dialog in [true, false] {
        tab.press(TRIGGER).await;
        tab.press("#confirm").await;
        tab.shows("dialog [role=alert]", "It is safe to confirm again").await;
        if closes_dialog {
            tab.key("Escape").await;
            tab.until("!$('dialog')").await;
        }
    }
    tab.confirm("Trigger schedule leap?").await;
    assert_eq!(mesh.counts().await.unwrap().total(), 1);

    tab.lose_responses(1).await;
    tab.press(TRIGGER).await;
    tab.press("#confirm").await;
    tab.shows("dialog [role=alert]", "It is safe to confirm again").await;
    assert_eq!(mesh.counts().await.unwrap().total(), 2);
    tab.reload().await;
    tab.press(TRIGGER).await;
    tab.confirm("Trigger schedule leap?").await;
    assert_eq!(mesh.counts().await.unwrap().total(), 2);
    tab.close().await;
}

#[test_macros::actix]
async fn queue_without_jobs_is_paused_by_its_name() {
    let mesh = node("a").start().await.unwrap();
    let (tab, _page) = open(&mesh).await;
    tab.press("#pause-queue").await;
    tab.write("dialog [name=name]", "mail/eu").await;
    tab.shows("#queues [data-key='mail/eu']", "paused").await;

    let job = mesh.enqueue(charge("ada").queue("mail/eu")).await.unwrap();
    tab.go(&format!("jobs/{}", job.id())).await;
    tab.shows("#job", "Waits for paused queue mail/eu").await;
    tab.close().await;
}

#[test_macros::actix]
async fn drain_dialog_states_the_time_limit_of_its_own_node() {
    let folder = tempfile::tempdir().unwrap();
    let node =
        |id| node(id).status_socket(None).store(Store::sqlite(folder.path().join("jobs.db")));
    let web = node("web").start().await.unwrap();
    let _worker = node("worker").drain_limit(Duration::from_secs(120)).start().await.unwrap();
    let (tab, _page) = open(&web).await;
    tab.view("nodes").await;

    for (node, time) in [("web", "30 s"), ("worker", "2 min")] {
        let version = format!("#node-list [data-key={node}] [data-title=Version]");
        tab.shows(&version, ".").await;
        tab.press(&format!("[aria-label='Drain node {node}']")).await;
        tab.shows("dialog", &format!("gives its running jobs {time}")).await;
        tab.shows("dialog", "aborts those that take longer").await;
        tab.key("Escape").await;
        tab.until("!$('dialog')").await;
    }
    tab.close().await;
}
