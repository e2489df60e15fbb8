//! An order flow that survives `kill -9`: charge, wait for the payment webhook, book parcels in parallel,
//! and refund if any of that fails.
//!
//! Run with `cargo run --release --example order`. It exits with 0 only if each order was either shipped or
//! refunded, exactly once.

mod process;

use std::fs;
use std::time::Duration;

use actix_rt::time::{sleep, timeout};
use anyhow::ensure;
use meshwork::admin::JobState;
use meshwork::prelude::*;
use meshwork::{Client, SignalError};
use serde::{Deserialize, Serialize};

use self::process::{Worker, work_if_worker};

const ORDERS: u32 = 30;

#[derive(Serialize, Deserialize)]
struct Order(u32);

impl Job for Order {
    const NAME: &'static str = "order";
    type Output = ();
}

#[derive(Serialize, Deserialize)]
struct Paid;

impl Signal for Paid {
    const NAME: &'static str = "paid";
}

#[derive(Serialize, Deserialize)]
struct Parcel {
    order: u32,
    kg: u32,
}

impl Job for Parcel {
    const NAME: &'static str = "parcel";
    type Output = ();
}

#[derive(Serialize, Deserialize)]
struct Refund(u32);

impl Job for Refund {
    const NAME: &'static str = "refund";
    type Output = ();
}

async fn order(Order(order): Order, cx: FlowContext) -> Result<(), JobError> {
    let charge = async move |step: StepContext| provider("charged", order, step.job()).await;
    let refund = move |(): &()| Refund(order);
    cx.step_with_undo("charge", charge, refund).await?;
    let paid = cx.receive::<Paid>("webhook", Duration::from_secs(4)).await?;
    paid.ok_or_else(|| JobError::permanent("the payment was not confirmed"))?;
    let parcels = [1, 2, order].map(|kg| Parcel { order, kg });
    let parcels = cx.start_children("book", parcels).await?;
    for outcome in cx.outcomes("booked", &parcels).await? {
        outcome.into_result().map_err(JobError::permanent)?;
    }
    cx.step("ship", async move |step| provider("shipped", order, step.job()).await).await
}

async fn parcel(Parcel { order, kg }: Parcel, cx: JobContext) -> Result<(), JobError> {
    if kg > 25 {
        return Err(JobError::permanent("the carrier refuses the parcel"));
    }
    provider("booked", order, &cx).await
}

async fn refund(Refund(order): Refund, cx: JobContext) -> Result<(), JobError> {
    provider("refunded", order, &cx).await
}

/// Stands in for an external API. A crash can repeat a call, so the job's id is its idempotency
/// key.
async fn provider(action: &str, order: u32, cx: &JobContext) -> Result<(), JobError> {
    fs::create_dir_all(format!("{action}-{order}"))?;
    fs::write(format!("{action}-{order}/{}", cx.id()), "")?;
    sleep(Duration::from_millis(100)).await;
    Ok(())
}

#[actix::main]
async fn main() -> anyhow::Result<()> {
    work_if_worker(|node| node.job(order).job(parcel).job(refund)).await?;
    let folder = tempfile::tempdir()?;
    let calls = |action: &str, order: u32| {
        fs::read_dir(folder.path().join(format!("{action}-{order}"))).map_or(0, Iterator::count)
    };
    let shop = Client::connect(Store::sqlite(folder.path().join("jobs.db"))).await?;
    let mut workers = vec![Worker::start("a", folder.path())?, Worker::start("b", folder.path())?];
    for order in 0..ORDERS {
        let ticket = shop.enqueue(Order(order)).await?;
        sleep(Duration::from_millis(50)).await;
        // The provider sends most webhooks twice, and some never.
        for _ in (0..2).filter(|_| order % 7 != 3) {
            match shop.signal(SendSignal::new(&ticket, &Paid).id("event-1")).await {
                Ok(_) | Err(SignalError::Finished(_)) => {}
                Err(error) => return Err(error.into()),
            }
        }
        if order == ORDERS / 2 {
            workers.pop();
            println!(
                "killed node b while {} jobs were running",
                shop.counts().await?.of(JobState::Running)
            );
        }
    }
    timeout(Duration::from_secs(120), process::until_idle(&shop)).await??;

    for order in 0..ORDERS {
        let seen = ["charged", "booked", "shipped", "refunded"].map(|action| calls(action, order));
        ensure!(
            matches!(seen, [1, 3, 1, 0] | [1, _, 0, 1]),
            "order {order} made the calls {seen:?}"
        );
    }
    let [shipped, refunded] = ["shipped", "refunded"]
        .map(|action| (0..ORDERS).map(|order| calls(action, order)).sum::<usize>());
    println!("{shipped} orders were shipped and {refunded} refunded, each exactly once");
    Ok(())
}
