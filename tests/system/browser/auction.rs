//! Tests the page of the example `auction` on two nodes, while the third is killed.

use std::io::{BufRead, BufReader, Write};
use std::process::{Command, Stdio};

use meshwork_test_support::process::Process;
use meshwork_test_support::program::example;
use serde_json::json;

use super::tab::Tab;

async fn bid(tab: &Tab, bidder: &str, euros: u32) {
    tab.value(&format!(
        "$('#bidder').value = {bidder:?}, $('#euros').focus(), $('#euros').value = ''"
    ))
    .await;
    tab.write("#euros", &euros.to_string()).await;
}

#[test_macros::actix]
async fn auction_pages_agree_after_the_actor_host_is_killed() {
    let mut tab = Tab::new().await;
    let mut auction = Process::spawn(
        Command::new(example("auction")).stdin(Stdio::piped()).stdout(Stdio::piped()),
    );
    let mut keyboard = auction.stdin.take().unwrap();
    let mut lines = BufReader::new(auction.stdout.take().unwrap()).lines().map(Result::unwrap);
    // The actor's owner is listed last.
    let [(_, first), (_, second), (owner, _)] = [(); 3].map(|()| {
        let line = lines.next().unwrap();
        let (name, url) = line.split_once(' ').unwrap();
        (name.to_owned(), url.trim().to_owned())
    });
    let mut other = tab.another_page().await;
    for url in [first, second] {
        tab.swap(&mut other).await;
        tab.open(&url).await;
        tab.shows("#host", &owner).await;
    }

    // Only the last bid reaches the reserve price and starts the timer.
    for (bidder, euros) in [("Ada", 40), ("Grace", 60), ("<i>Ada", 80), ("Grace", 120)] {
        if euros == 80 {
            bid(&tab, bidder, 60).await;
            tab.shows("#problem", "Bid more than €60.").await;
            tab.fits("auction-open").await;
            writeln!(keyboard).unwrap();
            assert!(lines.any(|line| line == format!("Killed {owner}.")));
        }
        bid(&tab, bidder, euros).await;
        tab.shows("#price", &format!("€{euros}")).await;
        tab.swap(&mut other).await;
        tab.shows("#price", &format!("€{euros}")).await;
    }

    let bids = json!(["Grace€120", "<i>Ada€80", "Grace€60", "Ada€40"]);
    let output = json!([
        "Charging Grace €120",
        "Payment received",
        "Booking a courier",
        "Pickup confirmed",
        "Paying the seller"
    ]);
    for (scheme, width, is_reloaded) in
        [("light", 1_440, false), ("dark", 360, false), ("dark", 1_440, true)]
    {
        tab.swap(&mut other).await;
        if is_reloaded {
            tab.reload().await;
        }
        tab.shows("#outcome", "The vase is on its way to Grace.").await;
        assert_eq!(tab.value("text('#leader')").await, "Sold to Grace");
        assert_ne!(tab.value("text('#host')").await, owner);
        assert_eq!(tab.value("all('#bids li').map((it) => it.textContent)").await, bids);
        assert_eq!(
            tab.value("all('#output li').map((it) => it.firstChild.textContent)").await,
            output
        );
        tab.prefers("color-scheme", scheme).await;
        tab.resize(width, 1_200).await;
        tab.fits(&format!("auction-sold-{width}-{scheme}")).await;
    }

    tab.press("#again").await;
    tab.swap(&mut other).await;
    tab.until("text('#leader') == 'No bids yet' && !$('li')").await;
    tab.close().await;
    writeln!(keyboard).unwrap();
    assert!(auction.wait().unwrap().success());
}
