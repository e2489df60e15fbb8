//! A node with flows, actors and timers, for tests/mixed-versions. It compiles against this release and the previous one.
//!
//! Usage: `mixed_app NAME URL [SEED]`. The node appends its effects to the file `effects`. Create
//! the file `quiet` to stop its calls and timers, or `NAME.stop` to shut it down. If the file
//! `converted` exists when a node of this release starts, its orders are declared flows.
//!
//! For the previous release, tests/release removes the parts that are marked below.

use std::fs::{self, File};
use std::io::Write;
use std::path::Path;
use std::time::Duration;

use meshwork::prelude::*;
use meshwork::{DurableActor, DurableContext, Handles, Signal};
use serde::{Deserialize, Serialize};

const COUNTERS: u32 = 8;

async fn record(line: String) -> Result<(), JobError> {
    Ok(File::options().append(true).open("effects")?.write_all((line + "\n").as_bytes())?)
}

/// Records a line with the job's id, which distinguishes a repeated attempt from a duplicate job.
#[derive(Serialize, Deserialize)]
struct Note(String);

impl Job for Note {
    const NAME: &'static str = "note";
    type Output = ();
}

#[derive(Default, Serialize, Deserialize)]
struct Counter {
    count: u32,
}

impl DurableActor for Counter {
    const NAME: &'static str = "counter";
}

/// A message with a unique label, which increments the counter. The reply is the new count.
#[derive(Serialize, Deserialize)]
struct Count(String);

impl Job for Count {
    const NAME: &'static str = "count";
    type Output = u32;
}

impl Handles<Count> for Counter {
    async fn handle(
        &mut self,
        Count(label): Count,
        cx: &mut DurableContext<Self>,
    ) -> Result<u32, JobError> {
        self.count += 1;
        let (key, count) = (cx.key().to_owned(), self.count);
        cx.send(Enqueue::new(&Note(format!("counted {key} {count} {label}"))))?;
        // Each timer sets the next, so a lost timer ends the chain.
        if (count == 1 || label.starts_with("timer")) && !Path::new("quiet").exists() {
            cx.set_timer("next", Duration::from_secs(1), &Count(format!("timer-{key}-{count}")))?;
        }
        Ok(count)
    }
}

#[derive(Serialize, Deserialize)]
struct Order(u32);

impl Job for Order {
    const NAME: &'static str = "order";
    type Output = ();
}

#[derive(Serialize, Deserialize)]
struct Approved(bool);

impl Signal for Approved {
    const NAME: &'static str = "approved";
}

#[allow(deprecated, reason = "covers the released steps of `JobContext`")]
async fn order(Order(number): Order, cx: JobContext) -> Result<(), JobError> {
    cx.compensate("refund", Enqueue::new(&Note(format!("refunded {number}")))).await?;
    cx.step("pay", record(format!("paid {number}"))).await?;
    let (key, label) = (number % COUNTERS, format!("order-{number}"));
    let child =
        cx.start_child("count", Counter::message(key.to_string(), &Count(label.clone()))).await?;
    let Some(Approved(true)) = cx.receive("approval", Duration::from_secs(3_600)).await? else {
        return Err(JobError::permanent("not approved"));
    };
    cx.sleep("packing", Duration::from_millis(200)).await?;
    let count = cx.outcome("counted", &child).await?.into_result().map_err(JobError::permanent)?;
    cx.step("ship", record(format!("shipped {number}\nreplied {key} {count} {label}"))).await
}

// Only in this release:
async fn converted_order(Order(number): Order, cx: FlowContext) -> Result<(), JobError> {
    cx.compensate("refund", Enqueue::new(&Note(format!("refunded {number}")))).await?;
    cx.step("pay", async move |_| record(format!("paid {number}")).await).await?;
    let (key, label) = (number % COUNTERS, format!("order-{number}"));
    let child = cx.start_child("count", Counter::message(key.to_string(), &Count(label))).await?;
    let Some(Approved(true)) = cx.receive("approval", Duration::from_secs(3_600)).await? else {
        return Err(JobError::permanent("not approved"));
    };
    cx.sleep("packing", Duration::from_millis(200)).await?;
    cx.outcome("counted", &child).await?.into_result()?;
    cx.step("ship", async move |_| record(format!("shipped {number}\ndeclared {number}")).await)
        .await
}

// In both releases:
fn with_orders(node: meshwork::MeshBuilder) -> meshwork::MeshBuilder {
    // Only in this release:
    if Path::new("converted").exists() {
        return node.job(converted_order);
    }
    // In both releases:
    node.job(order)
}

#[actix::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let arguments: Vec<_> = std::env::args().skip(1).collect();
    let [name, url, seeds @ ..] = &arguments[..] else {
        return Err("usage: mixed_app NAME URL [SEED]".into());
    };
    let mesh = with_orders(Mesh::builder(name))
        .bind("127.0.0.1:0")
        .seeds(seeds)
        .store(Store::postgres(url)?)
        .lease_term(Duration::from_secs(6))
        .actor::<Counter, Count>()
        .job(|Note(line): Note, cx: JobContext| record(format!("{line} {}", cx.id())))
        .start()
        .await?;
    fs::write(format!("{name}.address"), mesh.gossip_addr().to_string())?;
    let pause = || tokio::time::sleep(Duration::from_millis(100));
    for number in (0..).take_while(|_| !Path::new(&format!("{name}.stop")).exists()) {
        pause().await;
        if Path::new("quiet").exists() {
            continue;
        }
        let (key, label) = (number % COUNTERS, format!("{name}-{number}"));
        let message = Counter::message(key.to_string(), &Count(label.clone()));
        let count = loop {
            match mesh.call(message.clone()).await {
                Ok(count) => break count,
                Err(error) => eprintln!("{label} failed and is repeated: {error}"),
            }
            pause().await;
        };
        record(format!("replied {key} {count} {label}"))
            .await
            .map_err(|error| error.to_string())?;
    }
    mesh.shutdown(mesh.drain_limit()).await;
    Ok(())
}
