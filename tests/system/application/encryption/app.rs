//! An application that puts a marker into each of its payloads.

use std::time::Duration;

use meshwork::encryption::{Key, PayloadKeys};
use meshwork::prelude::*;
use meshwork::{Chunk, ChunkResult, Client, Failure, MeshBuilder};
use serde::{Deserialize, Serialize};

use crate::application::database::Database;

pub(super) const HOUR: Duration = Duration::from_secs(3_600);

pub(super) const MARK: &str = "zqxmark";

pub(super) fn mark(place: &str) -> String {
    format!("{MARK}_{place}_")
}

/// Returns the keys that are made of these bytes.
pub(super) fn keys(bytes: &[u8]) -> PayloadKeys {
    PayloadKeys::new(bytes.iter().map(|byte| Key::from_bytes(&[*byte; 32]))).unwrap()
}

/// Returns the store with [`keys`], or a plain one if there are none.
fn store(db: &Database, bytes: &[u8]) -> Store {
    if bytes.is_empty() { db.store() } else { db.store().encrypted(keys(bytes)) }
}

pub(super) async fn client(db: &Database, keys: &[u8]) -> Client {
    Client::connect(store(db, keys)).await.unwrap()
}

pub(super) fn node(db: &Database, keys: &[u8]) -> MeshBuilder {
    let node = Mesh::on(store(db, keys)).status_socket(None).durable_actor::<Vault>();
    let node = node.job(echo).job(gather).job(wait).job(order).job(report).job(sum);
    let node = node.job(async |_: Fail| Err::<(), _>(JobError::permanent("refused")));
    node.job_chunked(pack, JobOptions::new())
}

pub(super) async fn start(db: &Database, keys: &[u8]) -> Mesh {
    node(db, keys).start().await.unwrap()
}

pub(super) async fn stop(mesh: Mesh) {
    mesh.shutdown(Duration::from_secs(60)).await;
}

macro_rules! job {
    ($job:ident -> $output:ty, $name:literal) => {
        #[derive(Clone, Serialize, Deserialize)]
        pub(super) struct $job(pub(super) String);

        impl Job for $job {
            const NAME: &'static str = $name;
            type Output = $output;
        }
    };
}

job!(Echo -> String, "echo");
job!(Pack -> String, "pack");
job!(Gather -> String, "gather");
job!(Wait -> String, "wait");
job!(Order -> String, "order");
job!(Fail -> (), "fail");
job!(Sum -> String, "sum");
job!(Deposit -> String, "deposit");
job!(Tick -> (), "tick");
job!(Book -> String, "book");
job!(Transfer -> String, "transfer");

#[derive(Serialize, Deserialize, Signal)]
#[signal(name = "paid")]
pub(super) struct Paid(pub(super) String);

/// Returns a result that does not contain the marker of the arguments.
pub(super) fn reply(text: &str) -> String {
    text.replacen(MARK, &format!("{MARK}_reply"), 1)
}

async fn echo(Echo(text): Echo) -> Result<String, JobError> {
    Ok(reply(&text))
}

async fn pack(jobs: Chunk<Pack>) -> ChunkResult<Pack> {
    Ok(jobs.into_iter().map(|(Pack(text), _)| Ok(reply(&text))).collect())
}

async fn sum(_: Sum, cx: JobContext) -> Result<String, JobError> {
    let first = cx.prerequisites()?.all().await.map_err(JobError::permanent)?.remove(0);
    Ok(first.outcome::<String>()?.into_result()?)
}

async fn report(failure: Failure<Fail>, cx: JobContext) -> Result<(), JobError> {
    cx.emit(&reply(&failure.job.0)).await
}

/// Runs a step with output and two children, of which one has another tenant, and then continues.
async fn gather(Gather(text): Gather, cx: FlowContext) -> Result<String, JobError> {
    if text == mark("continued") {
        return Ok(reply(&text));
    }
    let step = async |step: StepContext| {
        step.emit(&mark("output")).await?;
        Ok(mark("step"))
    };
    assert_eq!(cx.step("work", step).await?, mark("step"));
    let child = Enqueue::new(&Echo(mark("child")));
    let other = Enqueue::new(&Echo(mark("child"))).tenant("other");
    let children = cx.start_children("start", [child, other]).await?;
    for outcome in cx.outcomes("end", &children).await? {
        assert_eq!(outcome.into_result()?, reply(&mark("child")));
    }
    cx.receive::<Paid>("pay", HOUR).await?;
    cx.continue_with(&Gather(mark("continued"))).await
}

async fn wait(_: Wait, cx: FlowContext) -> Result<String, JobError> {
    let paid = cx.receive::<Paid>("pay", HOUR).await?;
    Ok(reply(&paid.unwrap().0))
}

/// Registers a compensation, and fails once it is signalled.
async fn order(Order(text): Order, cx: FlowContext) -> Result<String, JobError> {
    cx.step("begin", async |_| Ok(mark("begun"))).await?;
    cx.compensate("refund", Enqueue::new(&Echo(text))).await?;
    cx.receive::<Paid>("pay", HOUR).await?;
    Err(JobError::permanent("sold out"))
}

#[derive(Debug, Default, PartialEq, Serialize, Deserialize, DurableActor)]
#[actor(name = "vault", messages(Deposit, Tick))]
pub(super) struct Vault {
    pub(super) items: Vec<String>,
    pub(super) ticks: u32,
}

impl Handles<Deposit> for Vault {
    async fn handle(
        &mut self,
        Deposit(text): Deposit,
        cx: &mut DurableContext<Self>,
    ) -> Result<String, JobError> {
        self.items.push(text.replacen(MARK, &format!("{MARK}_state"), 1));
        if text == mark("message") {
            cx.send(Enqueue::new(&Echo(mark("sent"))))?;
            cx.signal(SendSignal::to_unique::<Wait>("of actor", &Paid(mark("actor_signal"))))?;
            cx.set_timer("later", HOUR, &Tick(mark("timer")))?;
        } else if text == mark("ticking") {
            cx.set_interval("tick", Duration::from_millis(200), &Tick(mark("timer")))?;
        }
        Ok(reply(&text))
    }
}

impl Handles<Tick> for Vault {
    async fn handle(&mut self, tick: Tick, _: &mut DurableContext<Self>) -> Result<(), JobError> {
        assert_eq!(tick.0, mark("timer"));
        self.ticks += 1;
        Ok(())
    }
}

/// Waits for a job, and returns its result.
pub(super) async fn result<J: Job<Output: Send>>(
    mesh: &meshwork::MeshHandle,
    ticket: &Ticket<J>,
) -> J::Output {
    let outcome = mesh.outcome_within(ticket, meshwork_test_support::wait::LIMIT).await.unwrap();
    let details = mesh.job_details(ticket.id()).await;
    outcome.unwrap_or_else(|| panic!("{details:?}")).into_result().unwrap()
}

/// Waits until a flow is suspended in its wait for [`Paid`].
pub(super) async fn awaits_payment(mesh: &meshwork::MeshHandle, flow: meshwork::JobId) {
    meshwork_test_support::wait::eventually("the flow waits for its signal", async || {
        let steps = mesh.steps(flow).await.unwrap();
        let state = mesh.lookup(vec![flow]).await.unwrap()[0].state;
        steps.iter().any(|it| &*it.name == "pay" && it.result.is_none())
            && state == meshwork::admin::JobState::Scheduled
    })
    .await;
}

/// Returns the results of the succeeded jobs of a handler.
pub(super) async fn results(mesh: &meshwork::MeshHandle, handler: &str) -> Vec<String> {
    let (mut query, mut results) = (meshwork::admin::JobQuery::default(), Vec::new());
    query.handler = Some(handler.parse().unwrap());
    for job in mesh.search(&query, None, 1_000).await.unwrap().jobs {
        let result = mesh.job_details(job.id).await.unwrap().and_then(|it| it.result);
        results.extend(result.map(|it| it.trim_matches('"').to_owned()));
    }
    results
}
