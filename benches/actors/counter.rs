//! The handlers that the benchmark measures.

use std::collections::BTreeMap;
use std::time::Duration;

use actix_rt::time::sleep;
use meshwork::prelude::*;
use meshwork::{Chunk, DurableActor, DurableContext, Handles, MeshBuilder};
use serde::{Deserialize, Serialize};

const CALL_TIME: Duration = Duration::from_millis(10);

#[derive(Default, Serialize, Deserialize)]
struct Counter(u64);

impl DurableActor for Counter {
    const NAME: &'static str = "counter";
}

/// Increments the counter. The reply is the name of the actor's node.
#[derive(Serialize, Deserialize)]
pub(crate) struct Add;

impl Job for Add {
    const NAME: &'static str = "add";
    type Output = String;
}

impl Handles<Add> for Counter {
    async fn handle(&mut self, _: Add, cx: &mut DurableContext<Self>) -> Result<String, JobError> {
        self.0 += 1;
        Ok(cx.job().node().to_string())
    }
}

pub(crate) fn add(key: usize) -> Enqueue<Add> {
    Counter::message(key.to_string(), &Add)
}

/// An actor whose state is a map of 2,500 entries, which takes 50 KB as JSON.
#[derive(Serialize, Deserialize)]
struct Stock(BTreeMap<String, u32>);

impl Default for Stock {
    fn default() -> Self {
        Self(
            (0..2_500).map(|n| (format!("item-{n:05}"), fastrand::u32(100_000..900_000))).collect(),
        )
    }
}

impl DurableActor for Stock {
    const NAME: &'static str = "stock";
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Put(usize);

impl Job for Put {
    const NAME: &'static str = "put";
    type Output = ();
}

impl Handles<Put> for Stock {
    async fn handle(&mut self, Put(n): Put, _: &mut DurableContext<Self>) -> Result<(), JobError> {
        *self.0.entry(format!("item-{n:05}")).or_default() += 1;
        Ok(())
    }
}

pub(crate) fn put(item: usize) -> Enqueue<Put> {
    Stock::message("all", &Put(item))
}

/// A job that occupies a slot for 100 ms.
#[derive(Serialize, Deserialize)]
pub(crate) struct Nap;

impl Job for Nap {
    const NAME: &'static str = "nap";
    type Output = ();
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Slow<const IS_CHUNKED: bool>;

impl<const IS_CHUNKED: bool> Job for Slow<IS_CHUNKED> {
    const NAME: &'static str = if IS_CHUNKED { "chunked" } else { "single" };
    type Output = ();
}

pub(crate) fn register(node: MeshBuilder) -> MeshBuilder {
    let chunked = async |jobs: Chunk<Slow<true>>| {
        sleep(CALL_TIME).await;
        Ok(jobs.iter().map(|_| Ok(())).collect())
    };
    let node = node.actor::<Stock, Put>().job(async |Nap| {
        sleep(10 * CALL_TIME).await;
        Ok(())
    });
    node.actor::<Counter, Add>().job_chunked(chunked, JobOptions::new()).job(
        async |_: Slow<false>| {
            sleep(CALL_TIME).await;
            Ok(())
        },
    )
}
