//! A subscription that bills 5,000 periods under one job id, across a `kill -9` and a change of its code.
//!
//! Run with `cargo run --release --example subscription`. It exits with 0 only if each period was billed
//! once. An argument sets another number of periods.

mod process;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::Write;
use std::time::Duration;

use actix_rt::time::{sleep, timeout};
use anyhow::{Context, ensure};
use meshwork::prelude::*;
use meshwork::{Client, MeshBuilder};
use serde::{Deserialize, Serialize};

use self::process::{Worker, work_if_worker};

/// A real subscription would sleep for a month.
const PERIOD: Duration = Duration::from_millis(1);

#[derive(Serialize, Deserialize)]
struct Subscription {
    period: usize,
    last: usize,
}

impl Job for Subscription {
    const NAME: &'static str = "subscription";
    type Output = ();
}

async fn first_release(job: Subscription, cx: FlowContext) -> Result<(), JobError> {
    cx.step("bill", async move |step| charge(job.period, step.idempotency_key()).await).await?;
    renew(job, &cx).await
}

/// The second release renames the billing step. A period that began under version 1 keeps the old
/// name, because it would otherwise be billed again.
async fn second_release(job: Subscription, cx: FlowContext) -> Result<(), JobError> {
    let name = if cx.version() >= 2 { "bill-with-tax" } else { "bill" };
    cx.step(name, async move |step| charge(job.period, step.idempotency_key()).await).await?;
    renew(job, &cx).await
}

async fn renew(job: Subscription, cx: &FlowContext) -> Result<(), JobError> {
    if job.period == job.last {
        return Ok(());
    }
    cx.sleep("period", PERIOD).await?;
    cx.continue_with(&Subscription { period: job.period + 1, ..job }).await
}

/// Stands in for a payment provider, which charges once for each idempotency key.
async fn charge(period: usize, key: String) -> Result<(), JobError> {
    let mut calls = fs::OpenOptions::new().create(true).append(true).open("calls")?;
    Ok(calls.write_all(format!("{key} {period}\n").as_bytes())?)
}

fn release(node: MeshBuilder) -> MeshBuilder {
    match std::env::var("WORKER").as_deref() {
        Ok("old") => node.job_with(first_release, JobOptions::new().version(1)),
        _ => node.job_with(second_release, JobOptions::new().version(2)),
    }
}

#[actix::main]
async fn main() -> anyhow::Result<()> {
    work_if_worker(release).await?;
    let last = std::env::args().nth(1).map_or(Ok(5_000), |it| it.parse());
    let last: usize = last.ok().filter(|it| *it >= 100).context("give at least 100 periods")?;
    let folder = tempfile::tempdir()?;
    let calls = || fs::read_to_string(folder.path().join("calls")).unwrap_or_default();
    let shop = Client::connect(Store::sqlite(folder.path().join("jobs.db"))).await?;
    let ticket =
        shop.enqueue(Enqueue::new(&Subscription { period: 1, last }).unique("ada")).await?;

    let deployment = async {
        let old = Worker::start("old", folder.path())?;
        while calls().lines().count() < last / 3 {
            sleep(Duration::from_millis(10)).await;
        }
        drop(old);
        println!("killed the first release after {} periods", calls().lines().count());
        let _new = Worker::start("new", folder.path())?;
        process::until_idle(&shop).await
    };
    timeout(Duration::from_secs(600), deployment).await??;
    shop.outcome(&ticket).await?.into_result()?;

    let calls = calls();
    let charges: BTreeMap<_, _> = calls.lines().filter_map(|it| it.split_once(' ')).collect();
    let periods = charges.values().collect::<BTreeSet<_>>().len();
    ensure!(
        (charges.len(), periods) == (last, last),
        "{} charges for {periods} periods",
        charges.len()
    );
    ensure!(shop.counts().await?.total() == 1, "the subscription is more than one job");
    println!("job {} billed {last} periods, each exactly once", ticket.id());
    Ok(())
}
