//! The database of the mesh under test, and the faults that can be injected into it.

use std::fs::File;
use std::io::Write;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};
use std::{fs, thread};

use fastrand::Rng;
use meshwork::JobId;
use meshwork_test_support::postgres::proxy::Proxy;
use meshwork_test_support::{folder_in_memory, skip};
use nix::mount::{MntFlags, MsFlags, mount, umount2};
use nix::sched::{CloneFlags, unshare};
use tempfile::TempDir;

use super::ledger::Claim;
use super::node::LEASE;
use meshwork_test_support::postgres::Server;

/// Room on the small filesystem: more than any run needs, soon filled.
const DISK_MIB: u64 = 128;
const MIB: usize = 1 << 20;

/// Creates the table in which handlers count their runs.
pub(crate) const COUNTS: &str =
    "CREATE TABLE counts (job uuid PRIMARY KEY, count integer NOT NULL)";

/// How often the node that enqueues was told that the disk is full.
pub(crate) static REFUSED: AtomicU64 = AtomicU64::new(0);

/// What is done to a database, to its end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fault {
    /// Another program has the file to itself, for longer than a lease.
    Lock,
    /// No byte is free where the file is.
    FullDisk,
    /// The server stops, or crashes, and starts again.
    Restart,
    /// Somebody ends its sessions, again and again.
    Sessions,
    /// All connections are cut.
    Cut,
    /// Connections say nothing for a while, and are cut then.
    Silence,
}

/// A folder, with a filesystem of its own where this user may mount one.
pub(crate) struct Disk {
    folder: TempDir,
    is_mounted: bool,
}

pub(crate) enum Database {
    Sqlite { disk: Disk, folder: TempDir },
    Postgres { server: Server, proxy: Proxy, folder: TempDir },
}

impl Disk {
    fn new() -> Self {
        let (folder, flags) = (folder_in_memory(), MsFlags::empty());
        let size = format!("size={DISK_MIB}m");
        // In a mount namespace of its own, the mount disappears with the test however that ends.
        let private = MsFlags::MS_REC | MsFlags::MS_PRIVATE;
        let mounted = unshare(CloneFlags::CLONE_NEWNS)
            .and_then(|()| mount(None::<&str>, "/", None::<&str>, private, None::<&str>))
            .and_then(|()| {
                mount(Some("none"), folder.path(), Some("tmpfs"), flags, Some(size.as_str()))
            });
        if let Err(error) = mounted {
            skip(format_args!("filling a disk needs root, to mount a small one: {error}"));
        }
        Self { folder, is_mounted: mounted.is_ok() }
    }

    /// Leaves no byte free until somebody was refused for it, and a while longer.
    fn fill(&self, rng: &mut Rng) {
        let ballast = self.folder.path().join("ballast");
        let mut file = File::create(&ballast).unwrap();
        // A write takes what there is room for; what others give free meanwhile is taken too.
        for bytes in [vec![1; MIB], vec![1; 1]] {
            while file.write(&bytes).is_ok() {}
        }
        let (refused, began) = (REFUSED.load(Ordering::Relaxed), Instant::now());
        while REFUSED.load(Ordering::Relaxed) == refused && began.elapsed() < 2 * LEASE {
            let _ = file.write(&[1; 4_096]);
            thread::sleep(Duration::from_millis(5));
        }
        thread::sleep(LEASE.mul_f64(rng.f64()));
        fs::remove_file(ballast).unwrap();
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        if self.is_mounted {
            let _ = umount2(self.folder.path(), MntFlags::MNT_DETACH);
        }
    }
}

impl Database {
    pub(crate) fn sqlite() -> Self {
        Self::Sqlite { disk: Disk::new(), folder: folder_in_memory() }
    }

    pub(crate) fn postgres() -> Self {
        let server = Server::start(true);
        server.ask("postgres", COUNTS);
        server.ask("postgres", "CREATE TABLE step_effects (run text NOT NULL)");
        let proxy = Proxy::start_on_own_thread(server.port());
        Self::Postgres { server, proxy, folder: folder_in_memory() }
    }

    pub(crate) fn name(&self) -> &'static str {
        match self {
            Self::Sqlite { .. } => "SQLite",
            Self::Postgres { .. } => "PostgreSQL",
        }
    }

    /// Where the ledger is: beside the database, and not on its disk.
    pub(crate) fn ledger(&self) -> PathBuf {
        match self {
            Self::Sqlite { folder, .. } | Self::Postgres { folder, .. } => {
                folder.path().join("ledger")
            }
        }
    }

    /// As nodes are told, by way of what can cut them off.
    pub(crate) fn address(&self) -> String {
        match self {
            Self::Sqlite { disk, .. } => disk.folder.path().join("jobs.db").display().to_string(),
            Self::Postgres { proxy, .. } => proxy.url("postgres"),
        }
    }

    /// What can be done to it here.
    pub(crate) fn faults(&self) -> Vec<Fault> {
        match self {
            Self::Sqlite { disk, .. } if disk.is_mounted => vec![Fault::Lock, Fault::FullDisk],
            Self::Sqlite { .. } => vec![Fault::Lock],
            Self::Postgres { .. } => {
                vec![Fault::Restart, Fault::Sessions, Fault::Cut, Fault::Cut, Fault::Silence]
            }
        }
    }

    pub(crate) fn suffer(&self, fault: Fault, rng: &mut Rng) {
        match (self, fault) {
            (Self::Sqlite { disk, .. }, Fault::FullDisk) => disk.fill(rng),
            (Self::Sqlite { .. }, _) => {
                let other = rusqlite::Connection::open(self.address()).unwrap();
                other.busy_timeout(Duration::from_secs(10)).unwrap();
                if other.execute_batch("BEGIN EXCLUSIVE").is_ok() {
                    thread::sleep(LEASE.mul_f64(0.9 + rng.f64()));
                    let _ = other.execute_batch("COMMIT");
                }
            }
            (Self::Postgres { server, .. }, Fault::Restart) => {
                server.stop(rng.bool());
                thread::sleep(LEASE.mul_f64(rng.f64()));
                server.restart();
            }
            (Self::Postgres { server, .. }, Fault::Sessions) => {
                let sessions = "
                    SELECT pg_terminate_backend(pid) FROM pg_stat_activity
                    WHERE application_name = 'meshwork' AND random() < 0.5";
                for _ in 0..10 {
                    server.sql("postgres", sessions);
                    thread::sleep(Duration::from_millis(rng.u64(0..100)));
                }
            }
            (Self::Postgres { proxy, .. }, Fault::Silence) => {
                proxy.silence(LEASE.mul_f64(0.2 + rng.f64()));
            }
            (Self::Postgres { proxy, .. }, _) => proxy.cut(),
        }
    }

    /// Whether the run of a job under this claim was lost: the generation that had it is over, or it is on
    /// record that the run has failed.
    pub(crate) fn has_lost(&self, job: JobId, claim: &Claim) -> bool {
        let Claim { node, generation, token } = claim;
        let over = format!("nodes WHERE id = '{node}' AND (generation > {generation} OR reaped)");
        match self {
            Self::Sqlite { .. } => {
                let database = rusqlite::Connection::open(self.address()).unwrap();
                let count = format!("SELECT count(*) FROM {over}");
                database.query_row(&count, [], |row| row.get::<_, i64>(0)).unwrap() > 0
            }
            // A handler fails there with its transaction.
            Self::Postgres { server, .. } => {
                let failed =
                    format!("meshwork.attempt_errors WHERE job = '{job}' AND token = {token}");
                let lost = format!(
                    "SELECT (SELECT count(*) FROM meshwork.{over}), count(*) FROM {failed}"
                );
                server.ask("postgres", &lost) != "0|0"
            }
        }
    }
}
