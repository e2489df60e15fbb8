//! Walks through a bad deployment, from the overview's report to the last resumed flow.

use std::time::Duration;

use meshwork::admin::JobState;
use meshwork::prelude::*;
use meshwork::{SendSignal, Signal};
use serde::{Deserialize, Serialize};

use super::shop::{LATER, charge, node, open, until_stored};
use super::tab::Tab;

const NUMBERS: [&str; 4] = ["1041", "1042", "1043", "1044"];

#[derive(Serialize, Deserialize)]
struct Order;

impl Job for Order {
    const NAME: &'static str = "order";
    type Output = ();
}

#[derive(Serialize, Deserialize)]
struct Approved(String);

impl Signal for Approved {
    const NAME: &'static str = "approved";
}

/// A flow that panics if it runs on the node `bad`, which represents the faulty release.
async fn order(_: Order, cx: FlowContext) -> Result<(), JobError> {
    cx.step_with_undo("reserve", async move |_| Ok(3_u32), |_| charge("release")).await?;
    let payments = cx.start_children("pay", [charge("card"), charge("voucher")]).await?;
    cx.outcomes("paid", &payments).await?;
    cx.compensate("refund", charge("refund")).await?;
    cx.receive::<Approved>("approval", LATER).await?;
    let ship = async |step: StepContext| {
        assert_ne!(step.job().node().as_str(), "bad", "no carrier is configured");
        Ok(())
    };
    cx.step("ship", ship).await
}

async fn fits_every_screen(tab: &Tab, name: &str) {
    for (screen, width) in [("phone", 390), ("desktop", 1_400)] {
        tab.resize(width, 1_400).await;
        for scheme in ["dark", "light"] {
            tab.prefers("color-scheme", scheme).await;
            tab.fits(&format!("deployment-{name}-{screen}-{scheme}")).await;
        }
    }
}

#[test_macros::actix]
async fn flows_that_a_bad_deployment_has_halted_are_found_and_resumed() {
    let folder = tempfile::tempdir().unwrap();
    let store = || Store::sqlite(folder.path().join("jobs.db"));
    let web = node("web").store(store()).start().await.unwrap();
    let release = |id| node(id).job(order).store(store()).seed(web.gossip_addr().to_string());
    let bad = release("bad").start().await.unwrap();
    for number in NUMBERS {
        bad.enqueue(Enqueue::new(&Order).unique(number)).await.unwrap();
    }
    until_stored(&web, 8, JobState::Succeeded).await;
    for number in &NUMBERS[..3] {
        web.signal(SendSignal::to_unique::<Order>(number, &Approved("ada".into()))).await.unwrap();
    }
    until_stored(&web, 3, JobState::Failed).await;

    let (tab, _page) = open(&web).await;
    tab.shows("#attention [data-kind=halted_flow] h2", "order has 3 halted flows").await;
    tab.shows("[data-kind=halted_flow] div + pre", "no carrier is configured").await;
    tab.shows("[data-kind=halted_flow] pre + div code", "meshwork retry --halted").await;
    tab.shows("#tiles [data-key=Retrying]", " halted").await;
    fits_every_screen(&tab, "overview").await;

    tab.view("jobs").await;
    tab.shows("#listed", "Waiting for the signal approved").await;
    fits_every_screen(&tab, "jobs").await;
    tab.write("#by-id input", "1042").await;
    tab.lists(1).await;
    tab.shows("#listed td.name .unique", "1042").await;
    tab.press("#listed .id").await;
    tab.shows("#job h2", "order 1042").await;
    tab.shows("#error", "no carrier is configured").await;
    tab.shows("#stop", "Stopped at step ship").await;
    tab.shows("#steps .stopped", "ship").await;
    tab.shows("#steps [data-name=refund]", "registered").await;
    tab.until(r#"text('#steps [data-name=approval] code') == '"ada"'"#).await;
    tab.press("#steps [data-name=pay] button").await;
    tab.shows("#steps .pager", "1 to 2 of 2").await;
    fits_every_screen(&tab, "flow").await;

    assert_eq!(tab.value("all('#run-now').length").await, 0);
    tab.press("#cancel").await;
    tab.shows("dialog", "Runs 2 compensations").await;
    tab.key("Escape").await;
    tab.until("!$('dialog')").await;
    tab.press("#steps [data-kind=child] a").await;
    tab.press("#parent a").await;

    bad.shutdown(Duration::from_secs(5)).await;
    let _good = release("good").start().await.unwrap();
    tab.press("#stop a").await;
    tab.lists(3).await;
    tab.press("#all-retry").await;
    tab.confirm_bulk("Resume 3 jobs?", "3 jobs resumed").await;
    // Eight payments and three orders succeed. A compensation would raise this count.
    until_stored(&web, 11, JobState::Succeeded).await;

    tab.go("jobs?waits_for=signal+approved").await;
    tab.lists(1).await;
    tab.press("#listed .id").await;
    tab.press("#steps [data-name=approval] button").await;
    tab.press("#steps .rewind").await;
    tab.shows("dialog", "Discards 1 step").await;
    tab.confirm("to step approval?").await;
    tab.shows("#details", "Run2").await;

    tab.view("overview").await;
    tab.until("$('#attention') && !$('[data-kind=halted_flow]')").await;
    assert_eq!(web.counts().await.unwrap().of(JobState::Succeeded), 11);
    tab.close().await;
}
