//! Tests jobs, outcomes and failures on a single node.

use std::assert_matches;
use std::cell::Cell;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use meshwork::admin::JobState;
use meshwork::handlers::{DataType, FromAttempt};
use meshwork::messages::Await;
use meshwork::prelude::*;
use meshwork::stores::{SqliteOptions, StoreClock};
use meshwork::{JobFailed, JobId, OutcomeError};
use serde::{Deserialize, Serialize};

#[derive(Serialize, Deserialize)]
struct Add(u64, u64);

impl Job for Add {
    const NAME: &'static str = "add";
    type Output = u64;
}

struct Offset(u64);

async fn add(Add(a, b): Add, offset: Data<Offset>, cx: JobContext) -> Result<u64, JobError> {
    assert_eq!(cx.node().as_str(), "worker-1");
    // A handler's future need not be Send.
    let sum = Rc::new(Cell::new(a + b));
    tokio::task::yield_now().await;
    Ok(sum.get() + offset.0)
}

#[derive(Serialize, Deserialize)]
struct Misbehave(String);

impl Job for Misbehave {
    const NAME: &'static str = "misbehave";
    type Output = String;
}

async fn misbehave(Misbehave(how): Misbehave, cx: JobContext) -> Result<String, JobError> {
    match how.as_str() {
        "panic" => panic!("as asked"),
        "permanent" => Err(JobError::permanent("no use")),
        "retry" if cx.attempt() < 3 => Err(JobError::retry("not yet")),
        "question mark" if cx.attempt() == 1 => {
            let n: u32 = "x".parse()?;
            Ok(n.to_string())
        }
        "hang" => std::future::pending().await,
        how => Ok(format!("{how} on attempt {}", cx.attempt())),
    }
}

fn worker() -> meshwork::MeshBuilder {
    let quick = JobOptions::new()
        .timeout(Duration::from_millis(50))
        .backoff(Duration::from_millis(1), Duration::from_millis(5));
    Mesh::builder("worker-1")
        .store(Store::memory())
        .slots(4)
        .data(Offset(100))
        .job(add)
        .job_with(misbehave, quick)
}

async fn outcome_of(mesh: &Mesh, how: &str) -> Outcome<String> {
    let ticket = mesh.enqueue(Enqueue::new(&Misbehave(how.into()))).await.unwrap();
    mesh.outcome(&ticket).await.unwrap()
}

fn failed(error: &str, attempts: u32) -> Outcome<String> {
    Outcome::Failed { error: error.into(), attempts }
}

#[test_macros::actix]
async fn job_enqueued_by_method_or_message_returns_outcome() {
    let folder = tempfile::tempdir().unwrap();
    let store = Store::sqlite(folder.path().join("jobs.db"));
    let mesh = worker().store(store).start().await.unwrap();
    let ticket = mesh.enqueue(Enqueue::new(&Add(1, 2))).await.unwrap();
    assert_eq!(mesh.outcome(&ticket).await.unwrap(), Outcome::Succeeded(103));
    let ticket = mesh.deque().send(Enqueue::new(&Add(3, 4)).key("k")).await.unwrap().unwrap();
    assert_eq!(mesh.outcome(&ticket).await.unwrap(), Outcome::Succeeded(107));
    let late = Ticket::<Add>::of(ticket.id());
    assert_eq!(
        mesh.outcome(&late).await.unwrap(),
        Outcome::Succeeded(107),
        "an outcome can be asked again"
    );
    let recorded = mesh.outcomes().send(Await(ticket.id())).await.unwrap().unwrap();
    assert_eq!(Outcome::try_from(recorded), Ok(Outcome::Succeeded(107_u64)), "by a message");
    assert_eq!(mesh.counts().await.unwrap().of(JobState::Succeeded), 2);
    let report = mesh.shutdown(Duration::from_secs(5)).await;
    assert!(report.finished && report.retired, "{report:?}");
    assert_eq!(mesh.stopped().await, StopReason::ShutDown);
    assert_matches!(mesh.enqueue(Enqueue::new(&Add(1, 1))).await, Err(EnqueueError::Stopping));
}

#[test_macros::actix]
async fn handler_error_determines_whether_job_is_retried() {
    let mesh = worker().start().await.unwrap();
    let panics = mesh.enqueue(Enqueue::new(&Misbehave("panic".into())).max_attempts(2)).await;
    assert_eq!(
        mesh.outcome(&panics.unwrap()).await.unwrap(),
        failed("handler panicked: as asked (attempt 2 of 2)", 2)
    );
    assert_eq!(outcome_of(&mesh, "permanent").await, failed("no use", 1));
    assert_eq!(
        outcome_of(&mesh, "retry").await,
        Outcome::Succeeded("retry on attempt 3".into()),
        "the node lives on after a panic"
    );
    assert_eq!(
        outcome_of(&mesh, "question mark").await,
        Outcome::Succeeded("question mark on attempt 2".into())
    );
    let hang = Enqueue::new(&Misbehave("hang".into())).max_attempts(2);
    let ticket = mesh.enqueue(hang).await.unwrap();
    assert_eq!(
        mesh.outcome(&ticket).await.unwrap(),
        failed("handler timed out after 50ms (attempt 2 of 2)", 2)
    );
    mesh.shutdown(Duration::from_secs(5)).await;
}

#[derive(Serialize, Deserialize)]
struct AddText(String);

impl Job for AddText {
    const NAME: &'static str = Add::NAME;
    type Output = u64;
}

#[derive(Serialize, Deserialize)]
struct Unregistered;

impl Job for Unregistered {
    const NAME: &'static str = "unheard";
    type Output = ();
}

#[test_macros::actix]
async fn unknown_handler_is_rejected_and_invalid_arguments_are_not_retried() {
    let mesh = worker().start().await.unwrap();
    let error = mesh.enqueue(Enqueue::new(&Unregistered)).await.unwrap_err();
    assert!(error.to_string().contains("no handler `unheard`"), "{error}");
    assert!(!error.is_retryable());
    let ticket = mesh.enqueue(Enqueue::new(&AddText("one".into()))).await.unwrap();
    let outcome = mesh.outcome(&ticket).await.unwrap();
    let Outcome::Failed { error, attempts: 1 } = outcome else {
        panic!("bad arguments fail at the first attempt: {outcome:?}");
    };
    assert!(error.starts_with("failed to decode the arguments: "), "{error}");
    let nobody = Ticket::<Add>::of(JobId::from_bytes([7; 16]));
    assert_eq!(mesh.outcome(&nobody).await, Err(OutcomeError::NoSuchJob(nobody.id())));
    mesh.shutdown(Duration::from_secs(5)).await;
}

#[test_macros::actix]
async fn the_same_enqueue_sent_twice_stores_one_job() {
    let mesh = worker().start().await.unwrap();
    let enqueue = Enqueue::new(&Add(1, 1));
    let first = mesh.enqueue(enqueue.clone()).await.unwrap();
    let second = mesh.enqueue(enqueue).await.unwrap();
    assert_eq!(first.id(), second.id());
    assert!(!first.is_duplicate() && second.is_duplicate());
    assert_eq!(mesh.outcome(&second).await.unwrap(), Outcome::Succeeded(102));
    assert_eq!(mesh.counts().await.unwrap().total(), 1);
    mesh.shutdown(Duration::from_secs(5)).await;
}

#[test_macros::actix]
async fn a_scheduled_job_runs_when_it_is_due_and_not_before() {
    let mesh = worker().start().await.unwrap();
    let before = std::time::Instant::now();
    let delay = Duration::from_millis(120);
    let ticket = mesh.enqueue(Enqueue::new(&Add(0, 0)).run_after(delay)).await.unwrap();
    assert_eq!(mesh.outcome(&ticket).await.unwrap(), Outcome::Succeeded(100));
    assert!(before.elapsed() >= delay - Duration::from_millis(1));
    mesh.shutdown(Duration::from_secs(5)).await;
}

#[test_macros::actix]
async fn running_node_prunes_old_jobs() {
    let folder = tempfile::tempdir().unwrap();
    let days = Arc::new(AtomicU64::new(0));
    let clock = {
        let days = days.clone();
        let uptime_ms = move || days.load(Ordering::Relaxed) * 86_400_000;
        let up = uptime_ms.clone();
        StoreClock::new(move || 1_700_000_000_000 + up(), uptime_ms)
    };
    let start = async || {
        let options = SqliteOptions { clock: clock.clone(), ..SqliteOptions::default() };
        let store = Store::sqlite_with(folder.path().join("jobs.db"), options);
        worker().store(store).start().await.unwrap()
    };
    let mesh = start().await;
    let ticket = mesh.enqueue(Enqueue::new(&Add(1, 2))).await.unwrap();
    assert_eq!(mesh.outcome(&ticket).await.unwrap(), Outcome::Succeeded(103));
    assert_eq!(outcome_of(&mesh, "permanent").await, failed("no use", 1));
    mesh.shutdown(Duration::from_secs(5)).await;

    days.store(8, Ordering::Relaxed);
    let mesh = start().await;
    while mesh.counts().await.unwrap().of(JobState::Succeeded) > 0 {
        actix_rt::time::sleep(Duration::from_millis(20)).await;
    }
    assert!(mesh.lookup(vec![ticket.id()]).await.unwrap().is_empty());
    assert_eq!(mesh.counts().await.unwrap().of(JobState::Dead), 1, "it is kept for longer");
    mesh.shutdown(Duration::from_secs(5)).await;
}

#[test_macros::actix]
async fn large_backlog_runs_to_completion() {
    let folder = tempfile::tempdir().unwrap();
    let mesh = worker().store(Store::sqlite(folder.path().join("jobs.db"))).start().await.unwrap();
    let tickets = mesh.enqueue_all((0..2_000).map(|n| Enqueue::new(&Add(n, 0)))).await.unwrap();
    for (n, ticket) in tickets.iter().enumerate() {
        assert_eq!(mesh.outcome(ticket).await.unwrap(), Outcome::Succeeded(n as u64 + 100));
    }
    let counts = mesh.counts().await.unwrap();
    assert_eq!((counts.of(JobState::Succeeded), counts.total()), (2_000, 2_000));
    assert_eq!(mesh.metrics().jobs_started, 2_000);
    mesh.shutdown(Duration::from_secs(5)).await;
}

#[test_macros::actix]
async fn missing_handler_data_fails_startup() {
    let error =
        Mesh::builder("worker-1").store(Store::memory()).job(add).start().await.unwrap_err();
    assert!(error.to_string().contains("takes Data<jobs::node::Offset>"), "{error}");
    let error = worker().job(add).start().await.unwrap_err();
    assert_eq!(error.to_string(), "handler `add` is registered twice");
}

#[test]
fn start_without_actix_system_suggests_remedy() {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let error = runtime.block_on(worker().start()).unwrap_err();
    assert_matches!(error, StartError::NoSystem, "{error}");
    let outcome = runtime.block_on(async {
        let mesh = worker().start_on_own_thread().await.unwrap();
        let ticket = mesh.enqueue(Enqueue::new(&Add(1, 2))).await.unwrap();
        let outcome = mesh.outcome(&ticket).await.unwrap();
        mesh.shutdown(Duration::from_secs(5)).await;
        outcome
    });
    assert_eq!(outcome, Outcome::Succeeded(103));
}

#[test_macros::actix]
async fn start_on_worker_thread_suggests_remedy() {
    let arbiter = actix::Arbiter::new();
    let (sender, receiver) = tokio::sync::oneshot::channel();
    arbiter.spawn_fn(move || {
        actix::spawn(async move {
            let error = worker().start().await.unwrap_err();
            sender.send(error.to_string()).unwrap();
        });
    });
    let error = receiver.await.unwrap();
    assert!(error.contains("HttpServer::new"), "{error}");
}

#[test_macros::actix]
async fn start_error_names_port_in_use() {
    let mesh = worker().start().await.unwrap();
    let taken = mesh.gossip_addr();
    let error = Mesh::builder("worker-2")
        .store(Store::memory())
        .bind(taken.to_string())
        .start()
        .await
        .unwrap_err()
        .to_string();
    assert!(error.starts_with(&format!("bind {taken}: the address is in use")), "{error}");
    mesh.shutdown(Duration::from_secs(5)).await;
}

#[test_macros::actix]
async fn mixed_batch_returns_a_typed_ticket_for_each_job() {
    let mesh = worker().start().await.unwrap();
    let mut batch = Batch::new();
    let sum = batch.push(Enqueue::new(&Add(1, 2)));
    let text = batch.push(Enqueue::new(&Misbehave("not".into())).key("k"));
    let tickets = mesh.enqueue_batch(batch.clone()).await.unwrap();
    let sum = tickets.get(&sum).unwrap();
    assert_eq!(mesh.outcome(&sum).await, Ok(Outcome::Succeeded(103)));
    let text = mesh.outcome(&tickets.get(&text).unwrap()).await.unwrap();
    assert_eq!(text.into_result().unwrap(), "not on attempt 1");
    let again = mesh.deque().send(batch).await.unwrap().unwrap();
    assert!(again.accepted().iter().all(|job| job.duplicate), "by a message, and stored once");

    let unknown = Batch::new().with(Enqueue::new(&Add(1, 1))).with(Enqueue::new(&Unregistered));
    let error = mesh.enqueue_batch(unknown).await.unwrap_err();
    assert_matches!(error, EnqueueError::UnknownHandler(_), "{error}");
    assert_eq!(mesh.counts().await.unwrap().total(), 2, "all are stored, or none");
    mesh.shutdown(Duration::from_secs(5)).await;
}

#[test_macros::actix]
async fn a_job_that_no_node_has_claimed_can_be_cancelled() {
    let mesh = worker().start().await.unwrap();
    let later = Enqueue::new(&Add(1, 2)).run_after(Duration::from_secs(3_600));
    let ticket = mesh.enqueue(later).await.unwrap();
    assert_eq!(mesh.cancel(&ticket).await, Ok(true));
    assert_eq!(mesh.cancel(&ticket).await, Ok(false), "it was");
    let outcome = mesh.outcome(&ticket).await.unwrap();
    assert_eq!(outcome.into_result(), Err(JobFailed::Cancelled));
    assert_eq!(mesh.cancel(&Ticket::<Add>::of(JobId::new())).await, Ok(false), "no such job");
    mesh.shutdown(Duration::from_secs(5)).await;
}

/// Never returns.
async fn endless(_: Unregistered) -> Result<(), JobError> {
    std::future::pending().await
}

#[test_macros::actix]
async fn job_timeout_and_backoff_override_handler_options() {
    let hour = Duration::from_secs(3_600);
    let options = JobOptions::new().max_attempts(2).timeout(hour).backoff(hour, hour);
    let mesh = Mesh::builder("worker")
        .store(Store::memory())
        .job_with(endless, options)
        .start()
        .await
        .unwrap();
    let ms = Duration::from_millis;
    let hurried = Enqueue::new(&Unregistered).timeout(ms(30)).backoff(ms(10), ms(10));
    let ticket = mesh.enqueue(hurried).await.unwrap();
    let Outcome::Failed { error, attempts } = mesh.outcome(&ticket).await.unwrap() else {
        panic!("it never ends by itself")
    };
    assert_eq!(attempts, 2, "{error}");
    assert!(error.contains("30ms"), "{error}");
    let none = mesh.enqueue(Enqueue::new(&Unregistered).timeout(Duration::from_micros(999))).await;
    assert_eq!(none.err(), Some(EnqueueError::NoTime));
    mesh.shutdown(Duration::ZERO).await;
}

async fn again(_: Unregistered, cx: JobContext) -> Result<(), JobError> {
    Err(JobError::retry(format!("{} of {}", cx.attempt(), cx.max_attempts())))
}

#[test_macros::actix]
async fn max_attempts_defaults_to_handler_option_and_must_be_positive() {
    let options = JobOptions::new().max_attempts(2).backoff(Duration::ZERO, Duration::ZERO);
    let mesh = Mesh::builder("worker-1")
        .store(Store::memory())
        .job_with(again, options)
        .start()
        .await
        .unwrap();
    let by_options = mesh.enqueue(Enqueue::new(&Unregistered)).await.unwrap();
    let by_job = mesh.enqueue(Enqueue::new(&Unregistered).max_attempts(3)).await.unwrap();
    for (ticket, attempts) in [(by_options, 2), (by_job, 3)] {
        let outcome = mesh.outcome(&ticket).await.unwrap();
        let error = format!("{attempts} of {attempts} (attempt {attempts} of {attempts})");
        assert_eq!(outcome, Outcome::Failed { error, attempts });
    }
    let none = mesh.enqueue(Enqueue::new(&Unregistered).max_attempts(0)).await.unwrap_err();
    assert_eq!(none, EnqueueError::NoAttempts);
    mesh.shutdown(Duration::from_secs(5)).await;

    let none = JobOptions::new().max_attempts(0);
    let error = Mesh::builder("worker-1")
        .store(Store::memory())
        .job_with(again, none)
        .start()
        .await
        .unwrap_err();
    assert_matches!(&error, StartError::NoAttempts(name) if name == "unheard", "{error}");
}

/// A user-defined extractor.
struct Greeting(String);

impl FromAttempt for Greeting {
    fn needs() -> Vec<DataType> {
        vec![DataType::of::<Offset>()]
    }

    fn from_attempt(cx: &JobContext) -> Result<Self, JobError> {
        let Some(offset) = cx.data::<Offset>() else { return Err(JobError::permanent("none")) };
        match offset.0 {
            0 => Err(JobError::permanent("nothing to add")),
            n => Ok(Self(format!("{n} on {}", cx.node()))),
        }
    }
}

async fn extracted(_: Misbehave, greeting: Greeting) -> Result<String, JobError> {
    Ok(greeting.0)
}

#[test_macros::actix]
async fn custom_extractor_reads_job_context() {
    let node = |offset| {
        Mesh::builder("worker-1").store(Store::memory()).data(Offset(offset)).job(extracted)
    };
    let mesh = node(7).start().await.unwrap();
    assert_eq!(outcome_of(&mesh, "").await, Outcome::Succeeded("7 on worker-1".into()));
    mesh.shutdown(Duration::from_secs(5)).await;
    let mesh = node(0).start().await.unwrap();
    assert_eq!(outcome_of(&mesh, "").await, failed("nothing to add", 1));
    mesh.shutdown(Duration::from_secs(5)).await;
    let error =
        Mesh::builder("worker-1").store(Store::memory()).job(extracted).start().await.unwrap_err();
    assert_matches!(error, StartError::MissingData { .. }, "{error}");
}

#[cfg(feature = "settings")]
#[test_macros::actix]
async fn zero_setting_either_works_or_fails_with_an_error_naming_the_setting() {
    let mut accepted = Vec::new();
    for setting in meshwork::setup::Setting::all() {
        let (key, default) = (setting.key(), setting.default());
        let is_number = default.trim_matches('"').starts_with(|it: char| it.is_ascii_digit());
        let zero = if default.starts_with('"') { "0s" } else { "0" };
        if !is_number || key == "bind" {
            continue;
        }
        let started = match worker().setting(key, zero) {
            Ok(builder) => builder.start().await.map_err(|error| error.to_string()),
            Err(error) => Err(error.to_string()),
        };
        match started {
            Ok(mesh) => {
                let ticket = mesh.enqueue(Enqueue::new(&Add(1, 2))).await.unwrap();
                assert_eq!(mesh.outcome(&ticket).await, Ok(Outcome::Succeeded(103)), "{key}");
                assert!(mesh.shutdown(Duration::from_secs(30)).await.finished, "{key}");
                accepted.push(key);
            }
            Err(error) => assert!(error.contains(key), "{key}: {error}"),
        }
        assert_eq!(accepted.last() == Some(&key), setting.range().starts_with('0'), "{key}");
    }
    assert!(accepted.len() >= 10, "{accepted:?}");
}
