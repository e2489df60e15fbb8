//! Tests finding jobs, their URLs, and the actions on one job or many.

use meshwork::Enqueue;
use meshwork::admin::JobState;

use super::shop::{LATER, charge, failing, node, open, until_stored};
use crate::api::flows;

#[test_macros::actix]
async fn job_view_survives_a_reload_and_back_navigation() {
    let mesh = node("a").start().await.unwrap();
    mesh.enqueue_all((0..60).map(|_| charge("ada").queue("q&a").run_after(LATER))).await.unwrap();
    let dead = mesh.enqueue(failing("bob", "100% #1 a+b?")).await.unwrap();
    until_stored(&mesh, 1, JobState::Dead).await;
    let (tab, _page) = open(&mesh).await;

    tab.press("[aria-label='60 scheduled in q&a']").await;
    tab.lists(50).await;
    tab.reload().await;
    tab.lists(50).await;
    assert_eq!(tab.value("$('#filter [name=queue]').value").await, "q&a");
    tab.shows(".tabs [aria-current]", "Scheduled60").await;

    // Going back from a job's page restores both loaded pages of the list, and focuses that job's
    // row.
    tab.press("#more").await;
    tab.lists(60).await;
    tab.press("#listed tbody tr:last-child .id").await;
    tab.shows("#arguments", "ada").await;
    tab.value("history.back()").await;
    tab.until("focused('#listed tbody tr:nth-child(60) .id')").await;

    // If the user moves the focus as soon as the list appears, the row must not take the focus
    // back.
    tab.press("#listed tbody tr:last-child .id").await;
    tab.shows("#arguments", "ada").await;
    tab.value(
        "new Promise((resolve) => {
            new MutationObserver((_, observer) => {
                if (!$('#job-browser').checkVisibility()) return;
                observer.disconnect();
                $('#filter [name=queue]').focus();
                requestAnimationFrame(() => setTimeout(resolve, 200));
            }).observe(document.body, { subtree: true, attributes: true });
            history.back();
        })",
    )
    .await;
    assert_eq!(tab.value("focused('#filter [name=queue]')").await, true);

    tab.view("jobs").await;
    tab.until("$('#filter [name=queue]').value == ''").await;
    tab.write("#filter [name=error]", "0% #1 A+b?").await;
    tab.lists(1).await;
    tab.reload().await;
    tab.lists(1).await;
    tab.write("#by-id input", &format!(" {} ", dead.id())).await;
    tab.shows("#error", "100% #1 a+b?").await;
    tab.reload().await;
    tab.shows("#job", &dead.id().to_string()).await;
    tab.value("history.back()").await;
    tab.until("$('#filter [name=error]')?.value == '0% #1 A+b?'").await;
    tab.lists(1).await;

    // A misspelled filter must show an error and no bulk actions, which could otherwise change more
    // jobs than the user intended.
    assert_eq!(tab.errors(), [""; 0]);
    tab.go("jobs?status=dead&tennant=acme").await;
    tab.shows("#listed [role=alert]", "tennant").await;
    assert_eq!(tab.value("all('#listed button').length").await, 0);
    tab.go("jobs?status=dead&tenant=").await;
    tab.shows("#job-browser > [role=alert]", "no value for tenant").await;
    assert_eq!(tab.value("all('#listed').length").await, 0);
    let accepts_end = "Object.assign($('#by-id input'), { value: '…23246867' }).checkValidity()";
    assert_eq!(tab.value(accepts_end).await, false);
    tab.go("jobs/…2324").await;
    tab.shows("#job [role=alert]", "…2324").await;
    tab.go("jobs/01890000-0000-7000-8000-000000000000").await;
    tab.shows("#job [role=alert]", "01890000").await;
    assert!(tab.errors().iter().all(|it| it.contains("400") || it.contains("404")));
    tab.close().await;
}

#[test_macros::actix]
async fn job_page_shows_dependencies_and_run_now_unblocks_the_dependant() {
    let mesh = node("a").start().await.unwrap();
    let first = mesh.enqueue(charge("ada").run_after(LATER)).await.unwrap();
    let second = mesh.enqueue(charge("bob").after(first.id())).await.unwrap();
    let (tab, _page) = open(&mesh).await;

    tab.go(&format!("jobs/{}", second.id())).await;
    tab.shows("#job", &format!("Waits for prerequisite {}", first.id())).await;
    tab.press("#prerequisites a").await;
    tab.until(&format!("$('#dependants a')?.title == '{}'", second.id())).await;

    // Retrying a job offers to retry the jobs that were cancelled with it.
    let third = mesh.enqueue(failing("eve", "declined").after(second.id())).await.unwrap();
    mesh.enqueue(charge("joe").after(third.id())).await.unwrap();
    tab.press("#run-now").await;
    tab.confirm("Run charge").await;
    until_stored(&mesh, 2, JobState::Succeeded).await;
    until_stored(&mesh, 1, JobState::Cancelled).await;
    tab.go(&format!("jobs/{}", third.id())).await;
    tab.shows("#error", "declined").await;
    tab.press("#retry").await;
    tab.press("#confirm").await;
    tab.confirm("Retry the jobs that were cancelled").await;
    until_stored(&mesh, 4, JobState::Succeeded).await;

    let unwanted = mesh.enqueue(charge("max").run_after(LATER)).await.unwrap();
    tab.go(&format!("jobs/{}", unwanted.id())).await;
    tab.shows("#arguments", "max").await;
    tab.press("#delete").await;
    tab.confirm("Delete charge").await;
    tab.lists(4).await;
    assert!(mesh.job_details(unwanted.id()).await.unwrap().is_none());
    tab.close().await;
}

#[test_macros::actix]
async fn bulk_action_changes_only_the_jobs_that_its_confirmation_dialog_counted() {
    let mesh = node("a").start().await.unwrap();
    let later = |tenant| charge("ada").tenant(tenant).run_after(LATER);
    mesh.enqueue_all([later("x"), later("x"), later("y"), charge("bob").tenant("x")])
        .await
        .unwrap();
    until_stored(&mesh, 1, JobState::Succeeded).await;
    let (tab, _page) = open(&mesh).await;

    tab.view("jobs").await;
    tab.lists(4).await;
    assert_eq!(tab.value("all('.list-bar .tools button').length").await, 0, "there is no filter");
    tab.write("#filter [name=tenant]", "x").await;
    tab.lists(3).await;
    tab.tab_to("#listed thead input").await;
    tab.key("Space").await;
    tab.shows("#summary", "3 selected").await;
    tab.press("#selected-cancel").await;
    tab.shows("dialog", "runs its compensations").await;
    tab.confirm_bulk("Cancel 2 jobs?", "2 jobs cancelled.").await;
    until_stored(&mesh, 2, JobState::Cancelled).await;

    tab.press("#all-delete").await;
    tab.shows("dialog h2", "Delete 3 jobs?").await;
    let newer = mesh.enqueue(later("x")).await.unwrap();
    tab.confirm_bulk("Delete 3 jobs?", "3 jobs deleted.").await;
    tab.lists(1).await;
    assert!(mesh.job_details(newer.id()).await.unwrap().is_some());
    assert_eq!(mesh.counts().await.unwrap().total(), 2);
    tab.close().await;
}

/// A script that simulates the partial responses of a large store. It fetches two jobs at a time,
/// and makes the first bulk request return without progress once `release` is called.
const AS_IF_LARGE: &str = "((real) => window.fetch = async (url, options) => {
    if (url.endsWith('/bulk') && !window.release) {
        await new Promise((resolve) => window.release = resolve);
        return Response.json({ changed: 0, skipped: 0, changed_jobs: [], skipped_jobs: [], next: JSON.parse(options.body).cursor });
    }
    if (!url.includes('/jobs?')) return real(url, options);
    const page = await (await real(url.replace(/limit=\\d+/, 'limit=2'), options)).json();
    return Response.json({ ...page, cut_short: page.next !== null });
})(fetch)";

#[test_macros::actix]
async fn partial_search_and_stopped_bulk_action_can_be_continued() {
    let mesh = node("a").start().await.unwrap();
    mesh.enqueue_all((0..7).map(|_| charge("ada").run_after(LATER))).await.unwrap();
    let (tab, _page) = open(&mesh).await;
    tab.value(AS_IF_LARGE).await;

    // The list keeps refreshing after a partial response.
    tab.go("jobs?status=scheduled").await;
    tab.shows("#listed", "The search was cut short").await;
    let newest = mesh.enqueue(charge("bob").run_after(2 * LATER)).await.unwrap();
    tab.until(&format!("$('#listed .id[href*=\"{}\"]')", newest.id())).await;
    assert_eq!(mesh.cancel(&newest).await, Ok(true));

    tab.go("jobs?arguments=ada").await;
    tab.until("$('#filter [name=arguments]').value == 'ada' && text('#listed').includes('The search was cut short')").await;
    tab.lists(2).await;
    tab.press("#more").await;
    tab.until("text('#summary') == '7 jobs' && !$('#more')").await;

    tab.press("#all-run-now").await;
    tab.shows("dialog h2", "Run 7 jobs now?").await;
    tab.press("#confirm").await;
    tab.until("$('dialog progress') && text('#dismiss') == 'Stop' && focused('#dismiss')").await;
    tab.key("Enter").await;
    tab.value("release()").await;
    tab.shows("#bulk-state", "Stopped. 0 jobs").await;
    assert_eq!(mesh.counts().await.unwrap().of(JobState::Scheduled), 7);
    tab.confirm_bulk("Run 7 jobs now", "7 jobs made due.").await;
    until_stored(&mesh, 7, JobState::Succeeded).await;
    tab.close().await;
}

#[test_macros::actix]
async fn one_job_and_all_matching_jobs_can_be_updated() {
    let mesh = node("a").start().await.unwrap();
    let ada = mesh.enqueue(charge("ada").run_after(LATER)).await.unwrap();
    mesh.enqueue(charge("bob").run_after(LATER)).await.unwrap();
    let (tab, _page) = open(&mesh).await;

    tab.go(&format!("jobs/{}", ada.id())).await;
    tab.press("#update").await;
    tab.write("dialog [name=queue]", "express").await;
    tab.until("!$('dialog')").await;
    tab.shows("#job", "express").await;

    tab.go("jobs?status=scheduled").await;
    tab.lists(2).await;
    tab.press("#all-update").await;
    tab.shows("dialog h2", "Update 2 jobs?").await;
    tab.fits_everywhere("update").await;
    tab.write("dialog [name=delay]", "0s").await;
    tab.confirm_bulk("Update 2 jobs", "2 jobs updated.").await;
    until_stored(&mesh, 2, JobState::Succeeded).await;
    tab.close().await;
}

/// A script that simulates a large store: counts never complete, and the listing of limits is cut
/// short.
const AS_IF_UNCOUNTED: &str = "((real) => window.fetch = async (url, options) => {
    if (url.includes('/count?') && url.includes('cursor=')) return new Promise(() => {});
    if (!url.includes('/count?') && !url.endsWith('/limits')) return real(url, options);
    const part = await (await real(url, options)).json();
    return Response.json({ ...part, next: part.start, cut_short: true });
})(fetch)";

#[test_macros::actix]
async fn unfinished_counts_are_shown_as_lower_bounds() {
    let mesh = node("a").start().await.unwrap();
    mesh.set_limit("partner", meshwork::Limit::new().concurrency(1)).await.unwrap();
    mesh.enqueue(failing("bob", "declined")).await.unwrap();
    until_stored(&mesh, 1, JobState::Dead).await;
    let (tab, _page) = open(&mesh).await;
    tab.value(AS_IF_UNCOUNTED).await;

    tab.go("limits").await;
    tab.shows("#limit-list", "≥ 0").await;
    tab.go("dead").await;
    tab.press("#groups [aria-label^=Delete]").await;
    tab.shows("dialog h2", "Delete at least 1 job?").await;
    tab.shows("dialog", "also covers jobs with the same error").await;
    tab.shows("#bulk-state", "not counted yet").await;
    tab.close().await;
}

#[test_macros::actix]
async fn operator_can_signal_a_waiting_job_and_see_the_resulting_actor_state() {
    let mesh = flows::node().start().await.unwrap();
    let job = mesh.enqueue(Enqueue::new(&flows::Relay(2))).await.unwrap();
    let (tab, _page) = open(&mesh).await;
    tab.go(&format!("jobs/{}", job.id())).await;
    tab.shows(".wait", "Step get 0 began to wait for signal line").await;
    tab.press(".wait button").await;
    tab.shows("dialog h2", "Send the signal line?").await;
    tab.write("dialog [name=payload]", r#"["<b>", 9007199254740993]"#).await;
    tab.shows(".wait", "Step get 1").await;
    tab.resize(360, 1_400).await;
    tab.fits("waiting").await;
    tab.press("#steps [data-kind=child] a").await;
    tab.shows("#actor", "9007199254740993").await;
    tab.go("jobs?key=diary%2Fa%2Fb").await;
    tab.lists(1).await;
    tab.shows("#actor", "<b>").await;
    tab.close().await;
}
