//! The application, in two releases.
//!
//! A cart's timer starts a flow, which takes the payment, awaits its webhook, books the carrier and ships. The
//! customer's account then counts the purchase and sends a receipt. A flow that fails or is cancelled is refunded.

use std::fs::File;
use std::time::Duration;

use meshwork::periodic::CatchUp;
use meshwork::prelude::*;
use meshwork::stores::Retention;
use meshwork::{
    Chunk, ChunkResult, DurableActor, DurableContext, Handles, Limit, MeshBuilder, Schedule, Signal,
};
use serde::{Deserialize, Serialize};

use crate::ledger::{Action, Event, Order, OrderScenario, unix_ms};

pub(crate) const CUSTOMERS: u64 = 50;
pub(crate) const CART_TIMER: Duration = Duration::from_secs(1);
pub(crate) const TICK_S: u64 = 5;
const MINUTE: Duration = Duration::from_secs(60);

/// The new release adds a step, an argument and a field of the account, and changes the cart's format.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) enum Release {
    Old,
    New,
}

macro_rules! jobs {
    ($($job:ty: $name:literal -> $output:ty;)*) => { $(
        impl Job for $job {
            const NAME: &'static str = $name;
            type Output = $output;
        }
    )* };
}

jobs! {
    CartEvent: "cart-event" -> ();
    AccountEvent: "account-event" -> u64;
    OldCheckout: "checkout" -> ();
    Checkout: "checkout" -> ();
    Parcel: "parcel" -> ();
    Refund: "refund" -> ();
    Receipt: "receipt" -> ();
    Report: "report" -> ();
    Quote: "quote" -> ();
}

pub(crate) fn register(node: MeshBuilder, release: Release) -> MeshBuilder {
    let ticks = Schedule::cron(&format!("*/{TICK_S} * * * * *"))
        .and_then(|ticks| ticks.catch_up(CatchUp::All(100)))
        .expect("a valid schedule");
    let node = node
        .retention(Retention::new().succeeded(2 * MINUTE).cancelled(2 * MINUTE).dead(5 * MINUTE))
        .handler_retention(Quote::NAME, Retention::new().until_delivered())
        .limit("carrier", Limit::new().concurrency(1))
        .limit("refunds/*", Limit::new().rate(1, Duration::from_secs(1)))
        .periodic("report", ticks, |_| Enqueue::new(&Report))
        .job(parcel)
        .job(refund)
        .job(report)
        .job(async |_: Quote| Ok(()))
        .job_chunked(receipts, JobOptions::new().chunk(16, Duration::from_secs(3)));
    match release {
        Release::Old => {
            node.actor::<OldCart, CartEvent>().actor::<OldAccount, AccountEvent>().job(old_checkout)
        }
        Release::New => node
            .actor::<Cart, CartEvent>()
            .actor::<Account, AccountEvent>()
            .job_with(checkout, JobOptions::new().version(1)),
    }
}

/// Calls an external service. The reply takes a while, so a kill can fall between an effect and its checkpoint.
async fn call(action: Action, order: Order, cx: &JobContext) -> Result<(), JobError> {
    let key = cx.idempotency_key(&format!("{action:?}"));
    Event::Called { order, action, job: cx.id(), key }.record();
    tokio::time::sleep(Duration::from_millis(200)).await;
    if action == Action::Pay && order.fate == OrderScenario::LostReply && is_first_failure(order) {
        return Err(JobError::retry("the payment provider did not reply"));
    }
    Ok(())
}

fn is_first_failure(order: Order) -> bool {
    File::create_new(format!("failed/{}", order.number)).is_ok()
}

#[derive(Serialize, Deserialize)]
pub(crate) enum CartEvent {
    Add(Order),
    Close,
}

#[derive(Default, Serialize, Deserialize)]
struct OldCart(Vec<Order>);

impl DurableActor for OldCart {
    const NAME: &'static str = "cart";
}

impl Handles<CartEvent> for OldCart {
    async fn handle(
        &mut self,
        event: CartEvent,
        cx: &mut DurableContext<Self>,
    ) -> Result<(), JobError> {
        change_cart(&mut self.0, &event, cx, |order| OldCheckout { order })
    }
}

#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Cart {
    orders: Vec<Order>,
}

impl DurableActor for Cart {
    const NAME: &'static str = "cart";
    const FORMAT: u32 = 1;

    fn upgrade(_: u32, json: &str) -> Result<Self, JobError> {
        Ok(Self { orders: serde_json::from_str::<OldCart>(json)?.0 })
    }
}

impl Handles<CartEvent> for Cart {
    async fn handle(
        &mut self,
        event: CartEvent,
        cx: &mut DurableContext<Self>,
    ) -> Result<(), JobError> {
        change_cart(&mut self.orders, &event, cx, |order| Checkout {
            order,
            is_trusted: order.cents < 1_000,
        })
    }
}

fn change_cart<A: Handles<CartEvent>, J: Job>(
    orders: &mut Vec<Order>,
    event: &CartEvent,
    cx: &mut DurableContext<A>,
    checkout: fn(Order) -> J,
) -> Result<(), JobError> {
    if let CartEvent::Add(order) = event {
        orders.push(*order);
        return cx.set_timer("close", CART_TIMER, &CartEvent::Close);
    }
    if orders.is_empty() {
        return Err(JobError::permanent("the timer of an empty cart fired"));
    }
    cx.delete();
    // The flow deliberately has no unique key, because that would hide a message that is applied
    // twice.
    orders.drain(..).try_for_each(|order| cx.send(Enqueue::new(&checkout(order))))
}

#[derive(Serialize, Deserialize)]
struct OldCheckout {
    order: Order,
}

#[derive(Serialize, Deserialize)]
struct Checkout {
    order: Order,
    #[serde(default)]
    is_trusted: bool,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Confirmed;

impl Signal for Confirmed {
    const NAME: &'static str = "confirmed";
}

async fn checkout(
    Checkout { order, is_trusted }: Checkout,
    cx: FlowContext,
) -> Result<(), JobError> {
    if cx.version() >= 1 && !is_trusted {
        cx.step("screen", async move |step| call(Action::Screen, order, step.job()).await).await?;
    }
    old_checkout(OldCheckout { order }, cx).await
}

async fn old_checkout(OldCheckout { order }: OldCheckout, cx: FlowContext) -> Result<(), JobError> {
    let refund = Enqueue::new(&Refund(order)).limit(format!("refunds/{}", order.number));
    cx.compensate("refund", refund).await?;
    cx.step("pay", async move |step| call(Action::Pay, order, step.job()).await).await?;
    // If the scenario includes a webhook, use a long timeout. An outage then cannot change the
    // outcome that the audit expects.
    let timeout = if order.fate == OrderScenario::Unconfirmed { MINUTE / 12 } else { 60 * MINUTE };
    let webhook = cx.receive::<Confirmed>("webhook", timeout).await?;
    webhook.ok_or_else(|| JobError::permanent("planned: the payment was not confirmed"))?;
    cx.sleep("packing", Duration::from_secs(1)).await?;
    let parcel = cx.start_child("book", Enqueue::new(&Parcel(order)).limit("carrier")).await?;
    cx.outcome("booked", &parcel).await?.into_result().map_err(JobError::permanent)?;
    cx.step("ship", async move |step| call(Action::Ship, order, step.job()).await).await?;
    let purchase = Account::message(order.customer.to_string(), &AccountEvent::Purchase(order));
    cx.start_detached("account", purchase).await.map(drop)
}

#[derive(Serialize, Deserialize)]
struct Parcel(Order);

async fn parcel(Parcel(order): Parcel, cx: JobContext) -> Result<(), JobError> {
    Event::CarrierEntered(cx.id()).record();
    tokio::time::sleep(Duration::from_millis(50)).await;
    Event::CarrierLeft(cx.id()).record();
    match order.fate {
        OrderScenario::Refused => {
            Err(JobError::permanent("planned: the carrier refuses the parcel"))
        }
        OrderScenario::OutOfStock => Err(JobError::snooze(Duration::from_secs(2), "out of stock")),
        _ => Ok(()),
    }
}

#[derive(Serialize, Deserialize)]
struct Refund(Order);

async fn refund(Refund(order): Refund, cx: JobContext) -> Result<(), JobError> {
    call(Action::Refund, order, &cx).await
}

/// A message to an account. The reply is the number of visits.
#[derive(Serialize, Deserialize)]
pub(crate) enum AccountEvent {
    Purchase(Order),
    Visit,
}

#[derive(Default, Serialize, Deserialize)]
struct OldAccount {
    cents: u64,
    visits: u64,
}

impl DurableActor for OldAccount {
    const NAME: &'static str = "account";
}

impl Handles<AccountEvent> for OldAccount {
    async fn handle(
        &mut self,
        event: AccountEvent,
        cx: &mut DurableContext<Self>,
    ) -> Result<u64, JobError> {
        match event {
            AccountEvent::Purchase(order) => {
                self.cents += order.cents;
                cx.send(Enqueue::new(&Receipt { order, points: 0 }))?;
            }
            AccountEvent::Visit => self.visits += 1,
        }
        Ok(self.visits)
    }
}

#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Account {
    pub(crate) cents: u64,
    pub(crate) visits: u64,
    /// This field must survive a rollback to the old release, which does not know the field.
    #[serde(default)]
    pub(crate) points: u64,
}

impl DurableActor for Account {
    const NAME: &'static str = "account";
}

impl Handles<AccountEvent> for Account {
    async fn handle(
        &mut self,
        event: AccountEvent,
        cx: &mut DurableContext<Self>,
    ) -> Result<u64, JobError> {
        match event {
            AccountEvent::Purchase(order) => {
                let points = order.cents / 100;
                self.cents += order.cents;
                self.points += points;
                cx.send(Enqueue::new(&Receipt { order, points }))?;
            }
            AccountEvent::Visit => self.visits += 1,
        }
        Ok(self.visits)
    }
}

#[derive(Serialize, Deserialize)]
struct Receipt {
    order: Order,
    points: u64,
}

async fn receipts(chunk: Chunk<Receipt>) -> ChunkResult<Receipt> {
    Event::Chunk { jobs: chunk.len() }.record();
    let mails = chunk.into_iter().map(async |(Receipt { order, points }, cx)| {
        if order.fate == OrderScenario::Bounced && is_first_failure(order) {
            return Err(JobError::permanent("planned: the receipt bounced"));
        }
        call(Action::Mail { points }, order, &cx).await
    });
    Ok(futures_util::future::join_all(mails).await)
}

#[derive(Serialize, Deserialize)]
struct Report;

async fn report(_: Report, cx: JobContext) -> Result<(), JobError> {
    let second = unix_ms(cx.tick().expect("a periodic job")) / 1_000;
    Event::Tick { second, job: cx.id() }.record();
    Ok(())
}

/// A plain job that a visitor waits for.
#[derive(Serialize, Deserialize)]
pub(crate) struct Quote;
