//! Tests writing and reading the output of jobs.

use std::assert_matches;
use std::future::{pending, ready};
use std::sync::Arc;
use std::time::Duration;

use actix::{Actor, ResponseFuture};
use futures_util::StreamExt;
use futures_util::future::join_all;
use meshwork::jobs::JobUpdate;
use meshwork::live::{OutputStream, OutputUpdate};
use meshwork::prelude::*;
use meshwork::{Client, JobId, MeshBuilder};
use meshwork_actors::runtime::fair::StartFair;
use meshwork_actors::store::memory::MemoryStore;
use meshwork_actors::store::messages::{Call, StoreHandle, StoreRecipient, StoreRequest};
use meshwork_protocol::live::subject::Subject;
use meshwork_protocol::output::bounds::ANNOUNCED_REPORTS_MAX;
use meshwork_protocol::output::polls::ACTIVE_FOR;
use meshwork_protocol::output::writer::ITEM_BYTES_MAX;
use meshwork_protocol::store::{Delete, StoreError, StoreResult};
use meshwork_test_support::wait::{LIMIT, eventually};
use tokio::sync::Semaphore;

use crate::fixtures::{Flow, HOUR, Log};

fn node<F>(
    log: &Log,
    handler: impl Fn(JobContext) -> F + Clone + Send + Sync + 'static,
) -> MeshBuilder
where
    F: Future<Output = Result<String, JobError>> + 'static,
{
    Mesh::builder("a")
        .store(Store::memory())
        .data(log.clone())
        .job(move |Flow, cx: JobContext| handler(cx))
}

fn word(update: Result<OutputUpdate<usize, String>, OutcomeError>) -> String {
    match update.unwrap() {
        OutputUpdate::Item(it) => format!("{}:{}", it.step.unwrap_or_default(), it.value),
        OutputUpdate::Reset(it) => format!("{}<{}", it.step.unwrap_or_default(), it.from),
        OutputUpdate::Finished(it) => it.succeeded().unwrap_or_else(|| "failed".into()),
        other => panic!("{other:?}"),
    }
}

pub(crate) async fn words(output: OutputStream<usize, String>) -> String {
    output.map(word).collect::<Vec<_>>().await.join(" ")
}

/// A store proxy that logs the name of each request for job output, and drops the reply to the
/// first request of each type.
///
/// While the log contains `deaf`, it also drops all replies to polls for new output. While the log
/// contains `mute`, it drops all replies to writes.
struct Meter(StoreHandle, Log);

impl Actor for Meter {
    type Context = actix::Context<Self>;
}

impl<R: StoreRequest<Response: Send + 'static>> actix::Handler<Call<R>> for Meter {
    type Result = ResponseFuture<StoreResult<R::Response>>;

    fn handle(&mut self, Call(request): Call<R>, _: &mut Self::Context) -> Self::Result {
        let name = std::any::type_name::<R>().rsplit("::").next().unwrap();
        let is_lost = self.1.add(name) == 1
            || (name == "ReadOutputEnds" && self.1.count("deaf") > 0)
            || (name == "AppendOutput" && self.1.count("mute") > 0);
        let reply = self.0.call(request);
        Box::pin(async move {
            let reply = reply.await;
            if is_lost { Err(StoreError::Failed("lost".into())) } else { reply }
        })
    }
}

fn metered() -> (Store, Log) {
    let mut store = StoreHandle::of(&MemoryStore::default().start_fair().into_addr());
    let log = Log::default();
    let meter = Meter(store.clone(), log.clone()).start();
    store.append_output = StoreRecipient::through(meter.clone());
    store.read_output = StoreRecipient::through(meter.clone());
    store.output_ends = StoreRecipient::through(meter);
    (Store::shared(store), log)
}

#[test_macros::actix]
async fn job_outcome_is_delivered_after_its_last_output_item() {
    async fn flow(cx: JobContext) -> Result<String, JobError> {
        cx.emit(&cx.attempt()).await?;
        match cx.key().unwrap() {
            "retry" => Err(JobError::retry_after(Duration::ZERO, "again")),
            "panic" => panic!("a bug"),
            "timeout" => pending().await,
            _ => Ok("done".into()),
        }
    }

    for (key, attempts, expected) in [
        ("succeed", 1, ":1 done"),
        ("retry", 2, ":1 <0 :2 failed"),
        ("panic", 1, ":1 failed"),
        ("timeout", 1, ":1 failed"),
    ] {
        let mesh = node(&Log::default(), flow).store(metered().0).start().await.unwrap();
        let limit = if key == "timeout" { Duration::from_millis(1) } else { HOUR };
        let job = Enqueue::new(&Flow).key(key).max_attempts(attempts).timeout(limit);
        let ticket = mesh.enqueue(job).await.unwrap();
        assert_eq!(words(mesh.output(&ticket, 0)).await, expected, "{key}");
        mesh.shutdown(Duration::ZERO).await;
    }
}

#[test_macros::actix]
async fn either_polling_or_notifications_suffice_to_deliver_output() {
    async fn flow(cx: JobContext) -> Result<String, JobError> {
        let gate = cx.data::<Arc<Semaphore>>().unwrap();
        for n in 0..3_u64 {
            gate.acquire().await?.forget();
            (0..100).for_each(|done| cx.progress(100 * n + done, 0, ""));
            cx.emit(&n).await?;
        }
        Ok("done".into())
    }

    let ((store, log), gate) = (metered(), Arc::new(Semaphore::new(0)));
    let mesh = node(&log, flow).data(gate.clone()).store(store.clone()).start().await.unwrap();
    let (client, ticket) =
        (Client::connect(store).await.unwrap(), mesh.enqueue(Enqueue::new(&Flow)).await.unwrap());
    let (mut near, mut far) =
        (mesh.output(&ticket, 0).map(word), client.output(&ticket, 0).map(word));
    let mut updates = mesh.follow(&ticket);
    updates.next().await;
    gate.add_permits(1);
    assert_eq!([near.next().await.unwrap(), far.next().await.unwrap()], [":0", ":0"]);

    log.add("deaf");
    gate.add_permits(1);
    assert_eq!(near.next().await.unwrap(), ":1");
    let reports = updates.filter_map(|update| {
        ready(match update {
            Ok(JobUpdate::Progress(it)) if it.done >= 100 => Some(it.done),
            _ => None,
        })
    });
    assert_eq!(reports.take(100).collect::<Vec<_>>().await, Vec::from_iter(100..200_u64));

    log.take();
    gate.add_permits(1);
    assert_eq!(far.collect::<Vec<_>>().await, [":1", ":2", "done"]);
}

#[test_macros::actix]
async fn reader_receives_new_output_after_a_pause_even_without_notifications() {
    async fn flow(cx: JobContext) -> Result<String, JobError> {
        let gate = cx.data::<Arc<Semaphore>>().unwrap();
        for n in 0..3_u64 {
            gate.acquire().await?.forget();
            cx.emit(&n).await?;
        }
        pending().await
    }

    let ((store, log), gate) = (metered(), Arc::new(Semaphore::new(1)));
    let mesh = node(&log, flow).data(gate.clone()).store(store).start().await.unwrap();
    let ticket = mesh.enqueue(Enqueue::new(&Flow)).await.unwrap();
    let mut output = mesh.output(&ticket, 0).map(word);
    assert_eq!(output.next().await.unwrap(), ":0");
    mesh.live().subscribe(Subject::output(ticket.id())).unwrap().next().await;
    log.add("deaf");
    gate.add_permits(1);
    assert_eq!(output.next().await.unwrap(), ":1");

    log.take();
    log.add("mute");
    gate.add_permits(1);
    actix_rt::time::sleep(ACTIVE_FOR * 2).await;
    assert_eq!(actix_rt::time::timeout(LIMIT, output.next()).await.unwrap().unwrap(), ":2");
    log.take();
    mesh.shutdown(Duration::ZERO).await;
}

#[test_macros::actix]
async fn last_of_many_rapid_progress_reports_reaches_subscribers() {
    /// A job that sends exactly this many progress reports finishes immediately afterwards.
    const ENDS_AT: usize = 2 * ANNOUNCED_REPORTS_MAX;

    async fn flow(cx: JobContext) -> Result<String, JobError> {
        let total: u64 = cx.key().unwrap().parse().unwrap();
        drop(cx.data::<Arc<Semaphore>>().unwrap().acquire().await?);
        (1..=total).for_each(|done| cx.progress(done, total, ""));
        if total == ENDS_AT as u64 { Ok(String::new()) } else { pending().await }
    }

    for total in
        [ANNOUNCED_REPORTS_MAX, ANNOUNCED_REPORTS_MAX + 1, ENDS_AT, 5 * ANNOUNCED_REPORTS_MAX]
    {
        let ((store, log), gate) = (metered(), Arc::new(Semaphore::new(0)));
        let mesh = node(&log, flow).data(gate.clone()).store(store).start().await.unwrap();
        let key = total.to_string();
        let ticket = mesh.enqueue(Enqueue::new(&Flow).key(key.as_str())).await.unwrap();
        let mut updates = mesh.follow(&ticket);
        updates.next().await;
        mesh.live().subscribe(Subject::output(ticket.id())).unwrap().next().await;
        log.add("deaf");
        gate.add_permits(1);
        let is_complete = updates
            .any(|it| ready(matches!(it, Ok(JobUpdate::Progress(it)) if it.done == it.total)));
        assert_eq!(actix_rt::time::timeout(LIMIT, is_complete).await, Ok(true), "{total}");
        mesh.shutdown(Duration::ZERO).await;
    }
}

#[test_macros::actix]
async fn readers_of_a_finished_job_fetch_output_page_by_page_and_share_their_reads() {
    let (store, log) = metered();
    let node = Mesh::builder("a").store(store).job_blocking(|Flow, cx: JobContext| {
        let item = "x".repeat(ITEM_BYTES_MAX - 2);
        (0..8).try_for_each(|_| cx.emitter().emit_blocking(&item)).map(|()| String::new())
    });
    let mesh = node.start().await.unwrap();
    let ticket = mesh.enqueue(Enqueue::new(&Flow)).await.unwrap();
    _ = mesh.outcome(&ticket).await;
    let mut output = mesh.output::<String, _>(&ticket, 0);
    output.next().await;
    assert_eq!(log.count("ReadOutput"), 2, "the lost page and its repeat");
    assert_eq!((output.count().await, log.count("ReadOutput")), (8, 9));
    let readers = (0..20).map(|_| mesh.output::<String, _>(&ticket, 7).count());
    assert_eq!(join_all(readers).await, [2; 20]);
    assert!(log.count("ReadOutput") < 9 + 20);
}

#[test_macros::actix]
async fn flow_without_output_makes_no_output_requests() {
    let (store, log) = metered();
    let node = Mesh::builder("a").store(Store::memory()).job(async |Flow, cx: FlowContext| {
        cx.step("first", async |_| Ok(())).await?;
        cx.sleep("replay", Duration::from_millis(20)).await?;
        cx.step("second", async |_| Err(JobError::retry_after(Duration::ZERO, "again"))).await
    });
    let mesh = node.store(store).start().await.unwrap();
    let job = mesh.enqueue(Enqueue::new(&Flow).max_attempts(2)).await.unwrap();
    _ = mesh.outcome(&job).await;
    assert!(log.take().is_empty());
}

#[test_macros::actix]
async fn remote_node_receives_job_output_without_polling() {
    async fn flow(_: Flow, cx: FlowContext) -> Result<String, JobError> {
        let number: u32 = cx.key().unwrap().parse().unwrap();
        cx.step("plan", async move |step| step.emit(&number).await).await?;
        let draft = async move |step: StepContext| {
            drop(step.data::<Arc<Semaphore>>()?.acquire().await?);
            step.emit(&(number + step.attempt())).await?;
            if step.attempt() == 1 {
                Err(JobError::retry_after(Duration::ZERO, "again"))
            } else {
                Ok(())
            }
        };
        cx.step("draft", draft).await.map(|()| cx.tenant().to_string())
    }

    for is_linked in [true, false] {
        let ((store, log), gate) = (metered(), Arc::new(Semaphore::new(0)));
        let a = Mesh::builder("a")
            .store(Store::memory())
            .job(flow)
            .data(gate.clone())
            .slots(2)
            .bind("127.0.0.1:0");
        let a = a.store(store.clone()).start().await.unwrap();
        let b = Mesh::builder("b").bind("127.0.0.1:0").store(store);
        let b = b.seeds(is_linked.then(|| a.gossip_addr().to_string())).start().await.unwrap();
        let mut readers = Vec::new();
        for (tenant, key) in [("acme", "10"), ("zenith", "20")] {
            let ticket = a
                .enqueue(Enqueue::new(&Flow).tenant(tenant).key(key).max_attempts(2))
                .await
                .unwrap();
            let mut output = b.output::<usize, _>(&ticket, 0);
            assert_eq!(word(output.next().await.unwrap()), format!("plan:{key}"));
            // Wait until the reader's subscription is confirmed. A second subscriber shares that
            // subscription, and receives its snapshot only after the confirmation.
            let subject = Subject::output(ticket.id());
            eventually("the registration", async || a.live().is_wanted(&subject)).await;
            b.live().subscribe(subject).unwrap().next().await;
            readers.push(output);
        }
        log.add("deaf");
        gate.add_permits(2);
        let expected = ["draft:11 draft<1 draft:12", "draft:21 draft<1 draft:22"];
        for (output, expected) in readers.iter_mut().zip(expected) {
            assert_eq!(output.take(3).map(word).collect::<Vec<_>>().await.join(" "), expected);
        }
        log.take();
        assert_eq!(join_all(readers.into_iter().map(words)).await, ["acme", "zenith"]);
        for mesh in [a, b] {
            mesh.shutdown(Duration::ZERO).await;
        }
    }
}

/// A store proxy that deletes a job before it forwards each request.
struct Pruner(StoreHandle, JobId);

impl Actor for Pruner {
    type Context = actix::Context<Self>;
}

impl<R: StoreRequest<Response: Send + 'static>> actix::Handler<Call<R>> for Pruner {
    type Result = ResponseFuture<StoreResult<R::Response>>;

    fn handle(&mut self, Call(request): Call<R>, _: &mut Self::Context) -> Self::Result {
        let (store, jobs) = (self.0.clone(), vec![self.1]);
        Box::pin(async move {
            store.call(Delete { jobs }).await?;
            store.call(request).await
        })
    }
}

#[test_macros::actix]
async fn output_stream_fails_if_its_job_is_deleted_between_two_store_reads() {
    for is_before_page in [false, true] {
        let mut store = StoreHandle::of(&MemoryStore::default().start_fair().into_addr());
        let id = JobId::new();
        let pruner = Pruner(store.clone(), id).start();
        if is_before_page {
            store.read_output = StoreRecipient::through(pruner);
        } else {
            store.output_ends = StoreRecipient::through(pruner);
        }
        let node = node(&Log::default(), async |cx: JobContext| {
            cx.emit(&1).await?;
            Err(JobError::permanent("lost"))
        });
        let mesh = node.store(Store::shared(store)).start().await.unwrap();
        let ticket = mesh.enqueue(Enqueue::new(&Flow).id(id)).await.unwrap();
        _ = mesh.outcome(&ticket).await;
        let updates: Vec<_> = mesh.output::<usize, _>(&ticket, 0).collect().await;
        assert_matches!(updates[..], [Err(OutcomeError::NoSuchJob(_))], "{updates:?}");
        mesh.shutdown(Duration::ZERO).await;
    }
}
