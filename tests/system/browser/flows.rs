//! Tests the page of a flow whose step is retrying or has failed, or whose code has changed.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use meshwork::admin::JobState;
use meshwork::prelude::*;
use serde::{Deserialize, Serialize};

use super::shop::{LATER, node, open, until_stored};

#[derive(Serialize, Deserialize)]
pub(super) struct Order;

impl Job for Order {
    const NAME: &'static str = "order";
    type Output = ();
}

/// A flow whose second step always fails, and then waits an hour for its next try.
pub(super) async fn retrying(_: Order, cx: FlowContext) -> Result<(), JobError> {
    cx.step("reserve", async |_| Ok(())).await?;
    let pay = cx.step("pay", async |_| Err::<(), _>(JobError::retry("the bank is down")));
    pay.max_attempts(9).backoff(LATER, LATER).await
}

#[test_macros::actix]
async fn retrying_step_shows_its_numbered_tries_and_the_next_one() {
    let mesh = node("a").job(retrying).start().await.unwrap();
    let flow = mesh.enqueue(Enqueue::new(&Order).max_attempts(5)).await.unwrap();
    let (tab, _page) = open(&mesh).await;
    tab.go(&format!("jobs/{}", flow.id())).await;
    for next in 2..=5 {
        tab.shows("#stop", &format!("Retrying step pay. Its attempt {next} is due in")).await;
        tab.press("#run-now").await;
        tab.confirm("Run order").await;
    }
    tab.shows("#stop", "Its attempt 6 is due in").await;
    tab.shows("#details", "5 of 9 (step pay)").await;
    tab.shows("#steps [data-kind=step][data-name=pay]", "retryingnext: attempt 6 of 9 · due in")
        .await;
    let tries = tab.value("all('#steps [data-kind=attempt]').map((it) => it.dataset.name).join()");
    assert_eq!(tries.await, "pay #1,pay #2,pay #3,pay #4,pay #5");
    tab.shows("#attempts", "4 of step pay").await;
    tab.shows("#timeline", "Attempt 4 of step pay failed").await;
    tab.fits_everywhere("retrying-step").await;

    tab.view("overview").await;
    tab.shows("[data-kind=stuck_job]", "has failed 5 of its 9 attempts").await;
    let alert = "$('[data-kind=stuck_job]').matches('.critical') || /cancel/i.test(text('[data-kind=stuck_job]'))";
    assert_eq!(tab.value(alert).await, false);

    // The step's last try fails the flow, whose own attempts are counted apart.
    tab.go(&format!("jobs/{}", flow.id())).await;
    for next in 6..=9 {
        tab.shows("#stop", &format!("Its attempt {next} is due in")).await;
        tab.press("#run-now").await;
        tab.confirm("Run order").await;
    }
    tab.shows("#timeline", "Attempt 1 of the flow failed").await;
    tab.shows("#attempts", "1 of the flow").await;
    tab.shows("#details", "1 of 5 (the flow itself)").await;
    let last = tab.value("all('#steps [data-kind=attempt]').at(-1).dataset.name");
    assert_eq!(last.await, "flow #1");
    tab.close().await;
}

#[test_macros::actix]
async fn failed_step_that_a_plain_retry_would_replay_is_run_again() {
    let is_fixed = Arc::new(AtomicBool::new(false));
    let flag = is_fixed.clone();
    let order = move |_: Order, cx: FlowContext| {
        let is_fixed = flag.load(Ordering::SeqCst);
        async move {
            let pay = async move |_| if is_fixed { Ok(()) } else { Err(JobError::permanent("no")) };
            let paid = cx.step("pay 1/2 & tip", pay).await;
            cx.step("notify", async |_| Ok(())).await?;
            paid
        }
    };
    let mesh = node("a").job(order).start().await.unwrap();
    let flow = mesh.enqueue(Enqueue::new(&Order)).await.unwrap();
    until_stored(&mesh, 1, JobState::Dead).await;
    is_fixed.store(true, Ordering::SeqCst);
    let (tab, _page) = open(&mesh).await;

    tab.go(&format!("jobs/{}", flow.id())).await;
    tab.press("#retry-step").await;
    assert_eq!(tab.value("all('#retry').length").await, 0);
    tab.shows("dialog select", "pay 1/2 & tip").await;
    tab.confirm("Retry a step of order").await;
    until_stored(&mesh, 1, JobState::Succeeded).await;
    tab.close().await;
}

#[test_macros::actix]
async fn flow_goes_on_without_a_removed_step_once_that_is_accepted() {
    let is_removed = Arc::new(AtomicBool::new(false));
    let flag = is_removed.clone();
    let order = move |_: Order, cx: FlowContext| {
        let is_removed = flag.load(Ordering::SeqCst);
        async move {
            if !is_removed {
                cx.step("audit", async |_| Ok(())).await?;
                return Err(JobError::permanent("the old release fails"));
            }
            cx.step("ship", async |_| Ok(())).await
        }
    };
    let mesh = node("a").job(order).start().await.unwrap();
    // Any other flow would first look for a node with the old code, which takes minutes.
    let flow = mesh.enqueue(Enqueue::new(&Order).at_most_once()).await.unwrap();
    until_stored(&mesh, 1, JobState::Dead).await;
    is_removed.store(true, Ordering::SeqCst);
    let (tab, _page) = open(&mesh).await;

    tab.go(&format!("jobs/{}", flow.id())).await;
    tab.press("#retry").await;
    assert_eq!(tab.value("all('#accept-changes, #retry-step').length").await, 0);
    tab.confirm("Retry order").await;
    tab.press("#accept-changes").await;
    tab.shows("dialog", "no longer asks for: audit.").await;
    tab.confirm("with changed code?").await;
    until_stored(&mesh, 1, JobState::Succeeded).await;
    tab.close().await;
}
