//! Puts long markup into every user-controlled field, and checks each view at phone and small
//! laptop sizes.

use meshwork::admin::JobState;
use meshwork::limits::LimitTarget;
use meshwork::prelude::*;
use meshwork::{Limit, Schedule};
use serde::{Deserialize, Serialize};

use super::shop::{LATER, open, until_stored};

/// A 64-byte name with markup, URL delimiters and no opportunity for a line break.
const NAME: &str = "<img/src=x/onerror=alert(1)>\"'&amp;#?%2F../WWWWWWWWWWWWWWWWWWWWW";

#[derive(Serialize, Deserialize)]
struct Hostile(String);

impl Job for Hostile {
    const NAME: &'static str = NAME;
    type Output = ();
}

async fn hostile(Hostile(text): Hostile, cx: FlowContext) -> Result<(), JobError> {
    let text = cx.step(NAME, async move |_| Ok(text.clone())).await?;
    Err(JobError::permanent(text))
}

#[test_macros::actix]
async fn hostile_text_is_escaped_and_fits_the_screen() {
    let mesh = Mesh::builder(NAME).store(Store::memory()).job(hostile).start().await.unwrap();
    let job = || {
        let job = Enqueue::new(&Hostile(NAME.repeat(8)));
        job.queue(NAME).tenant(NAME).key(NAME).limit(NAME)
    };
    let dead = mesh.enqueue(job().unique(NAME).serial(NAME)).await.unwrap();
    until_stored(&mesh, 1, JobState::Dead).await;
    mesh.pause_queue(NAME).await.unwrap();
    mesh.enqueue_all([job(), job().after_end_of([dead.id()]).run_after(LATER)]).await.unwrap();
    mesh.set_limit(LimitTarget::key(NAME), Limit::new().concurrency(1)).await.unwrap();
    mesh.set_limit(LimitTarget::tenant("*"), Limit::new().concurrency(1)).await.unwrap();
    mesh.add_schedule(NAME, Schedule::cron("0 0 29 2 *").unwrap(), job()).await.unwrap();
    let (tab, _page) = open(&mesh).await;

    let of_job = format!("jobs/{}", dead.id());
    let views: [(&str, &str, &[&str]); 7] = [
        ("overview", "overview", &["#attention", "#queues", "#node-summary"]),
        ("jobs", "jobs", &["#listed .name", "#listed .error", "[data-title=Tenant]"]),
        ("dead", "dead", &["#groups .name"]),
        ("job", &of_job, &["#job h2", "#error", "#timeline", "#steps", "#details", "#dependants"]),
        ("limits", "limits", &["#limit-list"]),
        ("schedules", "schedules", &["#schedule-list .name"]),
        ("nodes", "nodes", &["#node-list .name", "#node-list td.wide"]),
    ];
    for (width, scheme) in [(390, "dark"), (1_024, "light")] {
        tab.resize(width, 844).await;
        tab.prefers("color-scheme", scheme).await;
        for (name, view, parts) in views {
            tab.go(view).await;
            for part in parts {
                tab.until(&format!(
                    "all({part:?}).some((it) => it.textContent.includes({NAME:?}))"
                ))
                .await;
            }
            assert_eq!(tab.value("all('img').length").await, 1, "the page's own icon");
            tab.fits(&format!("hostile-{width}-{name}")).await;
        }
    }

    // The name also survives links, the filter's form and the path of a request.
    tab.resize(390, 844).await;
    tab.go("overview").await;
    tab.press("#queues [data-title=Dead] a:not(.zero)").await;
    tab.lists(1).await;
    assert_eq!(tab.value("$('#filter [name=queue]').value").await, NAME);
    tab.fits("hostile-390-filter").await;
    let error = "(({ top, width }) => top < innerHeight && width > 300)($('#listed .error').getBoundingClientRect())";
    assert_eq!(tab.value(error).await, true, "the error is on a phone's first screen");
    tab.press("#all-delete").await;
    tab.shows("dialog", NAME).await;
    tab.fits("hostile-390-dialog").await;
    tab.go("overview").await;
    tab.press("[data-kind=paused_queue] button").await;
    tab.confirm(NAME).await;
    until_stored(&mesh, 2, JobState::Dead).await;
    tab.close().await;
}
