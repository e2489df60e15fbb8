//! Counts what a busy tenant commits while a quiet tenant waits for one job or one actor call.

use std::thread;
use std::time::Duration;

use actix::System;
use futures_util::FutureExt;
use futures_util::future::{Either, join_all, select};
use meshwork::limits::LimitTarget;
use meshwork::live::Topic;
use meshwork::prelude::*;
use meshwork::{Client, Limit, Tenant};
use meshwork_protocol::store::bounds::SHARED_BATCH_UNITS;
use meshwork_protocol::store::nodes::relay::SWAP_BYTES;
use meshwork_test_support::stores::SERVER;
use meshwork_test_support::wait::eventually;
use serde::{Deserialize, Serialize};
use serde_json::value::{RawValue, to_raw_value};
use tokio::sync::oneshot;

use super::fixtures::database;

#[derive(Serialize, Deserialize)]
enum Work {
    Nothing,
    Steps,
    Output,
    LargeResult,
    Arguments(String),
    Line,
    StepsWithLines,
}

impl Job for Work {
    const NAME: &'static str = "work";
    type Output = String;
}

async fn work(job: Work, cx: FlowContext) -> Result<String, JobError> {
    match job {
        Work::Nothing | Work::Arguments(_) => {}
        Work::Steps => {
            for n in 0..5 {
                cx.step(n.to_string(), async |_| Ok("x".repeat(100_000))).await?;
            }
        }
        Work::Output => {
            cx.step("emit", async |step| {
                for _ in 0..50 {
                    step.emit(&"x".repeat(10_000)).await?;
                }
                Ok(())
            })
            .await?;
        }
        Work::StepsWithLines => {
            for n in 0..5 {
                cx.step(n.to_string(), async |step| {
                    step.emit(&"x").await?;
                    Ok("x".repeat(100_000))
                })
                .await?;
            }
        }
        Work::Line => cx.step("line", async |step| step.emit(&"x").await).await?,
        Work::LargeResult => return Ok("x".repeat(200_000)),
    }
    Ok(String::new())
}

#[derive(Default, Serialize, Deserialize)]
struct Document(u64, String);

impl DurableActor for Document {
    const NAME: &'static str = "document";
}

/// Gives a document a body of this many bytes.
#[derive(Serialize, Deserialize)]
struct Edit(usize);

impl Job for Edit {
    const NAME: &'static str = "edit";
    type Output = ();
}

impl Handles<Edit> for Document {
    async fn handle(&mut self, edit: Edit, _: &mut DurableContext<Self>) -> Result<(), JobError> {
        *self = Self(self.0 + 1, "x".repeat(edit.0));
        Ok(())
    }
}

/// The writes that a flood consists of.
struct Writes {
    /// The event of a trigger.
    event: &'static str,
    /// The column whose KiB count as further units.
    text: &'static str,
}

/// Logs the units of these writes. Each of their commits is slowed down, so that the flood queues up.
fn log(Writes { event, text }: &Writes) -> String {
    format!(
        "CREATE TABLE public.written (units integer);
        CREATE FUNCTION public.log() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
            INSERT INTO public.written VALUES (1 + coalesce(octet_length(NEW.{text}), 0) / 1024);
            IF current_setting('test.has_slept', true) IS DISTINCT FROM 'on' THEN
                PERFORM set_config('test.has_slept', 'on', true), pg_sleep(0.05);
            END IF;
            RETURN NULL;
        END $$;
        CREATE TRIGGER log AFTER {event} FOR EACH ROW EXECUTE FUNCTION public.log()"
    )
}

/// Lets `callers` repeat `flood`. Returns the median of the units that are committed during `probe`.
async fn units_ahead(
    writes: Writes,
    callers: usize,
    flood: impl AsyncFn(&Mesh, usize) + Send + 'static,
    probe: impl AsyncFn(&Mesh),
) -> usize {
    let url = SERVER.url(&database(&SERVER));
    let node = Mesh::on(Store::postgres(&url).unwrap()).slots(64).job(work);
    let node = node.actor::<Document, Edit>().start().await.unwrap();
    let (client, connection) = tokio_postgres::connect(&url, tokio_postgres::NoTls).await.unwrap();
    actix_rt::spawn(connection);
    client.batch_execute(&log(&writes)).await.unwrap();
    let written = async || {
        let sum = client.query_one("SELECT coalesce(sum(units), 0) FROM written", &[]).await;
        sum.unwrap().get::<_, i64>(0) as usize
    };
    // Messages for a client's subscription travel through the store.
    let subscriber = Client::connect(Store::postgres(&url).unwrap()).await.unwrap();
    let _subscription = subscriber.subscribe_to(&topic()).await.unwrap();
    // From now on, the node knows of both tenants.
    probe(&node).await;
    // The flood has its own thread. On the probes' thread, its callers could delay a probe by
    // serializing their arguments, and the store would commit their requests meanwhile.
    let (busy, (stop, stopped)) = (node.clone(), oneshot::channel::<()>());
    let flood = thread::spawn(move || {
        let caller = async |n| {
            for _ in 0..1_000 {
                flood(&busy, n).await;
            }
        };
        let callers = join_all((0..callers).map(caller)).boxed_local();
        let is_stopped = select(stopped, callers).map(|it| matches!(it, Either::Left(_)));
        System::new().block_on(is_stopped.boxed_local())
    });
    eventually("the flood has begun", async || written().await > 4 * SHARED_BATCH_UNITS).await;
    let mut units = Vec::new();
    for _ in 0..7 {
        let before = written().await;
        probe(&node).await;
        units.push(written().await - before);
    }
    drop(stop);
    assert!(flood.join().unwrap(), "the flood has ended before the probes");
    node.shutdown(Duration::ZERO).await;
    units.sort_unstable();
    println!("units during each probe: {units:?}");
    units[3]
}

async fn job(node: &Mesh, tenant: &str, work: Work) {
    node.call(Enqueue::new(&work).tenant(tenant)).await.unwrap();
}

fn topic() -> Topic<Box<RawValue>> {
    Topic::new("feed")
}

async fn quiet_job(node: &Mesh) {
    job(node, "quiet", Work::Nothing).await;
}

async fn edit(node: &Mesh, tenant: &str, key: usize, bytes: usize) {
    node.call(Document::message(key.to_string(), &Edit(bytes)).tenant(tenant)).await.unwrap();
}

/// An upper bound of a batch in these floods: a share, and one request of 200 KB beyond it.
const BATCH: usize = 300;

/// A job takes at most three commits, and each waits for one batch.
const AHEAD_OF_JOB: usize = 3 * BATCH;

const JOB_UPDATES: Writes = Writes { event: "UPDATE ON meshwork.job_states", text: "result" };

#[test_macros::actix]
async fn quiet_job_waits_for_few_batches_of_an_import() {
    let import = async |node: &Mesh, _| {
        let jobs = (0..1_000).map(|_| Enqueue::new(&Work::Nothing).tenant("busy"));
        node.enqueue_all(jobs).await.unwrap();
    };
    assert!(units_ahead(JOB_UPDATES, 1, import, quiet_job).await <= AHEAD_OF_JOB);
}

#[test_macros::actix]
async fn quiet_job_waits_for_few_batches_of_large_results() {
    let flood = async |node: &Mesh, _| job(node, "busy", Work::LargeResult).await;
    assert!(units_ahead(JOB_UPDATES, 32, flood, quiet_job).await <= AHEAD_OF_JOB);
}

#[test_macros::actix]
async fn quiet_job_is_not_recorded_with_the_large_results_of_serial_jobs() {
    let flood = async |node: &Mesh, key: usize| {
        let job = Enqueue::new(&Work::LargeResult).tenant("busy").serial(key.to_string());
        node.call(job).await.unwrap();
    };
    assert!(units_ahead(JOB_UPDATES, 32, flood, quiet_job).await <= AHEAD_OF_JOB);
}

#[test_macros::actix]
async fn quiet_job_waits_for_few_batches_of_large_steps() {
    let writes = Writes { event: "INSERT ON meshwork.steps", text: "result" };
    let flood = async |node: &Mesh, _| job(node, "busy", Work::Steps).await;
    assert!(units_ahead(writes, 32, flood, quiet_job).await <= AHEAD_OF_JOB);
}

/// A delayed job is not claimed by its insert, like one from SQL, a retry or a suspended flow. It
/// takes one more commit.
#[test_macros::actix]
async fn quiet_job_that_needs_a_claim_waits_for_few_batches_of_large_steps() {
    let writes = Writes { event: "INSERT ON meshwork.steps", text: "result" };
    let flood = async |node: &Mesh, _| job(node, "busy", Work::Steps).await;
    let probe = async |node: &Mesh| {
        let job = Enqueue::new(&Work::Nothing).tenant("quiet");
        node.call(job.run_after(Duration::from_millis(1))).await.unwrap();
    };
    assert!(units_ahead(writes, 32, flood, probe).await <= AHEAD_OF_JOB + BATCH);
}

/// The result of a serial job travels with a claim.
#[test_macros::actix]
async fn quiet_serial_job_waits_for_few_batches_of_large_steps() {
    let writes = Writes { event: "INSERT ON meshwork.steps", text: "result" };
    let flood = async |node: &Mesh, _| job(node, "busy", Work::Steps).await;
    let probe = async |node: &Mesh| {
        node.call(Enqueue::new(&Work::Nothing).tenant("quiet").serial("key")).await.unwrap();
    };
    assert!(units_ahead(writes, 32, flood, probe).await <= AHEAD_OF_JOB + BATCH);
}

/// A message with a delay is stored, like a call from a `Client`, so the actor's host has to claim it.
#[test_macros::actix]
async fn stored_message_to_a_quiet_actor_waits_for_few_batches_of_large_steps() {
    let writes = Writes { event: "INSERT ON meshwork.steps", text: "result" };
    let flood = async |node: &Mesh, _| job(node, "busy", Work::Steps).await;
    let probe = async |node: &Mesh| {
        let message = Document::message("0", &Edit(0)).tenant("quiet");
        node.call(message.run_after(Duration::from_millis(1))).await.unwrap();
    };
    assert!(units_ahead(writes, 32, flood, probe).await <= AHEAD_OF_JOB + BATCH);
}

#[derive(Serialize, Deserialize)]
struct Ping(String);

impl Signal for Ping {
    const NAME: &'static str = "ping";
}

#[test_macros::actix]
async fn signal_to_a_quiet_job_waits_for_few_batches_of_large_steps() {
    let writes = Writes { event: "INSERT ON meshwork.steps", text: "result" };
    let flood = async |node: &Mesh, _| job(node, "busy", Work::Steps).await;
    let probe = async |node: &Mesh| {
        let job = Enqueue::new(&Work::Nothing).tenant("quiet").run_after(Duration::from_hours(1));
        let ticket = node.enqueue(job).await.unwrap();
        node.signal(SendSignal::new(&ticket, &Ping(String::new()))).await.unwrap();
    };
    assert!(units_ahead(writes, 32, flood, probe).await <= AHEAD_OF_JOB);
}

#[test_macros::actix]
async fn quiet_job_that_needs_a_claim_waits_for_few_batches_of_large_signals() {
    let writes = Writes { event: "INSERT ON meshwork.mail", text: "payload" };
    let flood = async |node: &Mesh, _| {
        let job = Enqueue::new(&Work::Nothing).tenant("busy").run_after(Duration::from_hours(1));
        let (ticket, ping) = (node.enqueue(job).await.unwrap(), Ping("x".repeat(60_000)));
        for _ in 0..5 {
            node.signal(SendSignal::new(&ticket, &ping)).await.unwrap();
        }
    };
    let probe = async |node: &Mesh| {
        let job = Enqueue::new(&Work::Nothing).tenant("quiet");
        node.call(job.run_after(Duration::from_millis(1))).await.unwrap();
    };
    assert!(units_ahead(writes, 64, flood, probe).await <= AHEAD_OF_JOB + BATCH);
}

#[test_macros::actix]
async fn cancellations_pauses_and_limits_wait_for_few_batches_of_large_steps() {
    let writes = Writes { event: "INSERT ON meshwork.steps", text: "result" };
    let flood = async |node: &Mesh, _| job(node, "busy", Work::Steps).await;
    let probe = async |node: &Mesh| {
        let job = Enqueue::new(&Work::Nothing).tenant("quiet").run_after(Duration::from_hours(1));
        node.cancel(&node.enqueue(job).await.unwrap()).await.unwrap();
        node.pause_queue("other").await.unwrap();
        node.set_limit(LimitTarget::tenant("other"), Limit::new().concurrency(1)).await.unwrap();
    };
    assert!(units_ahead(writes, 32, flood, probe).await <= 4 * BATCH);
}

#[test_macros::actix]
async fn read_of_a_quiet_actor_waits_for_few_batches_of_large_steps() {
    let writes = Writes { event: "INSERT ON meshwork.steps", text: "result" };
    let flood = async |node: &Mesh, _| job(node, "busy", Work::Steps).await;
    let probe = async |node: &Mesh| {
        node.actor_state::<Document>(&Tenant::new("quiet").unwrap(), "0").await.unwrap();
    };
    assert!(units_ahead(writes, 32, flood, probe).await <= BATCH);
}

#[test_macros::actix]
async fn quiet_output_waits_for_few_batches_of_output() {
    let writes = Writes { event: "INSERT ON meshwork.output", text: "body" };
    let flood = async |node: &Mesh, _| job(node, "busy", Work::Output).await;
    let probe = async |node: &Mesh| job(node, "quiet", Work::Line).await;
    assert!(units_ahead(writes, 16, flood, probe).await <= AHEAD_OF_JOB + 2 * BATCH);
}

/// The quiet tenant's output waits for the node's previous write, which has the busy tenant's lines.
#[test_macros::actix]
async fn quiet_output_waits_for_few_batches_of_large_steps_that_also_emit() {
    let writes = Writes { event: "INSERT ON meshwork.steps", text: "result" };
    let flood = async |node: &Mesh, _| job(node, "busy", Work::StepsWithLines).await;
    let probe = async |node: &Mesh| job(node, "quiet", Work::Line).await;
    assert!(units_ahead(writes, 32, flood, probe).await <= AHEAD_OF_JOB + 2 * BATCH);
}

/// The node writes the output of both quiet tenants in one request. With their steps, that makes
/// two more commits.
#[test_macros::actix]
async fn two_quiet_tenants_with_output_wait_for_few_batches_of_large_steps() {
    let writes = Writes { event: "INSERT ON meshwork.steps", text: "result" };
    let flood = async |node: &Mesh, _| job(node, "busy", Work::Steps).await;
    let probe = async |node: &Mesh| {
        join_all(["quiet", "calm"].map(|tenant| job(node, tenant, Work::Line))).await;
    };
    assert!(units_ahead(writes, 32, flood, probe).await <= AHEAD_OF_JOB + 2 * BATCH);
}

#[test_macros::actix]
async fn quiet_job_waits_for_few_batches_of_output() {
    let writes = Writes { event: "INSERT ON meshwork.output", text: "body" };
    let flood = async |node: &Mesh, _| job(node, "busy", Work::Output).await;
    // Each of the job's commits waits for one chunk, which has 14 of these items.
    assert!(units_ahead(writes, 16, flood, quiet_job).await <= 3 * 140);
}

#[test_macros::actix]
async fn quiet_call_waits_for_few_batches_of_many_calls_or_large_states() {
    for (callers, bytes) in [(400, 3_000), (32, 200_000)] {
        let writes = Writes { event: "INSERT OR UPDATE ON meshwork.states", text: "record" };
        let flood = async move |node: &Mesh, key| edit(node, "busy", key, bytes).await;
        let probe = async |node: &Mesh| edit(node, "quiet", 0, 0).await;
        assert!(units_ahead(writes, callers, flood, probe).await <= 2 * BATCH, "{bytes} bytes");
    }
}

/// Each of these inserts is small enough to share the quiet tenant's connection.
#[test_macros::actix]
async fn quiet_job_waits_for_few_batches_of_large_arguments() {
    let writes = Writes { event: "INSERT ON meshwork.jobs", text: "arguments" };
    let flood =
        async |node: &Mesh, _| job(node, "busy", Work::Arguments("x".repeat(100_000))).await;
    assert!(units_ahead(writes, 32, flood, quiet_job).await <= AHEAD_OF_JOB);
}

#[test_macros::actix]
async fn quiet_job_waits_for_few_batches_of_relayed_messages() {
    let writes = Writes { event: "INSERT ON meshwork.parcels", text: "payload" };
    // Serialize the message only once, because that is slow in an unoptimised build.
    let message = to_raw_value(&"x".repeat(100_000)).unwrap();
    let flood = async move |node: &Mesh, _| {
        node.publish(&topic(), &message).await.unwrap();
        actix_rt::time::sleep(Duration::from_millis(50)).await;
    };
    assert!(units_ahead(writes, 16, flood, quiet_job).await <= 3 * (SWAP_BYTES / 1_024 + BATCH));
}
