//! Simulates two browsers, and checks the events that they receive.

use std::net::SocketAddr;

use anyhow::{Context, Result, ensure};
use meshwork::live::{OutputItem, Reset};
use serde::Deserialize;
use serde::de::IgnoredAny;

use crate::http::{Body, get, post};
use crate::lot::{Bid, Lot};

const OUTPUT: [&str; 5] = [
    "Charging Grace €120",
    "Payment received",
    "Booking a courier",
    "Pickup confirmed",
    "Paying the seller",
];

#[derive(Deserialize)]
#[serde(rename_all = "snake_case")]
enum State {
    Snapshot(Lot),
    Event(Lot),
    Missed(IgnoredAny),
}

#[derive(Deserialize)]
#[serde(rename_all = "snake_case")]
enum Update {
    Item(OutputItem<String>),
    Reset(Reset),
    Finished { succeeded: String },
}

/// A simulated browser that streams the lot's states. Its stream must stay open when the actor
/// moves to another node.
struct Viewer {
    node: SocketAddr,
    states: Body,
    lot: Lot,
}

impl Viewer {
    async fn connect(node: SocketAddr) -> Result<Self> {
        Ok(Self { node, states: get(node, "/lot").await?, lot: Lot::default() })
    }

    async fn until(&mut self, holds: impl Fn(&Lot) -> bool) -> Result<()> {
        while !holds(&self.lot) {
            match self.states.event::<State>().await? {
                State::Snapshot(lot) | State::Event(lot) => self.lot = lot,
                State::Missed(IgnoredAny) => {}
            }
        }
        Ok(())
    }

    /// Waits for the sale, and checks the bids and the settlement's output.
    async fn check_sale(&mut self, bids: &[Bid]) -> Result<()> {
        self.until(|lot| lot.settlement.is_some()).await?;
        ensure!(self.lot.bids == bids, "{} shows {:?}", self.node, self.lot);
        let id = self.lot.settlement.context("the lot has no settlement")?;
        let mut output = get(self.node, &format!("/settlements/{id}")).await?;
        let mut items: Vec<OutputItem<String>> = Vec::new();
        let summary = loop {
            match output.event::<Update>().await? {
                Update::Item(item) => items.push(item),
                Update::Reset(reset) => items.retain(|item| !reset.replaces(item)),
                Update::Finished { succeeded } => break succeeded,
            }
        };
        let lines: Vec<&str> = items.iter().map(|item| item.value.as_str()).collect();
        ensure!(lines == OUTPUT, "{} shows {lines:?}, and should show {OUTPUT:?}", self.node);
        println!("{}: {summary}", self.node);
        Ok(())
    }
}

pub(crate) async fn run(nodes: [SocketAddr; 2], kill_owner: impl FnOnce()) -> Result<()> {
    let mut viewers = [Viewer::connect(nodes[0]).await?, Viewer::connect(nodes[1]).await?];
    let mut bids = Vec::new();
    let mut place = async |node: SocketAddr, bidder: &str, euros: u32| {
        let bid = Bid { bidder: bidder.to_owned(), euros };
        let refusal = post(node, "/bids", &bid).await?;
        ensure!(refusal.is_none(), "{bid:?} was refused: {refusal:?}");
        for viewer in &mut viewers {
            viewer.until(|lot| lot.bids.first() == Some(&bid)).await?;
        }
        println!("Both nodes show {bidder}'s bid of €{euros}.");
        bids.insert(0, bid);
        anyhow::Ok(())
    };
    place(nodes[0], "Ada", 40).await?;
    place(nodes[1], "Grace", 60).await?;
    kill_owner();
    place(nodes[0], "Ada", 80).await?;
    // Only this bid meets the reserve, so the auction cannot close early on a slow machine.
    place(nodes[1], "Grace", 120).await?;
    let [first, second] = &mut viewers;
    tokio::try_join!(first.check_sale(&bids), second.check_sale(&bids))?;
    ensure!(first.lot.settlement == second.lot.settlement, "the lot was settled twice");
    println!("Both nodes show the same winner and the complete output.");
    Ok(())
}
