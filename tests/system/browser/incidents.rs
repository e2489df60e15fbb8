//! Walks through three incidents as an on-call engineer would, starting at the page's first view.

use std::time::Duration;

use meshwork::JobState;
use meshwork::prelude::*;
use meshwork_test_support::wait::eventually;

use super::shop::{charge, failing, node, open, until_stored};

/// Starts two nodes on one SQLite file.
async fn pair(folder: &tempfile::TempDir, second: &str) -> (Mesh, Mesh) {
    let node = |id| node(id).store(Store::sqlite(folder.path().join("jobs.db")));
    let first = node("web").start().await.unwrap();
    let second = node(second).seed(first.gossip_addr().to_string()).start().await.unwrap();
    eventually("the nodes have met", async || first.members().present().count() == 2).await;
    (first, second)
}

#[actix::test]
async fn forgotten_pause_is_found_and_resumed() {
    let folder = tempfile::tempdir().unwrap();
    let (web, worker) = pair(&folder, "worker").await;
    // The node that serves the page has seen none of this.
    worker.pause_queue("mail").await.unwrap();
    worker.enqueue_all((0..109).map(|_| charge("ada").queue("mail"))).await.unwrap();
    worker.enqueue_all((0..5).map(|_| charge("bob"))).await.unwrap();
    until_stored(&web, 5, JobState::Succeeded).await;

    let (tab, _page) = open(&web).await;
    tab.shows("#attention [data-kind=paused_queue]", "mail").await;
    tab.shows("#queues [data-key=mail] .badge", "paused").await;
    tab.until("text('#queues [data-key=mail] [data-title=Due]') == '109'").await;
    tab.until("text('#tiles [data-key=Due] b') == '109'").await;
    tab.screenshot("pause").await;

    tab.press("[data-kind=paused_queue] a").await;
    tab.lists(50).await;
    assert_eq!(tab.value("location.hash").await, "#jobs?status=due&queue=mail");
    tab.press("#listed .id").await;
    tab.shows("#job", "Waits for paused queue mail").await;

    tab.view("overview").await;
    tab.press("[data-kind=paused_queue] button").await;
    tab.shows("dialog", "Due now: 109").await;
    assert_eq!(web.counts().await.unwrap().of(JobState::Succeeded), 5, "not yet confirmed");
    tab.confirm("Resume queue mail?").await;
    until_stored(&web, 114, JobState::Succeeded).await;
    tab.shows("#attention", "Nothing needs attention").await;
    tab.until("text('#tiles [data-key=Due] b') == '0'").await;
    tab.close().await;
}

#[actix::test]
async fn dead_jobs_of_one_customer_are_found_and_retried() {
    let folder = tempfile::tempdir().unwrap();
    let (web, worker) = pair(&folder, "worker").await;
    let declined = |customer, n: u32| failing(customer, &format!("card {n} was declined"));
    let of_acme = worker.enqueue_all((0..60).map(|n| declined("acme", n))).await.unwrap();
    let others = (0..7).map(|n| declined("globex", n)).chain([failing("globex", "timed out")]);
    worker.enqueue_all(others.chain([charge("acme")])).await.unwrap();
    until_stored(&web, 68, JobState::Dead).await;

    let (tab, _page) = open(&web).await;
    tab.shows("#tiles [data-key=Dead]", "68").await;
    tab.press("#tiles [data-key=Dead]").await;
    tab.shows("#summary", "68 dead jobs in 2 groups").await;
    tab.screenshot("dead-groups").await;
    tab.press("#groups tbody [data-title=Jobs] a").await;
    tab.shows("#summary", "50 of 67 jobs").await;
    tab.write("#filter [name=arguments]", "ACME").await;
    tab.shows("#summary", "50 of 60 jobs").await;
    tab.screenshot("dead-of-customer").await;

    // The action covers the whole filter, including the ten jobs that are not listed.
    tab.press("#all-retry").await;
    tab.confirm_bulk("Retry 60 jobs?", "60 jobs retried.").await;
    tab.shows("#listed", "No matching jobs").await;
    until_stored(&web, 61, JobState::Succeeded).await;
    let retried = web.lookup(of_acme.iter().map(Ticket::id).collect()).await.unwrap();
    assert_eq!(retried.iter().filter(|job| job.state == JobState::Succeeded).count(), 60);
    assert_eq!(web.counts().await.unwrap().of(JobState::Dead), 8);
    tab.close().await;
}

#[actix::test]
async fn queue_that_fails_on_every_node_leads_to_its_errors() {
    let folder = tempfile::tempdir().unwrap();
    let (web, worker) = pair(&folder, "worker").await;
    let (tab, _page) = open(&web).await;
    worker.enqueue_all((0..60).map(|_| failing("ada", "no route").queue("mail"))).await.unwrap();
    tab.shows("#attention [data-kind=failing_queue]", "In queue mail, 100% of the attempts").await;
    tab.press("[data-kind=failing_queue] a").await;
    tab.shows("#listed", "no route").await;
    tab.close().await;
}

#[actix::test]
async fn node_that_fails_everything_is_found_and_drained() {
    let folder = tempfile::tempdir().unwrap();
    let (web, broken) = pair(&folder, "broken").await;
    let (tab, _page) = open(&web).await;
    let traffic = async {
        let quick = Duration::from_millis(10);
        // These stay dead, so that the node's failures can be listed afterwards.
        broken.enqueue_all((0..4).map(|_| charge("ada").max_attempts(1).pinned())).await.unwrap();
        loop {
            let jobs = (0..10).map(|_| charge("ada").backoff(quick, quick));
            broken.enqueue_all(jobs).await.unwrap();
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
    };
    tokio::select! {
        () = traffic => {}
        () = tab.shows("#attention [data-kind=failing_node]", "broken") => {}
    }
    assert_eq!(tab.value("all('[data-kind=failing_node]').length").await, 1);
    tab.screenshot("failing-node").await;

    tab.press("[data-kind=failing_node] a").await;
    tab.shows("#node-list .marked", "no space left on device").await;
    assert_eq!(tab.value("$('#node-list .marked').dataset.key").await, "broken");
    tab.screenshot("nodes").await;
    tab.press("#node-list .marked .wide a").await;
    tab.shows("#listed", "no space left on device").await;

    tab.view("nodes").await;
    tab.press("[aria-label='Drain node broken']").await;
    tab.confirm("Drain node broken?").await;
    eventually("the node stops", async || {
        broken.stopped().await;
        true
    })
    .await;
    tab.view("overview").await;
    tab.until("$('#node-summary [data-key=web]') && !$('[data-kind=failing_node]')").await;
    assert!(web.readiness().await.ok, "the other node keeps running");
    tab.close().await;
}

#[actix::test]
async fn figures_are_dimmed_while_the_store_is_down() {
    let server = meshwork_test_support::postgres::Server::start(false);
    let store = Store::postgres(&server.url("postgres")).unwrap();
    let mesh = node("web").store(store).start().await.unwrap();
    let (tab, _page) = open(&mesh).await;
    server.stop(false);
    tab.shows("#connection", "Store unavailable").await;
    tab.until("getComputedStyle($('#tiles')).opacity < 1").await;
    tab.close().await;
}
