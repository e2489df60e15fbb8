//! Tests recovery from a store outage that lasts several lease terms.

use std::assert_matches;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use meshwork::prelude::*;
use meshwork_test_support::{folder_in_memory, sized};
use serde::{Deserialize, Serialize};

use super::common::{node, shut_down, values, within};

/// A job that sleeps for `ms` milliseconds, so that a store outage can interrupt it.
#[derive(Serialize, Deserialize)]
struct Counted {
    ms: u64,
}

impl Job for Counted {
    const NAME: &'static str = "counted";
    type Output = u32;
}

/// Fails its first attempt. The second counts the start, and returns the attempt number. Both take
/// equally long, because a node starts more jobs ahead if earlier ones were shorter.
async fn counted(
    Counted { ms }: Counted,
    begun: Data<Arc<AtomicU32>>,
    cx: JobContext,
) -> Result<u32, JobError> {
    let is_first = cx.attempt() == 1;
    begun.fetch_add(u32::from(!is_first), Ordering::Relaxed);
    tokio::time::sleep(Duration::from_millis(ms)).await;
    if is_first { Err(JobError::retry("not yet")) } else { Ok(cx.attempt()) }
}

#[test_macros::actix]
async fn store_outage_prevents_starts_and_consumes_no_attempts() {
    const SLOTS: usize = 4;
    const JOBS: u32 = 60;
    let folder = folder_in_memory();
    let begun = Arc::new(AtomicU32::default());
    let mesh = node("one", folder.path())
        .slots(SLOTS)
        .lease_term(Duration::from_secs(1))
        .poll_interval(Duration::from_millis(50))
        .data(begun.clone())
        .job_with(counted, JobOptions::new().backoff_by(|_| Duration::ZERO))
        .start()
        .await
        .unwrap();
    let jobs = (0..JOBS).map(|_| Enqueue::new(&Counted { ms: 30 }).max_attempts(2));
    let tickets = mesh.enqueue_all(jobs).await.unwrap();
    within(async {
        while begun.load(Ordering::Relaxed) < 8 {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    })
    .await;

    let other = rusqlite::Connection::open(folder.path().join("jobs.db")).unwrap();
    other.busy_timeout(Duration::from_secs(10)).unwrap();
    other.execute_batch("BEGIN IMMEDIATE").unwrap();
    let at_lock = begun.load(Ordering::Relaxed);
    // This includes jobs that have returned, if their completions missed the last commit.
    let running = "SELECT count(*) FROM job WHERE state = 'running'";
    let running: u32 = other.query_row(running, [], |row| row.get(0)).unwrap();
    within(async {
        while mesh.metrics().leases_lost < 1 {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    })
    .await;
    let at_loss = begun.load(Ordering::Relaxed);
    assert!(at_loss - at_lock <= 2 * SLOTS as u32, "{} began in the outage", at_loss - at_lock);
    tokio::time::sleep(Duration::from_millis(sized(500, 3_000))).await;
    assert_eq!(begun.load(Ordering::Relaxed), at_loss, "no handler begins without a lease");
    other.execute_batch("COMMIT").unwrap();

    // Each job succeeds on its last attempt, because attempts aborted by lease expiry do not count.
    assert_eq!(values(&mesh, &tickets).await, [2; JOBS as usize]);
    let again = begun.load(Ordering::Relaxed) - JOBS;
    println!("{again} of {JOBS} jobs began twice, on {SLOTS} slots");
    assert!(again <= running, "{again} began again, but only {running} were running");
    shut_down(&mesh).await;
}

/// A job with arguments of the maximum size.
#[derive(Serialize, Deserialize)]
struct Large(String);

impl Job for Large {
    const NAME: &'static str = "large";
    type Output = ();
}

#[test_macros::actix]
async fn stalled_store_rejects_enqueues_once_too_many_are_waiting() {
    const CALLERS: usize = 100;
    // The number of enqueues that can wait for the store, with 64 MiB of arguments in total.
    const WAITING: usize = 64;
    let folder = folder_in_memory();
    // Use long timeouts, so that no request fails while the store is locked.
    let mesh = node("one", folder.path())
        .lease_term(Duration::from_secs(90))
        .busy_wait(Duration::from_secs(30))
        .job_elsewhere::<Large>()
        .start()
        .await
        .unwrap();
    let other = rusqlite::Connection::open(folder.path().join("jobs.db")).unwrap();
    other.busy_timeout(Duration::from_secs(10)).unwrap();
    other.execute_batch("BEGIN IMMEDIATE").unwrap();

    let job = Large("l".repeat((1 << 20) - 2));
    let callers = (0..CALLERS).map(|_| mesh.enqueue(Enqueue::new(&job)));
    let mut callers: FuturesUnordered<_> = callers.collect();
    for _ in WAITING..CALLERS {
        let refused = within(callers.next()).await.unwrap().unwrap_err();
        assert_matches!(refused, EnqueueError::Busy { waiting: WAITING, .. }, "{refused}");
        assert!(refused.retry_after() > Some(Duration::ZERO), "{refused}");
    }
    other.execute_batch("COMMIT").unwrap();

    let accepted = callers.map(|accepted| accepted.unwrap().id().to_string());
    let mut accepted: Vec<String> = within(accepted.collect()).await;
    accepted.sort();
    let mut stored = other.prepare("SELECT id FROM job ORDER BY id").unwrap();
    let stored = stored.query_map([], |row| row.get(0)).unwrap();
    assert_eq!(stored.collect::<Result<Vec<String>, _>>().unwrap(), accepted);
    assert_eq!(accepted.len(), WAITING);
    shut_down(&mesh).await;
}
