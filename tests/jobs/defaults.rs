//! Tests that the default settings neither lose, repeat nor mix up work.

use std::assert_matches;
use std::sync::Arc;
use std::time::Duration;

use meshwork::actors::ActorStall;
use meshwork::live::Topic;
use meshwork::prelude::*;
use meshwork::setup::ConfigError;
use meshwork::testing::TestMesh;
use meshwork::{CallError, Delivery, MeshBuilder};
use meshwork_test_support::defaults::chosen_ids_are_checked;
use meshwork_test_support::wait::eventually;
use serde::{Deserialize, Serialize};

use crate::fixtures::{Flow, HOUR, Log, Paid, shared_store};

#[derive(Serialize, Deserialize)]
struct Work(String);

impl Job for Work {
    const NAME: &'static str = "work";
    type Output = ();
}

#[derive(Serialize, Deserialize)]
struct Note(String);

impl Job for Note {
    const NAME: &'static str = "note";
    type Output = ();
}

#[derive(Default, Serialize, Deserialize)]
struct Book;

impl DurableActor for Book {
    const NAME: &'static str = "book";
}

impl Handles<Note> for Book {
    async fn handle(
        &mut self,
        Note(text): Note,
        cx: &mut DurableContext<Self>,
    ) -> Result<(), JobError> {
        let log = cx.job().data::<Log>().unwrap();
        match &*text {
            "fail" if log.count("repaired") == 0 => return Err(JobError::retry("down")),
            "panic" => panic!("a bug"),
            _ => log.add(&format!("{text} in {}", cx.job().tenant())),
        };
        Ok(())
    }
}

fn node(log: &Log) -> MeshBuilder {
    Mesh::builder("a").status_socket(None).data(log.clone()).actor::<Book, Note>()
}

async fn fail(Work(how): Work, cx: JobContext) -> Result<(), JobError> {
    let error = if cx.attempt() == cx.max_attempts() { "last" } else { "down" };
    match &*how {
        "panic" => panic!("{error}"),
        "soon" => Err(JobError::retry_after(Duration::from_millis(1), error)),
        _ => Err(JobError::retry(error)),
    }
}

/// Drains once per hour, and returns the hour and the error with which a job has died.
async fn death(test: &TestMesh) -> (u32, String) {
    for hour in 0..100 {
        if let Some(error) = test.drain().await.dead.pop() {
            return (hour, error);
        }
        test.advance(HOUR);
    }
    panic!("no job has died");
}

#[test_macros::actix]
async fn jobs_are_retried_for_a_time_unless_they_have_a_count() {
    let six_hours = || JobOptions::new().retry_for(6 * HOUR);
    for (options, how, hours) in [
        (JobOptions::new(), "error", 72),
        (JobOptions::new(), "panic", 72),
        (six_hours(), "soon", 6),
        (six_hours().backoff(3 * HOUR, 3 * HOUR), "error", 6),
        (six_hours().max_attempts(9), "error", 8),
        (JobOptions::new().max_attempts(2).retry_for(6 * HOUR), "error", 6),
    ] {
        let test = TestMesh::start(Mesh::builder("a").job_with(fail, options)).await.unwrap();
        test.mesh().enqueue(Work(how.into())).await.unwrap();
        let (hour, error) = death(&test).await;
        assert!(hour == hours && error.contains("last"), "{how}: {error} after {hour} h");
    }
}

#[test_macros::actix]
async fn each_step_is_retried_for_its_own_time() {
    let flow = async |_: Flow, cx: FlowContext| {
        let down = async |_| Err::<String, _>(JobError::retry("down"));
        cx.step("card", down).retry_for(5 * HOUR).await.unwrap_err();
        cx.step("wallet", down).await
    };
    let test = TestMesh::start(Mesh::builder("a").job(flow)).await.unwrap();
    test.mesh().enqueue(Flow).await.unwrap();
    assert_eq!(death(&test).await.0, 5 + 72);
}

#[test_macros::actix]
async fn call_does_not_wait_out_an_outage() {
    let log = Log::default();
    let test = TestMesh::start(node(&log).job(fail)).await.unwrap();
    let called = test.run_until(test.mesh().call(Work("error".into()))).await;
    let Err(CallError::Retrying { job, error }) = called else { panic!("{called:?}") };
    assert_eq!((test.assert_enqueued(&Work("error".into())).await.id, &*error), (job, "down"));

    let note = |text: &str| Book::message("k", &Note(text.into()));
    let called = test.run_until(test.mesh().call(note("fail"))).await;
    assert_matches!(called, Err(CallError::Stalled(ActorStall::Failing { .. })));
    assert!(test.enqueued::<Note>().await.is_empty(), "the message is withdrawn");

    let ahead = test.mesh().enqueue(note("fail")).await.unwrap().id();
    let stall = ActorStall::Failing { message: ahead, error: "down".into() };
    assert_eq!(
        test.run_until(test.mesh().call(note("behind"))).await,
        Err(CallError::Stalled(stall))
    );
}

#[test_macros::actix]
async fn real_call_ends_after_fifteen_seconds_of_failures() {
    let mesh = node(&Log::default()).store(Store::memory()).job(fail).start().await.unwrap();
    let message = Book::message("k", &Note("fail".into()));
    let (job, message) = tokio::join!(mesh.call(Work("error".into())), mesh.call(message));
    assert_matches!(job, Err(CallError::Retrying { .. }));
    assert_matches!(message, Err(CallError::Stalled(ActorStall::Failing { .. })));
}

#[test_macros::actix]
async fn actor_waits_for_a_message_that_it_cannot_decode() {
    #[derive(Serialize, Deserialize)]
    struct NewerNote {
        text: String,
    }

    impl Job for NewerNote {
        const NAME: &'static str = Note::NAME;
        type Output = ();
    }

    let log = Log::default();
    let test = TestMesh::start(node(&log)).await.unwrap();
    let newer = Enqueue::new(&NewerNote { text: "new".into() }).key("book/k").serial("book/k");
    let newer = test.mesh().enqueue(newer.pinned()).await.unwrap();
    test.mesh().enqueue(Book::message("k", &Note("next".into()))).await.unwrap();
    for _ in 0..3 {
        assert!(test.drain().await.dead.is_empty() && log.take().is_empty());
        test.advance(24 * HOUR);
    }
    assert!(test.mesh().cancel(&newer).await.unwrap());
    test.drain().await;
    assert_eq!(log.take(), ["next in default"]);
}

#[test_macros::actix]
async fn actor_skips_only_a_message_that_panics() {
    let log = Log::default();
    let test = TestMesh::start(node(&log)).await.unwrap();
    let notes = ["panic", "fail", "next"].map(|text| Book::message("k", &Note(text.into())));
    test.mesh().enqueue_all(notes).await.unwrap();
    assert_eq!(test.drain().await.dead.len(), 1);
    for _ in 0..20 {
        test.advance(24 * HOUR);
        assert_eq!(test.drain().await.retried, ["down"]);
    }
    log.add("repaired");
    test.advance(HOUR);
    test.drain().await;
    assert_eq!(log.take(), ["repaired", "fail in default", "next in default"]);
}

#[test_macros::actix]
async fn only_a_retry_by_id_repeats_a_job_that_runs_once() {
    let (log, store) = (Log::default(), shared_store());
    let pay = async |Work(name): Work, log: Data<Log>| {
        if log.add(&name) == 1 {
            std::future::pending::<()>().await;
        }
        Ok(())
    };
    let start = async || node(&log).store(store.clone()).slots(4).job(pay).start().await.unwrap();
    let job = |name: &str| Enqueue::new(&Work(name.into()));
    let mesh = start().await;
    let jobs = [job("one").max_attempts(1), job("once").at_most_once(), job("two").max_attempts(2)];
    let tickets = mesh.enqueue_all(jobs).await.unwrap();
    eventually("all run", async || ["one", "once", "two"].iter().all(|it| log.count(it) == 1))
        .await;
    mesh.shutdown(Duration::ZERO).await;
    let mesh = start().await;
    mesh.outcome(&tickets[2]).await.unwrap().into_result().unwrap();
    for ticket in &tickets[..2] {
        assert_matches!(mesh.outcome(ticket).await, Ok(Outcome::Interrupted { .. }));
        assert!(mesh.retry(ticket).await.unwrap());
    }
    eventually("both repeat", async || log.count("one") + log.count("once") == 4).await;
}

#[test_macros::actix]
async fn work_stays_in_its_tenant_and_keeps_its_priority() {
    let (log, topic) = (Log::default(), Topic::<String>::new("sales"));
    let work =
        async |Work(name): Work, cx: JobContext, log: Data<Log>, topic: Data<Topic<String>>| {
            let (mesh, job) = (cx.mesh()?, |name: &str| Enqueue::new(&Work(name.into())));
            let priority = mesh.job_details(cx.id()).await?.unwrap().summary.priority;
            log.add(&format!("{name} in {} at {priority}", cx.tenant()));
            if name == "parent" {
                cx.enqueue(job("context")).await?;
                cx.enqueue_detached("named", job("named")).await?;
                cx.enqueue_detached("shared", job("shared").tenant("default").priority(0)).await?;
                mesh.enqueue(job("mesh")).await?;
                mesh.call(Book::message("k", &Note("call".into()))).await?;
                let spawned = async move {
                    mesh.enqueue(job("spawned")).await.unwrap();
                    mesh.publish(&topic, &"sold".into()).await.unwrap();
                };
                actix::spawn(spawned).await?;
            }
            Ok::<_, JobError>(())
        };
    let node = node(&log).store(Store::memory()).data(topic.clone()).job(work);
    let mesh = node.start().await.unwrap();
    let mut sales = mesh.subscribe_to(&topic.tenant("acme".parse().unwrap())).await.unwrap();
    mesh.call(Enqueue::new(&Work("parent".into())).tenant("acme").priority(7)).await.unwrap();
    mesh.idle().await;
    let mut lines = log.take();
    lines.sort();
    let expected = [
        "call in acme",
        "context in acme at 7",
        "mesh in acme at 7",
        "named in acme at 7",
        "parent in acme at 7",
        "shared in default at 0",
        "spawned in acme at 7",
    ];
    assert_eq!(lines, expected);
    assert_eq!(sales.recv().await, Some(Delivery::Snapshot(())));
    assert_eq!(sales.recv().await, Some(Delivery::Event("sold".into())));
}

#[test_macros::actix]
async fn chosen_id_belongs_to_one_job_on_each_store() {
    chosen_ids_are_checked(shared_store()).await;
    #[cfg(feature = "sqlite")]
    chosen_ids_are_checked(Store::sqlite(tempfile::tempdir().unwrap().path().join("jobs.db")))
        .await;
}

#[test_macros::actix]
async fn key_is_held_while_a_blocking_handler_outlives_its_timeout() {
    let (log, gate) = (Log::default(), Arc::new(std::sync::Barrier::new(2)));
    let held = gate.clone();
    let write = move |Work(name): Work, log: Data<Log>| {
        if log.add(&name) == 1 && name == "slow" {
            held.wait();
        }
        log.add("end");
        Ok(())
    };
    let node = node(&log).store(Store::memory()).slots(4).blocking_threads(4).job_blocking(write);
    let mesh = node.start().await.unwrap();
    let job = |name: &str| Enqueue::new(&Work(name.into())).serial("file").max_attempts(1);
    let slow = mesh.enqueue(job("slow").timeout(Duration::from_millis(1))).await.unwrap();
    let next = mesh.enqueue(job("next")).await.unwrap();
    assert!(mesh.outcome_within(&slow, Duration::from_millis(500)).await.unwrap().is_none());
    gate.wait();
    mesh.outcome(&next).await.unwrap();
    assert_eq!(log.take(), ["slow", "end", "next", "end"]);
}

#[test_macros::actix]
async fn new_flow_waits_while_its_unique_key_is_compensated() {
    let log = Log::default();
    let install = async |_: Flow, cx: FlowContext, log: Data<Log>| {
        let nth = cx.step("install", async move |_| Ok(log.add("install"))).await?;
        cx.compensate("remove", Book::message("k", &Note("fail".into()))).await?;
        if nth == 1 { Err(JobError::permanent("no licence")) } else { Ok(String::new()) }
    };
    let test = TestMesh::start(node(&log).job(install)).await.unwrap();
    for _ in 0..2 {
        let ticket = test.mesh().enqueue(Enqueue::new(&Flow).unique("site")).await.unwrap();
        assert!(!ticket.is_duplicate());
        // A signal does not end the wait.
        test.mesh().signal(SendSignal::new(&ticket, &Paid(1))).await.unwrap();
        test.drain().await;
    }
    log.add("repaired");
    for _ in 0..2 {
        test.advance(HOUR);
        test.drain().await;
    }
    assert_eq!(log.take(), ["install", "repaired", "fail in default", "install"]);
}

#[test_macros::actix]
async fn finished_job_has_its_last_progress() {
    let export = async |_: Work, cx: JobContext| {
        for page in 1..=3 {
            tokio::time::sleep(Duration::from_millis(20)).await;
            cx.progress(page, 3, "");
        }
        Ok(())
    };
    let mesh = Mesh::on(Store::memory()).status_socket(None).job(export).start().await.unwrap();
    let ticket = mesh.enqueue(Work(String::new())).await.unwrap();
    mesh.outcome(&ticket).await.unwrap();
    let row = mesh.lookup(vec![ticket.id()]).await.unwrap().remove(0);
    assert_eq!(row.progress.map(|it| it.done), Some(3));
}

#[test_macros::actix]
async fn call_in_a_flow_accepts_the_longest_step_name() {
    let flow = async |_: Flow, cx: FlowContext| {
        cx.call("n".repeat(128), Book::message("k", &Note("long".into()))).await?;
        Ok(String::new())
    };
    let test = TestMesh::start(node(&Log::default()).job(flow)).await.unwrap();
    test.mesh().enqueue(Flow).await.unwrap();
    assert_eq!(test.drain().await.succeeded, 2);
}

#[test_macros::actix]
async fn job_with_an_unknown_field_does_not_run() {
    let test = TestMesh::start(Mesh::builder("a").job(async |_: Refund| Ok(()))).await.unwrap();
    for cents in [None, Some(500)] {
        let arguments = serde_json::json!({ "order": 7, "cents": cents });
        let job = meshwork::jobs::UntypedEnqueue::new(Refund::NAME, &arguments).unwrap();
        test.mesh().enqueue_untyped(job).await.unwrap();
    }
    let drained = test.drain().await;
    assert!(
        drained.succeeded == 1 && drained.dead[0].contains("unknown field `cents`"),
        "{drained:?}"
    );
}

#[derive(Serialize, Deserialize)]
struct Refund {
    order: u32,
}

impl Job for Refund {
    const NAME: &'static str = "refund";
    type Output = ();
}

#[cfg(feature = "periodic")]
#[test_macros::actix]
async fn schedule_runs_its_latest_missed_tick_in_a_test() {
    let daily = || meshwork::Schedule::cron("0 2 * * *").unwrap();
    let node = Mesh::builder("a").job(async |_: Work| Ok(()));
    let test = TestMesh::start(node.periodic("a", daily(), |_| Work("a".into()))).await.unwrap();
    test.mesh().add_schedule("b", daily(), Work("b".into())).await.unwrap();
    for days in [1, 3] {
        test.advance(days * 24 * HOUR);
        assert_eq!(test.drain().await.succeeded, 2);
    }
}

#[cfg(feature = "periodic")]
#[test_macros::actix]
async fn drain_runs_the_ticks_of_more_than_1_000_schedules() {
    let test = TestMesh::start(Mesh::builder("a").job(async |_: Work| Ok(()))).await.unwrap();
    let daily = meshwork::Schedule::cron("0 2 * * *").unwrap();
    for n in 0..1_001 {
        test.mesh().add_schedule(format!("s{n}"), daily.clone(), Work("b".into())).await.unwrap();
    }
    assert_eq!(test.mesh().schedules().await.unwrap().len(), 1_001);
    test.advance(24 * HOUR);
    assert_eq!(test.drain().await.succeeded, 1_001);
}

#[test_macros::actix]
async fn node_without_a_store_does_not_start() {
    let error = Mesh::builder("a").start().await.unwrap_err();
    assert_matches!(error, StartError::Config(ConfigError::NoStore), "{error}");
}
