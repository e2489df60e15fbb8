//! The durable actor that takes the bids, and the flow that settles the sale.

use std::time::{Duration, SystemTime};

use actix_rt::time::sleep;
use meshwork::prelude::*;
use meshwork::{DurableActor, DurableContext, Handles, JobId, MeshBuilder};
use serde::{Deserialize, Serialize};

/// The lowest price at which the lot is sold. Lower bids do not start the timer.
pub(crate) const RESERVE: u32 = 100;
const CLOSE_AFTER: Duration = Duration::from_secs(6);
/// Each commit stores and streams the whole state, so it keeps only the latest bids.
const BIDS_KEPT: usize = 6;
const NAME_CHARS_MAX: usize = 24;

pub(crate) fn register(node: MeshBuilder) -> MeshBuilder {
    node.actor::<Lot, Open>().actor::<Lot, Bid>().actor::<Lot, Close>().job(settle)
}

#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Lot {
    /// The latest bids, highest first.
    pub(crate) bids: Vec<Bid>,
    closes_at_ms: Option<u64>,
    /// The flow that settles the sale, once the auction has closed.
    pub(crate) settlement: Option<JobId>,
    /// The node that last changed the state.
    host: String,
}

impl DurableActor for Lot {
    const NAME: &'static str = "lot";
}

/// Starts an auction, unless one is running. The reply is the actor's node.
#[derive(Serialize, Deserialize)]
pub(crate) struct Open;

impl Job for Open {
    const NAME: &'static str = "open";
    type Output = String;
}

impl Handles<Open> for Lot {
    async fn handle(&mut self, _: Open, cx: &mut DurableContext<Self>) -> Result<String, JobError> {
        if self.settlement.is_some() {
            *self = Self::default();
        }
        self.host = cx.job().node().to_string();
        Ok(self.host.clone())
    }
}

/// Places a bid. If the bid is refused, the reply contains the reason.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Bid {
    pub(crate) bidder: String,
    pub(crate) euros: u32,
}

impl Job for Bid {
    const NAME: &'static str = "bid";
    type Output = Option<String>;
}

impl Handles<Bid> for Lot {
    async fn handle(
        &mut self,
        bid: Bid,
        cx: &mut DurableContext<Self>,
    ) -> Result<Option<String>, JobError> {
        let highest = self.bids.first().map_or(0, |it| it.euros);
        if self.settlement.is_some() {
            return Ok(Some("The auction has closed.".into()));
        }
        if bid.euros <= highest {
            return Ok(Some(format!("Bid more than €{highest}.")));
        }
        if bid.bidder.trim().is_empty() || bid.bidder.chars().count() > NAME_CHARS_MAX {
            return Ok(Some(format!("Enter a name of 1 to {NAME_CHARS_MAX} characters.")));
        }
        if bid.euros >= RESERVE {
            // This replaces the timer of the previous bid.
            cx.set_timer("close", CLOSE_AFTER, &Close)?;
            let now = cx.now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
            self.closes_at_ms = Some((now + CLOSE_AFTER).as_millis() as u64);
        }
        self.bids.insert(0, bid);
        self.bids.truncate(BIDS_KEPT);
        self.host = cx.job().node().to_string();
        Ok(None)
    }
}

#[derive(Serialize, Deserialize)]
struct Close;

impl Job for Close {
    const NAME: &'static str = "close";
    type Output = ();
}

impl Handles<Close> for Lot {
    async fn handle(&mut self, _: Close, cx: &mut DurableContext<Self>) -> Result<(), JobError> {
        let Some(winner) = self.bids.first() else { return Ok(()) };
        // The flow is enqueued in the same commit that stores its id in the state. A watcher that
        // sees the id can therefore read the flow's output at once.
        let id = JobId::new();
        cx.send(Enqueue::new(&Settle(winner.clone())).id(id))?;
        self.settlement = Some(id);
        self.host = cx.job().node().to_string();
        Ok(())
    }
}

/// Emits lines of text, and returns a summary.
#[derive(Serialize, Deserialize)]
pub(crate) struct Settle(Bid);

impl Job for Settle {
    const NAME: &'static str = "settle";
    type Output = String;
}

async fn settle(
    Settle(Bid { bidder, euros }): Settle,
    cx: FlowContext,
) -> Result<String, JobError> {
    let charging = format!("Charging {bidder} €{euros}");
    cx.step("charge", async move |step| {
        work(&step, &charging).await?;
        work(&step, "Payment received").await
    })
    .await?;
    cx.step("ship", async |step| {
        work(&step, "Booking a courier").await?;
        // Fail once, to show that a retry replaces this step's output and does not repeat the
        // previous step's output.
        if step.attempt() == 1 {
            work(&step, "No answer; retrying").await?;
            return Err(JobError::retry("the courier did not answer"));
        }
        work(&step, "Pickup confirmed").await
    })
    .await?;
    cx.step("pay", async |step| work(&step, "Paying the seller").await).await?;
    Ok(format!("The vase is on its way to {bidder}."))
}

/// Emits a line, and pretends to call another service.
async fn work(step: &StepContext, line: &str) -> Result<(), JobError> {
    step.emit(line).await?;
    sleep(Duration::from_millis(300)).await;
    Ok(())
}
