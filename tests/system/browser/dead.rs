//! Tests the groups of dead jobs, and following a bulk action.

use meshwork::admin::JobState;

use super::shop::{failing, node, open, until_stored};

/// A script that makes the page keep its next overview, as if the store were slow to count.
const AS_IF_COUNTED_ONCE: &str = "((real, kept) => window.fetch = async (url, options) =>
    url.endsWith('/overview') ? Response.json(await (kept ??= real(url, options).then((it) => it.json()))) : real(url, options)
)(fetch)";

#[test_macros::actix]
async fn open_groups_follow_new_failures_and_keep_status_codes_apart() {
    let mesh = node("a").start().await.unwrap();
    let (tab, _page) = open(&mesh).await;
    tab.value(AS_IF_COUNTED_ONCE).await;
    tab.go("dead").await;
    tab.shows("#summary", "0 dead jobs").await;
    tab.shows(".tabs [href='#jobs?status=dead']", "Dead0").await;

    let errors = ["order 1: status 503", "order 2: status 503", "order 3: status 404"];
    mesh.enqueue_all(errors.map(|error| failing("ada", error))).await.unwrap();
    tab.shows("#summary", "3 dead jobs in 2 groups").await;
    tab.shows(".tabs [href='#jobs?status=dead']", "Dead3").await;

    tab.press("[aria-label='Retry charge: order #: status 503']").await;
    tab.confirm_bulk("Retry 2 jobs?", "2 jobs retried.").await;
    until_stored(&mesh, 2, JobState::Succeeded).await;
    tab.shows("#summary", "1 dead job in 1 group").await;
    tab.shows("#groups", "status 404").await;
    tab.close().await;
}

#[test_macros::actix]
async fn retried_group_can_be_followed_and_each_skipped_job_has_a_reason() {
    let mesh = node("a").start().await.unwrap();
    let job = || failing("ada", "declined");
    mesh.enqueue_all((0..101).map(|_| job())).await.unwrap();
    let once = mesh.enqueue(job().max_attempts(1)).await.unwrap();
    let outdated = mesh.enqueue(job().unique("k")).await.unwrap();
    until_stored(&mesh, 103, JobState::Dead).await;
    mesh.pause_queue("default").await.unwrap();
    let holder = mesh.enqueue(job().unique("k")).await.unwrap();
    let (tab, _page) = open(&mesh).await;

    tab.go("dead").await;
    tab.press("#groups [aria-label^=Retry]").await;
    tab.shows("dialog h2", "Retry 103 jobs?").await;
    tab.press("#confirm").await;
    tab.shows("#bulk-state", "Done. 101 jobs retried, 2 skipped.").await;
    tab.press("#follow").await;
    tab.shows(&format!("#skipped-jobs [data-key='{}']", once.id()), "may run only once").await;
    tab.shows(&format!("#skipped-jobs [data-key='{}']", outdated.id()), &holder.id().to_string())
        .await;
    tab.shows("#changed-jobs .tools", "101 due").await;
    tab.reload().await;
    tab.shows("#changed-jobs .tools", "101 due").await;
    mesh.resume_queue("default").await.unwrap();
    tab.shows("#changed-jobs .tools", "101 succeeded").await;
    assert_eq!(tab.value("all('#changed-jobs tbody tr').length").await, 101);
    tab.fits_everywhere("changed").await;
    tab.close().await;
}

#[test_macros::actix]
async fn count_of_a_bulk_action_is_a_lower_bound_after_a_lost_response() {
    const DOUBT: &str = "0 jobs retried. A response was lost, so more jobs may have been retried.";
    let mesh = node("a").start().await.unwrap();
    mesh.enqueue_all((0..3).map(|_| failing("ada", "declined"))).await.unwrap();
    until_stored(&mesh, 3, JobState::Dead).await;
    let (tab, _page) = open(&mesh).await;
    tab.go("dead").await;
    tab.press("#groups [aria-label^=Retry]").await;
    tab.shows("dialog h2", "Retry 3 jobs?").await;

    tab.lose_responses(1).await;
    tab.press("#confirm").await;
    tab.shows("#bulk-state", &format!("Stopped. {DOUBT}")).await;
    until_stored(&mesh, 3, JobState::Succeeded).await;
    tab.press("#confirm").await;
    tab.shows("#bulk-state", &format!("Done. {DOUBT}")).await;
    tab.close().await;
}
