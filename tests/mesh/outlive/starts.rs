//! Tests which jobs are charged an attempt after a shutdown or a crash, and the order in which jobs
//! start.

use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use meshwork::MeshBuilder;
use meshwork::admin::JobState;
use meshwork::prelude::*;
use meshwork_test_support::folder_in_memory;
use meshwork_test_support::wait::eventually;
use rustix::process::Signal;
use serde::{Deserialize, Serialize};
use tokio::sync::Semaphore;

use super::child::{ChildNode, Stuck, TERM, play_child, stuck};
use super::common::{join, node, shut_down, values, within};

/// State shared by a test's jobs: the semaphore that releases them, and their starts in order.
struct Gate {
    open: Semaphore,
    begun: Mutex<Vec<(u64, Instant)>>,
}

#[derive(Serialize, Deserialize)]
struct Gated {
    nth: u64,
    ms: u64,
}

impl Job for Gated {
    const NAME: &'static str = "gated";
    type Output = u32;
}

/// Sleeps for `ms` milliseconds, or waits for the gate if `ms` is 0.
async fn gated(job: Gated, gate: Data<Arc<Gate>>, cx: JobContext) -> Result<u32, JobError> {
    gate.begun.lock().unwrap().push((job.nth, Instant::now()));
    if job.ms == 0 {
        gate.open.acquire().await?.forget();
    } else {
        tokio::time::sleep(Duration::from_millis(job.ms)).await;
    }
    Ok(cx.attempt())
}

fn gate() -> Arc<Gate> {
    Arc::new(Gate { open: Semaphore::new(0), begun: Mutex::default() })
}

impl Gate {
    fn begun(&self) -> Vec<u64> {
        self.begun.lock().unwrap().iter().map(|(nth, _)| *nth).collect()
    }

    async fn until_begun(&self, count: usize) {
        within(async {
            while self.begun().len() < count {
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
        })
        .await;
    }
}

fn with(builder: MeshBuilder, gate: &Arc<Gate>) -> MeshBuilder {
    builder.data(Arc::clone(gate)).job(gated)
}

fn jobs(count: u64, ms: u64) -> Vec<Enqueue<Gated>> {
    (0..count).map(|nth| Enqueue::new(&Gated { nth, ms })).collect()
}

/// Returns the stored attempt counts of the running jobs, and those of the other jobs.
async fn attempts(mesh: &Mesh, tickets: &[Ticket<Gated>]) -> (Vec<u32>, Vec<u32>) {
    let rows = mesh.lookup(tickets.iter().map(Ticket::id).collect()).await.unwrap();
    let of = |running: bool| {
        let rows = rows.iter().filter(|row| (row.state == JobState::Running) == running);
        rows.map(|row| row.attempts).collect()
    };
    (of(true), of(false))
}

#[test_macros::actix]
async fn drain_starts_no_queued_job_and_consumes_no_attempt() {
    let folder = folder_in_memory();
    let first = gate();
    let mesh = with(node("one", folder.path()).slots(1), &first).start().await.unwrap();
    let tickets = mesh.enqueue_all(jobs(5, 0)).await.unwrap();
    first.until_begun(1).await;
    assert_eq!(attempts(&mesh, &tickets).await, (vec![1], vec![0; 4]));
    // Release the running job while the drain is waiting for it.
    let drain = mesh.shutdown(Duration::from_secs(30));
    let open = async {
        tokio::task::yield_now().await;
        first.open.add_permits(5);
    };
    let (report, ()) = within(futures_util::future::join(drain, open)).await;
    assert!(report.finished && report.retired, "{report:?}");
    assert_eq!((first.begun().len(), report.released), (1, 4));

    let second = gate();
    second.open.add_permits(5);
    let mesh = with(node("one", folder.path()), &second).start().await.unwrap();
    assert_eq!(values(&mesh, &tickets).await, [1; 5], "each has had one attempt");
    shut_down(&mesh).await;
}

#[test_macros::actix]
async fn drain_releases_jobs_whose_start_was_recorded_before_they_had_a_slot() {
    let folder = folder_in_memory();
    let first = gate();
    let mesh = with(node("one", folder.path()).slots(1), &first).start().await.unwrap();
    // After short jobs, the node records the start of further jobs before a slot is free.
    let warm = mesh.enqueue_all(jobs(50, 1)).await.unwrap();
    values(&mesh, &warm).await;
    let tickets = mesh.enqueue_all(jobs(5, 0)).await.unwrap();
    first.until_begun(51).await;
    let report = within(mesh.shutdown(Duration::from_millis(100))).await;
    assert!(!report.finished && report.retired, "{report:?}");
    assert_eq!(first.begun().len(), 51, "a drain begins nothing");

    let second = gate();
    second.open.add_permits(5);
    let mesh = with(node("one", folder.path()), &second).start().await.unwrap();
    assert_eq!(values(&mesh, &tickets).await, [1; 5], "the one that was cut off has not failed");
    shut_down(&mesh).await;
}

#[test_macros::actix]
async fn a_peer_takes_over_the_jobs_of_a_stopped_node_without_a_poll() {
    let (folder, first, second) = (folder_in_memory(), gate(), gate());
    let one = with(node("one", folder.path()), &first).start().await.unwrap();
    let tickets = one.enqueue_all(jobs(2, 0)).await.unwrap();
    first.until_begun(2).await;
    second.open.add_permits(2);
    let two = join(with(node("two", folder.path()), &second), &one).await;
    assert!(within(one.shutdown(Duration::ZERO)).await.retired);
    assert_eq!(values(&two, &tickets).await, [1, 1]);
    shut_down(&two).await;
}

#[test_macros::actix]
async fn killing_a_node_uses_an_attempt_only_for_its_running_jobs() {
    play_child();
    let folder = folder_in_memory();
    let front = node("front", folder.path()).slots(0).job_elsewhere::<Stuck>();
    let front = front.start().await.unwrap();
    let tickets = front.enqueue_all((0..5).map(|_| Enqueue::new(&Stuck))).await.unwrap();
    ChildNode::join(&front, folder.path(), 1, 1).await.kill();
    let two = node("two", folder.path()).job(stuck);
    let two = two.poll_interval(Duration::from_millis(50)).start().await.unwrap();
    let mut attempts = values(&front, &tickets).await;
    attempts.sort_unstable();
    assert_eq!(attempts, [1, 1, 1, 1, 2]);
    shut_down(&two).await;
    shut_down(&front).await;
}

#[test_macros::actix]
async fn job_whose_node_is_killed_in_its_last_attempt_is_reported_as_interrupted() {
    play_child();
    let folder = folder_in_memory();
    let front = node("front", folder.path()).slots(0).job_elsewhere::<Stuck>();
    let front = front.start().await.unwrap();
    let jobs = [Enqueue::new(&Stuck).at_most_once(), Enqueue::new(&Stuck).max_attempts(1)];
    let tickets = front.enqueue_all(jobs).await.unwrap();
    ChildNode::join(&front, folder.path(), 2, 2).await.kill();
    let two = node("two", folder.path()).job(stuck).start().await.unwrap();
    for ticket in &tickets {
        let Outcome::Interrupted { error, attempts: 1 } =
            within(front.outcome(ticket)).await.unwrap()
        else {
            panic!("it was begun again");
        };
        assert_eq!(error, "interrupted by the crash of its node, and has no attempt left");
    }
    let failed = || front.metrics().jobs_failed + two.metrics().jobs_failed;
    eventually("both jobs are counted", async || failed() == 2).await;
    shut_down(&two).await;
    shut_down(&front).await;
}

/// Pauses the child while it does not hold the write lock. Otherwise no process could write until
/// the child resumes.
pub(crate) fn stop_between_writes(child: &ChildNode, database: &Path) {
    let database = rusqlite::Connection::open(database).unwrap();
    // By default rusqlite waits 5 s for the lock, which is several lease terms.
    database.busy_timeout(Duration::ZERO).unwrap();
    loop {
        child.signal(Signal::STOP);
        // The signal takes effect later. Until then, the child could still take the write lock.
        child.await_stop();
        match database.execute_batch("BEGIN IMMEDIATE; ROLLBACK") {
            Ok(()) => return,
            Err(_) => child.signal(Signal::CONT),
        }
        std::thread::sleep(Duration::from_millis(1));
    }
}

#[test_macros::actix]
async fn killed_process_counts_as_crash_but_paused_one_does_not() {
    play_child();
    let folder = folder_in_memory();
    // This node reaps leases, but runs no jobs.
    let front = node("front", folder.path()).slots(0).lease_term(TERM).job_elsewhere::<Stuck>();
    let front = front.start().await.unwrap();
    let job = Enqueue::new(&Stuck).max_attempts(50);
    let ticket = front.enqueue(job).await.unwrap();
    let last_error = async || front.lookup(vec![ticket.id()]).await.unwrap()[0].last_error.clone();
    let mut child = ChildNode::start(folder.path(), 1, 1);
    for _ in 0..4 {
        stop_between_writes(&child, &folder.path().join("jobs.db"));
        within(async {
            while front.lookup(vec![ticket.id()]).await.unwrap()[0].state == JobState::Running {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        })
        .await;
        let said = last_error().await.unwrap();
        assert_eq!(said, "interrupted by the expiry of its node's lease");
        child.signal(Signal::CONT);
        child.await_line("begun ");
    }
    // Each kill ends in a lease expiry. The first two make the job a crash suspect, and the next
    // three use up its crash budget.
    for deaths in 1..=5 {
        child.kill();
        within(async {
            while front.lookup(vec![ticket.id()]).await.unwrap()[0].state == JobState::Running {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        })
        .await;
        child = ChildNode::start(folder.path(), 1, usize::from(deaths < 5));
    }
    let outcome = within(front.outcome(&ticket)).await.unwrap();
    let error = outcome.into_result().unwrap_err().to_string();
    assert!(error.contains("interrupted by the crash of its node 3 times"), "{error}");
    child.kill();
    shut_down(&front).await;
}

/// The simulator also checks this while the backlog's jobs keep finishing, in
/// `urgent_job_overtakes_a_backlog_whichever_node_accepts_it`.
#[test_macros::actix]
async fn urgent_job_gets_the_next_free_slot_whichever_node_enqueued_it() {
    for is_local in [true, false] {
        let (folder, gate) = (folder_in_memory(), gate());
        let mesh = with(node("one", folder.path()).slots(2), &gate).start().await.unwrap();
        let front = node("front", folder.path()).slots(0).job_elsewhere::<Gated>();
        let front = join(front, &mesh).await;
        let tickets = mesh.enqueue_all(jobs(500, 0)).await.unwrap();
        gate.until_begun(2).await;

        let urgent = Enqueue::new(&Gated { nth: 1_000, ms: 0 }).priority(100);
        let urgent = if is_local { &mesh } else { &front }.enqueue(urgent).await.unwrap();
        eventually("the busy node claims the job", async || {
            mesh.lookup(vec![urgent.id()]).await.unwrap()[0].state != JobState::Queued
        })
        .await;
        // Cancel an unrelated job, only to wait until the urgent job is in the deque. The store
        // replies to the cancellation after it has replied to the claim.
        assert_eq!(mesh.cancel_all(vec![tickets[499].id()]).await.unwrap().len(), 1);
        gate.open.add_permits(1);
        gate.until_begun(3).await;
        assert_eq!(gate.begun()[2..], [1_000], "local: {is_local}");
        for mesh in [front, mesh] {
            mesh.shutdown(Duration::ZERO).await;
        }
    }
}

#[test_macros::actix]
async fn job_with_a_short_delay_starts_without_waiting_for_a_poll() {
    let folder = folder_in_memory();
    let gate = gate();
    gate.open.add_permits(9);
    let mesh = with(node("one", folder.path()), &gate).start().await.unwrap();
    let delay = Duration::from_millis(50);
    let mut worst = Duration::ZERO;
    for nth in 0..5 {
        let enqueued = Instant::now();
        let job = Enqueue::new(&Gated { nth, ms: 1 }).run_after(delay);
        let ticket = mesh.enqueue(job).await.unwrap();
        let accepted = Instant::now();
        within(mesh.outcome(&ticket)).await.unwrap().into_result().unwrap();
        let (_, begun) = *gate.begun.lock().unwrap().last().unwrap();
        assert!(begun - enqueued >= delay, "{:?}", begun - enqueued);
        worst = worst.max((begun - accepted).saturating_sub(delay));
    }
    println!("begun {worst:?} after its time at the latest");

    #[derive(Serialize, Deserialize)]
    struct Flaky;
    impl Job for Flaky {
        const NAME: &'static str = "flaky";
        type Output = u32;
    }
    async fn flaky(_: Flaky, cx: JobContext) -> Result<u32, JobError> {
        if cx.attempt() < 3 { Err(JobError::retry("not yet")) } else { Ok(cx.attempt()) }
    }
    let two = node("two", folder.path()).job(flaky);
    let two = join(two, &mesh).await;
    let began = Instant::now();
    let backoff = Duration::from_millis(100);
    let job = Enqueue::new(&Flaky).backoff(backoff, backoff);
    let ticket = two.enqueue(job).await.unwrap();
    assert_eq!(values(&two, &[ticket]).await, [3]);
    println!("three attempts and two pauses of 100 ms took {:?}", began.elapsed());
    shut_down(&two).await;
    shut_down(&mesh).await;
}
