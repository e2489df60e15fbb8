//! Tests job features that apply across the mesh: unique and serial keys, cancellation, manual
//! retries and expiry.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, UNIX_EPOCH};

use futures_util::future::join_all;
use meshwork::MeshBuilder;
use meshwork::admin::{JobQuery, JobStatus};
use meshwork::prelude::*;
use meshwork_test_support::unless_unlinked;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

/// A job that runs until the test opens the gate.
#[derive(Serialize, Deserialize)]
struct Wait;

impl Job for Wait {
    const NAME: &'static str = "wait";
    type Output = String;
}

/// A semaphore that blocks a test's jobs.
struct Gate(tokio::sync::Semaphore);

async fn wait(_: Wait, gate: Data<Gate>, cx: JobContext) -> Result<String, JobError> {
    gate.0.acquire().await?.forget();
    Ok(cx.node().to_string())
}

fn node(name: &str, folder: &Path) -> MeshBuilder {
    Mesh::builder(name)
        .store(Store::sqlite(folder.join("jobs.db")))
        .slots(2)
        .protocol_period(Duration::from_millis(100))
        .data(Gate(tokio::sync::Semaphore::new(0)))
}

/// Starts two nodes that have the `wait` handler.
async fn two(folder: &Path) -> [Mesh; 2] {
    let a = node("a", folder).job(wait).start().await.unwrap();
    let seed = a.gossip_addr().to_string();
    let b = node("b", folder).job(wait).seeds(unless_unlinked([seed])).start().await.unwrap();
    [a, b]
}

async fn shut_down(nodes: &[Mesh]) {
    for node in nodes {
        node.shutdown(Duration::ZERO).await;
    }
}

#[test_macros::actix]
async fn racing_enqueues_of_unique_key_store_one_job_and_share_ticket() {
    let folder = tempfile::tempdir().unwrap();
    let nodes = two(folder.path()).await;
    let racers = (0..40).map(|n| nodes[n % 2].enqueue(Enqueue::new(&Wait).unique("report")));
    let tickets: Vec<_> = join_all(racers).await.into_iter().map(Result::unwrap).collect();
    let ids: BTreeSet<_> = tickets.iter().map(Ticket::id).collect();
    assert_eq!(ids.len(), 1);
    assert_eq!(tickets.iter().filter(|ticket| !ticket.is_duplicate()).count(), 1);
    let batch = (0..3).map(|_| Enqueue::new(&Wait).unique("another"));
    let batch = nodes[0].enqueue_all(batch).await.unwrap();
    assert!(batch.iter().all(|ticket| ticket.id() == batch[0].id()));
    let mut batch = Batch::new();
    let place = batch.push(Enqueue::new(&Wait).unique("report"));
    let ticket = nodes[1].enqueue_batch(batch).await.unwrap().get(&place).unwrap();
    assert_eq!((ticket.id(), ticket.is_duplicate()), (tickets[0].id(), true));
    assert_eq!(nodes[0].counts().await.unwrap().total(), 2);
    shut_down(&nodes).await;
}

/// A job that waits to be cancelled, and then fails, finishes or hangs, depending on its text.
#[derive(Serialize, Deserialize)]
struct AwaitCancel(String);

impl Job for AwaitCancel {
    const NAME: &'static str = "obey";
    type Output = String;
}

/// The number of handlers that have started, and the number that have returned or were dropped.
type Seen = Arc<watch::Sender<(u32, u32)>>;

struct ExitGuard(Seen);

impl Drop for ExitGuard {
    fn drop(&mut self) {
        self.0.send_modify(|(_, ended)| *ended += 1);
    }
}

async fn await_cancel(
    AwaitCancel(how): AwaitCancel,
    seen: Data<Seen>,
    cx: JobContext,
) -> Result<String, JobError> {
    let _ends = ExitGuard(Seen::clone(&seen));
    seen.send_modify(|(begun, _)| *begun += 1);
    assert!(!cx.is_cancelled());
    cx.cancelled().await;
    assert!(cx.is_cancelled());
    match how.as_str() {
        "fails" => Err(JobError::retry("told to leave off")),
        "finishes" => Ok("all the same".into()),
        _ => std::future::pending().await,
    }
}

#[test_macros::actix]
async fn job_cancelled_on_another_node_is_notified_then_aborted() {
    let folder = tempfile::tempdir().unwrap();
    let seen = Seen::new(watch::Sender::new((0, 0)));
    let worker = node("worker", folder.path()).slots(4).data(Seen::clone(&seen)).job(await_cancel);
    let worker = worker.cancel_grace(Duration::from_millis(50)).start().await.unwrap();
    let front = node("front", folder.path()).slots(0).job_elsewhere::<AwaitCancel>();
    let front =
        front.seeds(unless_unlinked([worker.gossip_addr().to_string()])).start().await.unwrap();
    let jobs = ["fails", "finishes", "stays"].map(|how| Enqueue::new(&AwaitCancel(how.into())));
    let tickets = front.enqueue_all(jobs).await.unwrap();
    seen.subscribe().wait_for(|(begun, _)| *begun == 3).await.unwrap();
    let ids: Vec<_> = tickets.iter().map(Ticket::id).collect();
    assert_eq!(front.cancel_all(ids.clone()).await.unwrap(), ids);
    let mut outcomes = Vec::new();
    for ticket in &tickets {
        outcomes.push(front.outcome(ticket).await.unwrap());
    }
    let finished = Outcome::Succeeded("all the same".into());
    assert_eq!(outcomes, [Outcome::Cancelled, finished, Outcome::Cancelled]);
    seen.subscribe().wait_for(|(_, ended)| *ended == 3).await.unwrap();
    assert_eq!(*seen.borrow(), (3, 3), "none was begun again");
    assert_eq!(front.cancel(&tickets[0]).await, Ok(false));
    shut_down(&[worker, front]).await;
}

/// A job that fails permanently unless the `paper` flag is set.
#[derive(Serialize, Deserialize)]
struct Print;

impl Job for Print {
    const NAME: &'static str = "print";
    type Output = ();
}

async fn print(_: Print, paper: Data<Arc<AtomicBool>>) -> Result<(), JobError> {
    if paper.load(Ordering::Relaxed) { Ok(()) } else { Err(JobError::permanent("no paper")) }
}

#[test_macros::actix]
async fn dead_jobs_are_listed_with_errors_and_can_be_retried() {
    let folder = tempfile::tempdir().unwrap();
    let paper = Arc::new(AtomicBool::new(false));
    let mesh = node("a", folder.path()).data(Arc::clone(&paper)).job(print);
    let mesh = mesh.poll_interval(Duration::from_millis(10)).start().await.unwrap();
    let tickets = mesh.enqueue_all((0..3).map(|_| Enqueue::new(&Print))).await.unwrap();
    for ticket in &tickets {
        let failed = Outcome::Failed { error: "no paper".into(), attempts: 1 };
        assert_eq!(mesh.outcome(ticket).await, Ok(failed));
    }
    let mut dead = JobQuery::default();
    dead.statuses = vec![JobStatus::Dead];
    let first = mesh.search(&dead, None, 2).await.unwrap();
    let second = mesh.search(&dead, first.next, 2).await.unwrap();
    let listed: Vec<_> = first.jobs.iter().chain(&second.jobs).map(|job| job.id).collect();
    let ids: Vec<_> = tickets.iter().rev().map(Ticket::id).collect();
    assert_eq!(listed, ids, "the last that was accepted first");
    let job = mesh.job_details(ids[0]).await.unwrap().unwrap();
    assert_eq!((&*job.errors[0].error, &*job.arguments), ("no paper", "null"));

    paper.store(true, Ordering::Relaxed);
    assert_eq!(mesh.retry(&tickets[2]).await, Ok(true));
    assert_eq!(mesh.outcome(&tickets[2]).await, Ok(Outcome::Succeeded(())));
    assert_eq!(mesh.retry_all(ids.clone()).await.unwrap(), ids[1..], "one has succeeded");
    for ticket in &tickets {
        assert_eq!(mesh.outcome(ticket).await, Ok(Outcome::Succeeded(())));
    }
    shut_down(&[mesh]).await;
}

#[test_macros::actix]
async fn job_expires_if_not_started_in_time() {
    let folder = tempfile::tempdir().unwrap();
    let mesh = node("a", folder.path()).job_elsewhere::<Wait>().start().await.unwrap();
    let in_time = Duration::from_millis(20);
    let jobs =
        [Enqueue::new(&Wait).expires_in(in_time), Enqueue::new(&Wait).expires_at(UNIX_EPOCH)];
    for ticket in mesh.enqueue_all(jobs).await.unwrap() {
        assert_eq!(mesh.outcome(&ticket).await, Ok(Outcome::Expired), "nobody runs it");
    }
    shut_down(&[mesh]).await;
}

/// A job that records its number. Every seventh job fails its first attempt.
#[derive(Serialize, Deserialize)]
struct Note(u32);

impl Job for Note {
    const NAME: &'static str = "note";
    type Output = ();
}

/// The job numbers in start order, and whether a job is running.
type Notes = Arc<Mutex<(Vec<u32>, bool)>>;

async fn note(Note(nth): Note, notes: Data<Notes>, cx: JobContext) -> Result<(), JobError> {
    {
        let (begun, runs) = &mut *notes.lock().unwrap();
        assert!(!std::mem::replace(runs, true), "two at once");
        begun.push(nth);
    }
    tokio::task::yield_now().await;
    notes.lock().unwrap().1 = false;
    if nth % 7 == 3 && cx.attempt() == 1 { Err(JobError::retry("once more")) } else { Ok(()) }
}

#[test_macros::actix]
async fn jobs_of_a_serial_key_run_one_after_another_on_any_node() {
    let folder = tempfile::tempdir().unwrap();
    let notes = Notes::default();
    let options = JobOptions::new().backoff(Duration::ZERO, Duration::ZERO);
    let with =
        |name| node(name, folder.path()).data(Notes::clone(&notes)).job_with(note, options.clone());
    let a = with("a").start().await.unwrap();
    let b = with("b").seeds(unless_unlinked([a.gossip_addr().to_string()])).start().await.unwrap();
    let nodes = [a, b];
    let mut tickets = Vec::new();
    for nth in 0..30 {
        let job = Enqueue::new(&Note(nth)).serial("account/42");
        tickets.push(nodes[nth as usize % 2].enqueue(job).await.unwrap());
    }
    for ticket in &tickets {
        assert_eq!(nodes[0].outcome(ticket).await, Ok(Outcome::Succeeded(())));
    }
    let twice = |nth| std::iter::repeat_n(nth, if nth % 7 == 3 { 2 } else { 1 });
    assert_eq!(notes.lock().unwrap().0, (0..30).flat_map(twice).collect::<Vec<_>>());
    shut_down(&nodes).await;
}

#[test_macros::actix]
async fn outcome_wait_times_out_and_fencing_token_grows_per_attempt() {
    #[derive(Serialize, Deserialize)]
    struct Tokens;
    impl Job for Tokens {
        const NAME: &'static str = "tokens";
        type Output = ();
    }
    let tokens = Arc::<Mutex<Vec<u64>>>::default();
    async fn attempt(
        _: Tokens,
        tokens: Data<Arc<Mutex<Vec<u64>>>>,
        cx: JobContext,
    ) -> Result<(), JobError> {
        tokens.lock().unwrap().push(cx.fencing_token());
        if cx.attempt() < 3 { Err(JobError::retry("again")) } else { Ok(()) }
    }
    let folder = tempfile::tempdir().unwrap();
    let options = JobOptions::new().backoff(Duration::ZERO, Duration::ZERO);
    let mesh = node("a", folder.path()).data(Arc::clone(&tokens)).job_with(attempt, options);
    let mesh = mesh.job_elsewhere::<Wait>().start().await.unwrap();
    let never = mesh.enqueue(Enqueue::new(&Wait)).await.unwrap();
    assert_eq!(mesh.outcome_within(&never, Duration::from_millis(10)).await, Ok(None));
    let ticket = mesh.enqueue(Enqueue::new(&Tokens)).await.unwrap();
    let outcome = mesh.outcome_within(&ticket, Duration::from_secs(60)).await;
    assert_eq!(outcome, Ok(Some(Outcome::Succeeded(()))));
    let tokens = tokens.lock().unwrap().clone();
    assert!(tokens.len() == 3 && tokens.is_sorted_by(|a, b| a < b), "{tokens:?}");
    shut_down(&[mesh]).await;
}
