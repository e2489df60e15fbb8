//! Walks through incidents as an on-call engineer would, starting at the page's first view.

use std::time::Duration;

use meshwork::admin::JobState;
use meshwork::prelude::*;
use meshwork_actors::runtime::clock::unix_ms;
use meshwork_actors::store::rollups::RollupWriter;
use meshwork_protocol::history::{Figures, HandlerTable, Mark, MarkKind, Rollup};
use meshwork_test_support::stores::start_sqlite;
use meshwork_test_support::wait::eventually;
use meshwork_test_support::{is_unlinked, unless_unlinked};

use super::shop::{charge, failing, node, open, until_stored};

/// Starts two nodes on one SQLite file.
async fn pair(folder: &tempfile::TempDir, second: &str) -> (Mesh, Mesh) {
    let node = |id| node(id).store(Store::sqlite(folder.path().join("jobs.db")));
    let first = node("web").start().await.unwrap();
    let second = node(second)
        .seeds(unless_unlinked([first.gossip_addr().to_string()]))
        .start()
        .await
        .unwrap();
    let known =
        || if is_unlinked() { first.hash_ring().len() } else { first.members().present().count() };
    eventually("the nodes have met", async || known() == 2).await;
    (first, second)
}

#[test_macros::actix]
async fn queue_that_was_left_paused_is_found_and_resumed() {
    let folder = tempfile::tempdir().unwrap();
    let (web, worker) = pair(&folder, "worker").await;
    // Pause the queue through the worker, so that the node that serves the page has no local
    // knowledge of the pause.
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

#[test_macros::actix]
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

#[test_macros::actix]
async fn failing_queue_alert_links_to_its_errors() {
    let folder = tempfile::tempdir().unwrap();
    let (web, worker) = pair(&folder, "worker").await;
    let (tab, _page) = open(&web).await;
    worker.enqueue_all((0..60).map(|_| failing("ada", "no route").queue("mail"))).await.unwrap();
    tab.shows("#attention [data-kind=failing_queue]", "In queue mail, 100% of the attempts").await;
    tab.press("[data-kind=failing_queue] a").await;
    tab.shows("#listed", "no route").await;
    tab.close().await;
}

#[test_macros::actix]
async fn node_on_which_every_attempt_fails_is_found_and_drained() {
    let folder = tempfile::tempdir().unwrap();
    let (web, broken) = pair(&folder, "broken").await;
    let (tab, _page) = open(&web).await;
    let traffic = async {
        let quick = Duration::from_millis(10);
        // These jobs stay dead, so that the node's failures can be listed afterwards.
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

#[test_macros::actix]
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

/// Stores six hours of history. From `onset_ms` on, the handler `charge` is ten times slower on the
/// node `worker`.
async fn record_a_slowdown(folder: &tempfile::TempDir, onset_ms: u64) {
    let (store, _arbiter) =
        start_sqlite(&folder.path().join("jobs.db"), &meshwork::stores::SqliteOptions::default());
    let (mut writer, mut rng) = (RollupWriter::default(), fastrand::Rng::with_seed(1));
    for at_ms in (onset_ms - 18_000_000..unix_ms()).step_by(600_000) {
        for node in ["web", "worker"] {
            let (mut queues, is_slow) =
                (HandlerTable::<Figures>::default(), at_ms >= onset_ms && node == "worker");
            let due = at_ms.saturating_sub(onset_ms) / 2_000;
            for (handler, run_ms) in [("mail", 30), ("charge", if is_slow { 2_000 } else { 200 })] {
                queues.update(handler, "default", |it| {
                    (it.due, it.failed) = (due, rng.u64(..3));
                    for _ in 0..rng.u64(80_000..90_000) / run_ms {
                        it.runs.observe(Duration::from_millis(run_ms));
                        it.waits.observe(Duration::from_millis(rng.u64(..9 + 20 * due)));
                    }
                });
            }
            let mut addition = Rollup::of_node(&node.parse().unwrap(), queues);
            (addition.at_ms, addition.is_counted) = (at_ms, true);
            if is_slow && at_ms == onset_ms {
                addition.mark(Mark {
                    at_ms,
                    kind: MarkKind::Start,
                    text: "node worker started".into(),
                });
            }
            writer.add(addition);
        }
    }
    writer.flush(&store, unix_ms()).await.unwrap();
}

#[test_macros::actix]
async fn slowdown_is_traced_to_its_node_and_start_time() {
    let folder = tempfile::tempdir().unwrap();
    record_a_slowdown(&folder, (unix_ms() / 600_000 - 6) * 600_000).await;
    let (web, _worker) = pair(&folder, "worker").await;
    let (tab, _page) = open(&web).await;
    let finding = "Handler charge has become 10 times slower on node worker: 2 s per attempt instead of 200 ms";
    tab.shows("[data-kind=slowdown]", finding).await;
    tab.shows("[data-kind=slowdown] .since", "began 1 h").await;
    tab.screenshot("slowdown").await;

    tab.press("[data-kind=slowdown] a").await;
    tab.shows("[data-key='Mean run time by node']", "web 200 msworker 2 s").await;
    tab.shows("#timeline li:last-child", "Node worker started1 h").await;
    for (scheme, width, height) in
        [("light", 360, 1_900), ("dark", 360, 1_900), ("dark", 1_440, 900), ("light", 1_440, 900)]
    {
        tab.prefers("color-scheme", scheme).await;
        tab.resize(width, height).await;
        tab.fits(&format!("history-{scheme}-{width}")).await;
    }
    tab.go("history?period=day&handler=mail").await;
    tab.shows("[data-key='Mean run time by node']", "web 30 msworker 30 ms").await;

    let job = web.enqueue(failing("ada", "declined")).await.unwrap();
    tab.go(&format!("jobs/{}", job.id())).await;
    tab.shows("#attempts", "failed").await;
    tab.shows("#attempts [data-title=Ran]", "s").await;
    tab.screenshot("attempts").await;
    tab.close().await;
}
