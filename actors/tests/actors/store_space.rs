//! Tests that the SQLite store frees the disk space of deleted jobs and of its write-ahead log.

use std::path::Path;
use std::time::Duration;

use futures_util::future::join_all;
use meshwork_actors::runtime::fair::StartFair;
use meshwork_actors::store::messages::StoreHandle;
use meshwork_actors::store::sqlite::{Rewrite, SqliteOptions, SqliteStore, make_shrinkable};
use meshwork_protocol::job::{JobSpec, JobState};
use meshwork_protocol::store::*;
use rusqlite::Connection;

use meshwork_test_support::stores::*;

const MIB: u64 = 1 << 20;

fn bytes(path: &Path) -> u64 {
    path.metadata().unwrap().len()
}

/// Stores cancelled jobs of 1 MiB each, numbered from 1.
async fn fill(store: &StoreHandle, jobs: u64) {
    for n in 1..=jobs {
        let job = JobSpec { arguments: "1".repeat(MIB as usize).into(), ..spec(n) };
        insert(store, &owner("a", 1), vec![unclaimed(job, "a")]).await;
        ask(store, Cancel { jobs: vec![id(n)] }).await.unwrap();
    }
}

/// Deletes the cancelled jobs, and returns the number of `Shrink` requests needed to free their
/// disk space.
async fn prune(store: &StoreHandle) -> usize {
    let prune = Prune { state: JobState::Cancelled, age: Duration::ZERO, max: 99 };
    while ask(store, prune).await.unwrap() > 0 {}
    let mut steps = 1;
    while ask(store, Shrink).await.unwrap() {
        steps += 1;
    }
    steps
}

/// Starts a store on this thread. On another thread, its periodic reads could block a checkpoint.
fn start_here(path: &Path, options: &SqliteOptions) -> StoreHandle {
    StoreHandle::of(&SqliteStore::open(path, options).unwrap().start_fair().into_addr())
}

fn options() -> SqliteOptions {
    SqliteOptions { clock: TestClock::new().source(), ..SqliteOptions::default() }
}

#[test_macros::actix]
async fn the_file_shrinks_in_steps_while_another_process_uses_it() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("jobs.db");
    let [store, other] = [(); 2].map(|()| start_here(&path, &options()));
    let [a] = register(&other, ["a"]).await;
    fill(&store, 20).await;
    // This job's pages are at the end of the file, so shrinking has to move them.
    let kept = JobSpec { arguments: "2".repeat(100_000).into(), ..spec(0) };
    insert(&other, &a, vec![unclaimed(kept.clone(), "a")]).await;
    assert!(bytes(&path) > 10 * MIB);
    assert!(prune(&store).await >= 19, "a step returns 1 MiB");
    assert!(bytes(&path) < 2 * MIB, "{} bytes", bytes(&path));
    assert_eq!(*claim_due(&other, &a, 9).await[0].spec, kept);
    let check = "PRAGMA integrity_check";
    let check = Connection::open(&path).unwrap().query_row(check, [], |row| row.get(0));
    assert_eq!(check, Ok("ok".to_owned()));
}

#[test_macros::actix]
async fn large_deletion_is_complete_but_lets_other_writes_in() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("jobs.db");
    let store = start_here(&path, &options());
    let other = Connection::open(&path).unwrap();
    let left = || other.query_row("SELECT count(*) FROM jobs", [], |row| row.get::<_, u32>(0));
    for by_id in [false, true] {
        fill(&store, 40).await;
        let delete = async {
            if by_id {
                let jobs: Vec<_> = (1..=40).map(id).collect();
                assert_eq!(ask(&store, Delete { jobs: jobs.clone() }).await, Ok(jobs));
            } else {
                let prune = Prune { state: JobState::Cancelled, age: Duration::ZERO, max: 99 };
                assert_eq!(ask(&store, prune).await, Ok(40));
            }
        };
        let write = async {
            ask(&store, Cancel { jobs: vec![id(99)] }).await.unwrap();
            left().unwrap()
        };
        let ((), left_at_write) = futures_util::future::join(delete, write).await;
        assert!(left_at_write > 0, "the write has waited for the whole deletion");
        assert_eq!(left(), Ok(0));
    }
}

#[test_macros::actix]
async fn make_shrinkable_rewrites_an_old_file_only_if_the_file_is_not_in_use() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("jobs.db");
    let released = concat!(env!("CARGO_MANIFEST_DIR"), "/../tests/released/stores/sqlite-6.db");
    std::fs::write(&path, std::fs::read(released).unwrap()).unwrap();
    // With another connection open, the tables are upgraded but the file is not rewritten.
    let other = Connection::open(&path).unwrap();
    other.execute_batch("SELECT count(*) FROM jobs").unwrap();
    let (command, _first) = start_sqlite(&path, &options());
    drop(other);
    fill(&command, 8).await;
    let (node, _second) = start_sqlite(&path, &options());
    assert_eq!(prune(&node).await, 1);
    assert_eq!(make_shrinkable(&path, u64::MAX), Ok(Rewrite::InUse));
    let counts = ask(&command, CountJobs).await.unwrap();
    command.close().await;
    node.close().await;
    assert!(bytes(&path) > 8 * MIB);
    assert_eq!(make_shrinkable(&path, 1), Ok(Rewrite::TooLarge));

    let (node, _third) = start_sqlite(&path, &options());
    assert!(bytes(&path) < MIB, "{} bytes", bytes(&path));
    assert_eq!(ask(&node, CountJobs).await, Ok(counts));
    assert_eq!(make_shrinkable(&path, u64::MAX), Ok(Rewrite::NotNeeded));
    fill(&node, 8).await;
    assert!(prune(&node).await >= 7);
}

#[test_macros::actix]
async fn write_ahead_log_shrinks_after_a_long_read_without_waiting_for_the_reader() {
    let folder = tempfile::tempdir().unwrap();
    let (path, log) = (folder.path().join("jobs.db"), folder.path().join("jobs.db-wal"));
    // With this timeout, the test would hang if the store waited for the reader.
    let patient = SqliteOptions { busy_wait: Duration::from_secs(86_400), ..options() };
    let store = start_here(&path, &patient);
    let [a] = register(&store, ["a"]).await;
    let reader = Connection::open(&path).unwrap();
    reader.execute_batch("BEGIN; SELECT count(*) FROM jobs").unwrap();
    fill(&store, 30).await;
    assert!(bytes(&log) > 30 * MIB);
    reader.execute_batch("COMMIT").unwrap();
    for _ in 0..3 {
        renew(&store, &a).await.unwrap();
    }
    assert!(bytes(&log) < 20 * MIB, "{} bytes", bytes(&log));

    // A store checks whether it is idle at its first write, and then at intervals.
    let check_idle = async || {
        let other = start_here(&path, &patient);
        ask(&other, Cancel { jobs: vec![] }).await.unwrap();
        other.close().await;
    };
    reader.execute_batch("BEGIN; SELECT count(*) FROM jobs").unwrap();
    check_idle().await;
    reader.execute_batch("COMMIT").unwrap();
    check_idle().await;
    assert!(bytes(&log) <= MIB, "{} bytes", bytes(&log));
    assert_eq!(renew(&store, &a).await, Ok(vec![]));
}

#[test_macros::actix]
async fn wal_resets_while_several_processes_keep_writing() {
    let t = Subject::sqlite();
    let log = t.path().with_extension("db-wal");
    let write = async |writer: u64| {
        let ((store, arbiter), mut largest) = (start_sqlite(&t.path(), &options()), 0);
        for n in 0..150 {
            let job = JobSpec { arguments: "1".repeat(200_000).into(), ..spec(1_000 * writer + n) };
            insert(&store, &owner("a", 1), vec![unclaimed(job, "a")]).await;
            largest = largest.max(bytes(&log));
        }
        store.close().await;
        arbiter.stop();
        largest
    };
    let largest = join_all((0..4).map(write)).await;
    assert!(largest.iter().all(|it| *it < 100 * MIB), "of 120 MB, the log has held {largest:?}");
}
