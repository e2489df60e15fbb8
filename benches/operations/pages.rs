//! Times the requests behind the pages of actors and flows, on a store that is full of both.
//!
//! One real flow and one real actor are copied many times by SQL. A second flow has 10,000 children
//! in a paused queue, and a second actor has a timer and 1,000 messages in that queue.

use std::time::Duration;

use meshwork::admin::JobState;
use meshwork::prelude::*;
use meshwork::{DurableActor, DurableContext, Handles, MeshBuilder};
use meshwork_actors::runtime::clock::unix_ms;
use meshwork_bench_support::cluster::NoOp;
use serde::{Deserialize, Serialize};

use crate::cluster::{Dashboards, job};
use crate::database::Database;
use crate::reads::{self, Read};

const DAY: Duration = Duration::from_secs(86_400);
const REQUESTS: &[&str] = &[
    "overview",
    "actor-types",
    "actors",
    "actors?name=account&prefix=999",
    "actors?prefix=none",
    "actors/account/busy",
    "actors/account/busy/mailbox",
    "singletons",
    "history?period=week",
    "jobs?during=ran:0:{SEEDED}",
    "jobs?key=account/busy",
    "jobs?waits_for=signal%20go",
    "jobs?waits_for=signal%20none",
    "jobs/count?waits_for=any",
    "jobs?version=7",
    "jobs?halted=true",
    "jobs?unique=order-42",
    "jobs?metadata=shop%3Dnone",
    "jobs/{FLOW}",
    "jobs/{PARENT}",
    "jobs/{PARENT}/children?offset=9900",
];

/// A flow that awaits this many children, and then a signal.
#[derive(Serialize, Deserialize)]
struct Order(usize);

impl Job for Order {
    const NAME: &'static str = "order";
    type Output = ();
}

async fn order(Order(parcels): Order, cx: FlowContext) -> Result<(), JobError> {
    if parcels > 0 {
        let children =
            cx.start_children("ship", (0..parcels).map(|_| job().queue("exports"))).await?;
        cx.outcomes("shipped", &children).await?;
    }
    cx.receive::<NoOp>("paid", DAY).await?;
    Ok(())
}

#[derive(Default, Serialize, Deserialize)]
struct Account(u64);

impl DurableActor for Account {
    const NAME: &'static str = "account";
}

#[derive(Serialize, Deserialize)]
struct Deposit;

impl Job for Deposit {
    const NAME: &'static str = "deposit";
    type Output = ();
}

impl Handles<Deposit> for Account {
    async fn handle(&mut self, _: Deposit, cx: &mut DurableContext<Self>) -> Result<(), JobError> {
        if cx.key() == "busy" {
            cx.set_interval("interest", DAY, &Deposit)?;
        }
        self.0 += 1;
        Ok(())
    }
}

struct Feed;

impl actix::Actor for Feed {
    type Context = actix::Context<Self>;
}

fn register(node: MeshBuilder) -> MeshBuilder {
    node.job(order).actor::<Account, Deposit>().singleton("feed", |_| Feed)
}

/// Stores the real flows and actors, and returns the ids of the small flow and of the parent.
async fn seed(mesh: &Mesh) -> anyhow::Result<[String; 2]> {
    let flow = mesh.enqueue(Enqueue::new(&Order(0)).unique("model").metadata("shop", "eu")).await?;
    let parent = mesh.enqueue(Enqueue::new(&Order(10_000))).await?;
    while mesh.counts().await?.of(JobState::Scheduled) < 2 {
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    for key in ["model", "busy"] {
        mesh.call(Account::message(key, &Deposit)).await?;
    }
    mesh.enqueue_all((0..1_000).map(|_| Account::message("busy", &Deposit).queue("exports")))
        .await?;
    Ok([flow.id().to_string(), parent.id().to_string()])
}

pub(crate) async fn run(database: &Database, copies: u64) -> Vec<Read> {
    let cluster = Dashboards::start_with(database.store(), register).await;
    let [flow, parent] = seed(&cluster.nodes[0]).await.expect("the models are stored");
    cluster.stop().await;
    let seeded = unix_ms().to_string();
    crate::copies::fill(database, copies);
    let cluster = Dashboards::start_with(database.store(), register).await;
    reads::time(cluster, REQUESTS, &[("{FLOW}", flow), ("{PARENT}", parent), ("{SEEDED}", seeded)])
        .await
}
