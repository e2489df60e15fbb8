//! Tests removing a database while nodes are using it.

use std::assert_matches;
use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use meshwork::prelude::*;
use meshwork::stores::{SqliteOptions, StoreClock};
use meshwork::{EnqueueError, StopReason, StoreError};
use rusqlite::backup::Progress;
use rusqlite::{Connection, MAIN_DB};
use serde::{Deserialize, Serialize};

use super::common::{node, shut_down, values, within};

#[derive(Serialize, Deserialize)]
struct Work;

impl Job for Work {
    const NAME: &'static str = "work";
    type Output = ();
}

async fn work(_: Work) -> Result<(), JobError> {
    Ok(())
}

/// Like [`stops_in`], but uses a new folder.
async fn stops_after(inject_fault: impl FnOnce(&Path)) -> String {
    let outer = tempfile::tempdir().unwrap();
    let folder = outer.path().join("of-the-mesh");
    fs::create_dir(&folder).unwrap();
    stops_in(&folder, &[], inject_fault).await
}

/// Asserts that a node rejects jobs and stops after `inject_fault`, and returns the reason why it
/// stopped. The functions in `before` run first, each followed by a few jobs and a short delay.
async fn stops_in(
    folder: &Path,
    before: &[&dyn Fn(&Path)],
    inject_fault: impl FnOnce(&Path),
) -> String {
    // This clock runs 1,000 times as fast as real time, so the store's periodic checks run between
    // any two jobs.
    let began = Instant::now();
    let uptime_ms = move || 3_600_000 + u64::try_from(began.elapsed().as_micros()).unwrap();
    let clock = StoreClock::new(|| 1_000_000_000_000, uptime_ms);
    let options = SqliteOptions { clock, ..SqliteOptions::default() };
    let store = Store::sqlite_with(folder.join("jobs.db"), options);
    let mesh = node("one", folder).store(store).job(work).lease_term(Duration::from_secs(2));
    let mesh = mesh.start().await.unwrap();
    let run = async || {
        for _ in 0..3 {
            let ticket = mesh.enqueue(Enqueue::new(&Work)).await.unwrap();
            values(&mesh, &[ticket]).await;
            tokio::time::sleep(Duration::from_millis(11)).await;
        }
    };
    run().await;
    for step in before {
        step(folder);
        run().await;
    }
    inject_fault(folder);
    // No job may be acknowledged after the database file is gone.
    let refused = mesh.enqueue(Enqueue::new(&Work)).await.unwrap_err();
    // A lease renewal may have detected the loss first, and stopped the node.
    let is_stopping =
        matches!(refused, EnqueueError::Stopping | EnqueueError::Store(StoreError::Stopped));
    assert!(
        is_stopping || matches!(refused, EnqueueError::Store(StoreError::Gone(_))),
        "{refused}"
    );
    match within(mesh.stopped()).await {
        StopReason::StoreGone { reason } => reason,
        other => panic!("it stopped because {other}"),
    }
}

#[test_macros::actix]
async fn node_rejects_jobs_and_stops_if_database_is_removed() {
    let deleted = stops_after(|folder| fs::remove_file(folder.join("jobs.db")).unwrap()).await;
    assert!(deleted.contains("jobs.db was removed or moved"), "{deleted}");
    let moved =
        |folder: &Path| fs::rename(folder.join("jobs.db"), folder.join("other.db")).unwrap();
    assert!(stops_after(moved).await.contains("removed or moved"));
    let replaced = |folder: &Path| {
        fs::copy(folder.join("jobs.db"), folder.join("backup")).unwrap();
        fs::rename(folder.join("backup"), folder.join("jobs.db")).unwrap();
    };
    assert!(stops_after(replaced).await.contains("replaced by another file"));
    let log = |folder: &Path| fs::remove_file(folder.join("jobs.db-wal")).unwrap();
    assert!(stops_after(log).await.contains("jobs.db-wal was removed or moved"));
    let index = |folder: &Path| fs::remove_file(folder.join("jobs.db-shm")).unwrap();
    assert!(stops_after(index).await.contains("jobs.db-shm was removed or moved"));
    let all = |folder: &Path| fs::rename(folder, folder.with_file_name("elsewhere")).unwrap();
    assert!(stops_after(all).await.contains("removed or moved"));
}

/// Checkpoints the write-ahead log, as every process of a mesh does periodically.
fn checkpoint(folder: &Path) {
    let database = Connection::open(folder.join("jobs.db")).unwrap();
    database.query_row("PRAGMA wal_checkpoint(PASSIVE)", [], |_| Ok(())).unwrap();
}

/// Copies a file with `cp`, which overwrites an existing file in place. This needs another process,
/// because closing a file releases all of this process's locks on it.
fn cp(from: &Path, to: &Path) {
    assert!(Command::new("cp").arg(from).arg(to).status().unwrap().success());
}

fn write_over(path: &Path, bytes: &[u8]) {
    let source = path.with_extension("bytes");
    fs::write(&source, bytes).unwrap();
    cp(&source, path);
}

#[test_macros::actix]
async fn node_rejects_jobs_and_stops_if_database_is_overwritten() {
    let over = "was overwritten while it was in use";
    let emptied = stops_after(|folder| write_over(&folder.join("jobs.db"), b"")).await;
    assert!(emptied.contains(over) && emptied.contains("jobs.db"), "{emptied}");
    let garbage = |folder: &Path| write_over(&folder.join("jobs.db"), &[b'?'; 1 << 16]);
    assert!(stops_after(garbage).await.contains(over));
    let log = |folder: &Path| write_over(&folder.join("jobs.db-wal"), &[0; 1 << 16]);
    assert!(stops_after(log).await.contains("jobs.db-wal was overwritten"));

    let folder = tempfile::tempdir().unwrap();
    let backup = folder.path().join("backup");
    let copy = |folder: &Path| {
        checkpoint(folder);
        cp(&folder.join("jobs.db"), &backup);
    };
    let restore = |folder: &Path| cp(&backup, &folder.join("jobs.db"));
    let reason = stops_in(folder.path(), &[&copy, &checkpoint], restore).await;
    assert!(reason.contains(over), "{reason}");
}

#[test_macros::actix]
async fn node_rejects_jobs_and_stops_if_backup_is_restored() {
    let folder = tempfile::tempdir().unwrap();
    let backup = folder.path().join("backup");
    let copy = |folder: &Path| {
        let database = Connection::open(folder.join("jobs.db")).unwrap();
        database.backup(MAIN_DB, &backup, None::<fn(Progress)>).unwrap();
    };
    let restore = |folder: &Path| {
        let mut database = Connection::open(folder.join("jobs.db")).unwrap();
        database.busy_timeout(Duration::from_secs(10)).unwrap();
        database.restore(MAIN_DB, &backup, None::<fn(Progress)>).unwrap();
    };
    let reason = stops_in(folder.path(), &[&copy], restore).await;
    assert!(reason.contains("was restored from an older copy"), "{reason}");
    // A new node can run on the restored database.
    let mesh = node("one", folder.path()).job(work).start().await.unwrap();
    let ticket = mesh.enqueue(Enqueue::new(&Work)).await.unwrap();
    values(&mesh, &[ticket]).await;
    shut_down(&mesh).await;
}

#[cfg(target_os = "linux")]
#[test_macros::actix]
async fn node_rejects_jobs_and_stops_if_file_system_is_unmounted() {
    use nix::mount::{MntFlags, MsFlags, mount, umount2};

    let folder = tempfile::tempdir().unwrap();
    let mounted = mount(Some("none"), folder.path(), Some("tmpfs"), MsFlags::empty(), None::<&str>);
    if let Err(error) = mounted {
        meshwork_test_support::skip(format_args!("mounting a tmpfs needs root: {error}"));
        return;
    }
    // Unmount lazily, because the file system is in use.
    let unmount = |folder: &Path| umount2(folder, MntFlags::MNT_DETACH).unwrap();
    let reason = stops_in(folder.path(), &[], unmount).await;
    assert!(reason.contains("jobs.db was removed or moved"), "{reason}");
}

#[test_macros::actix]
async fn node_on_recreated_database_cannot_join_old_mesh() {
    let folder = tempfile::tempdir().unwrap();
    let one = node("one", folder.path()).job(work).start().await.unwrap();
    for file in ["jobs.db", "jobs.db-wal", "jobs.db-shm"] {
        fs::remove_file(folder.path().join(file)).unwrap();
    }
    let seed = one.gossip_addr().to_string();
    // The new node is rejected, or starts alone if the old node has already detected the removal
    // and stopped.
    match node("two", folder.path()).seed(seed).start().await {
        Err(error) => assert!(error.to_string().contains("another store"), "{error}"),
        Ok(two) => {
            assert!(!two.joining().joined);
            assert_eq!(two.members().present().count(), 1);
            shut_down(&two).await;
        }
    }
    assert_matches!(within(one.stopped()).await, StopReason::StoreGone { .. });
}

#[test_macros::actix]
async fn invalid_database_file_is_reported() {
    let folder = tempfile::tempdir().unwrap();
    let fresh = node("one", folder.path()).start().await.unwrap();
    shut_down(&fresh).await;
    let path = folder.path().join("jobs.db");
    let database = Connection::open(&path).unwrap();
    database.execute_batch("PRAGMA user_version = 0").unwrap();
    drop(database);
    let error = node("one", folder.path()).start().await.unwrap_err().to_string();
    assert!(error.contains("its version is 0") && !error.contains("CREATE TABLE"), "{error}");
    let null = Mesh::builder("one").store(Store::sqlite("/dev/null")).start().await.unwrap_err();
    assert!(null.to_string().contains("not a regular file"), "{null}");
}
