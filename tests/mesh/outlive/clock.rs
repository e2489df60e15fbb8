//! Tests changes to the wall-clock time while jobs are waiting.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use meshwork::prelude::*;
use meshwork::stores::{SqliteOptions, StoreClock};
use serde::{Deserialize, Serialize};

use super::common::{node, shut_down, values};

const HOUR_MS: i64 = 3_600_000;

/// A job that fails until attempt number `attempts`, and then returns that number.
#[derive(Serialize, Deserialize)]
struct Late {
    attempts: u32,
}

impl Job for Late {
    const NAME: &'static str = "late";
    type Output = u32;
}

async fn late(Late { attempts }: Late, cx: JobContext) -> Result<u32, JobError> {
    if cx.attempt() < attempts { Err(JobError::retry("not yet")) } else { Ok(cx.attempt()) }
}

/// The offset applied to the wall clock, in milliseconds.
#[derive(Clone, Default)]
struct Shift(Arc<AtomicI64>);

impl Shift {
    fn set(&self, ms: i64) {
        self.0.store(ms, Ordering::Relaxed);
    }

    fn unix_ms(&self) -> u64 {
        let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap();
        u64::try_from(since.as_millis())
            .unwrap()
            .saturating_add_signed(self.0.load(Ordering::Relaxed))
    }
}

async fn start(folder: &Path, shift: &Shift) -> Mesh {
    let (shift, began) = (shift.clone(), Instant::now());
    // A monotonic clock that starts at one hour, and is not affected by the offset.
    let uptime_ms = move || 3_600_000 + u64::try_from(began.elapsed().as_millis()).unwrap();
    let clock = StoreClock::new(move || shift.unix_ms(), uptime_ms);
    let options = SqliteOptions { clock, ..SqliteOptions::default() };
    let store = Store::sqlite_with(folder.join("jobs.db"), options);
    node("one", folder).store(store).job(late).start().await.unwrap()
}

#[test_macros::actix]
async fn delay_is_unaffected_by_wall_clock_changes() {
    for step_ms in [-HOUR_MS, HOUR_MS] {
        let folder = tempfile::tempdir().unwrap();
        let shift = Shift::default();
        let mesh = start(folder.path(), &shift).await;
        let delay = Duration::from_millis(500);
        let since = Instant::now();
        let delayed = Enqueue::new(&Late { attempts: 1 }).run_after(delay);
        let delayed = mesh.enqueue(delayed).await.unwrap();
        let again = Enqueue::new(&Late { attempts: 2 }).backoff(delay, delay);
        let again = mesh.enqueue(again).await.unwrap();
        while mesh.lookup(vec![again.id()]).await.unwrap()[0].last_error.is_none() {}
        shift.set(step_ms);
        // Only the node's timers can start these jobs in time: the node polls every ten minutes,
        // and this wait times out after one minute.
        assert_eq!(values(&mesh, &[delayed, again]).await, [1, 2]);
        assert!(since.elapsed() >= delay, "after {:?}, by {step_ms} ms", since.elapsed());
        shut_down(&mesh).await;
    }
}

#[test_macros::actix]
async fn run_at_follows_wall_clock_changes() {
    let folder = tempfile::tempdir().unwrap();
    let shift = Shift::default();
    let mesh = start(folder.path(), &shift).await;
    let in_an_hour = SystemTime::now() + Duration::from_secs(3_600);
    let job = Enqueue::new(&Late { attempts: 1 }).run_at(in_an_hour);
    let ticket = mesh.enqueue(job).await.unwrap();
    shift.set(HOUR_MS + 1_000);
    // A new job makes the node check the store, where it finds that the first job is due.
    let nudge = Enqueue::new(&Late { attempts: 1 }).run_after(Duration::from_millis(10));
    mesh.enqueue(nudge).await.unwrap();
    assert_eq!(values(&mesh, &[ticket]).await, [1]);
    shut_down(&mesh).await;
}
