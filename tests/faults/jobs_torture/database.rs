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

/// The size of the small filesystem: enough for any run, but quick to fill.
const DISK_MIB: u64 = 128;
const MIB: usize = 1 << 20;

/// Creates the table in which handlers count their runs.
pub(crate) const COUNTS: &str =
    "CREATE TABLE counts (job uuid PRIMARY KEY, count integer NOT NULL)";

/// How many times the enqueuing node got a "disk is full" error.
pub(crate) static REFUSED: AtomicU64 = AtomicU64::new(0);

/// A temporary fault of the database.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fault {
    /// Another program locks the file for longer than a lease term.
    Lock,
    /// The disk that holds the file is full.
    FullDisk,
    /// The server stops, or crashes, and starts again.
    Restart,
    /// The server's sessions are terminated repeatedly.
    Sessions,
    /// All connections are cut.
    Cut,
    /// Connections stall for a while, and are then cut.
    Silence,
}

/// A folder, backed by its own small filesystem if this user may mount one.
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
        // A private mount namespace makes the mount disappear with the test, even if the test is
        // killed.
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

    /// Keeps the disk full until an enqueue has failed or two lease terms have passed, and then for
    /// a random extra time.
    fn fill(&self, rng: &mut Rng) {
        let ballast = self.folder.path().join("ballast");
        let mut file = File::create(&ballast).unwrap();
        // Write until no byte is left. The loop below also fills any space that is freed later.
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

    /// Returns the path of the ledger, which is not on the database's disk.
    pub(crate) fn ledger(&self) -> PathBuf {
        match self {
            Self::Sqlite { folder, .. } | Self::Postgres { folder, .. } => {
                folder.path().join("ledger")
            }
        }
    }

    /// Returns the address that nodes connect to. For PostgreSQL, this is the proxy that injects
    /// faults.
    pub(crate) fn address(&self) -> String {
        match self {
            Self::Sqlite { disk, .. } => disk.folder.path().join("jobs.db").display().to_string(),
            Self::Postgres { proxy, .. } => proxy.url("postgres"),
        }
    }

    /// Returns the faults that can be injected into this database on this machine.
    pub(crate) fn faults(&self) -> Vec<Fault> {
        match self {
            Self::Sqlite { disk, .. } if disk.is_mounted => vec![Fault::Lock, Fault::FullDisk],
            Self::Sqlite { .. } => vec![Fault::Lock],
            Self::Postgres { .. } => {
                vec![Fault::Restart, Fault::Sessions, Fault::Cut, Fault::Cut, Fault::Silence]
            }
        }
    }

    pub(crate) fn inject(&self, fault: Fault, rng: &mut Rng) {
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

    /// Returns whether the job's run under this claim was lost: the claim's generation has ended,
    /// or an error is recorded for the run.
    pub(crate) fn has_lost(&self, job: JobId, claim: &Claim) -> bool {
        let Claim { node, generation, token } = claim;
        let over = format!("nodes WHERE id = '{node}' AND (generation > {generation} OR reaped)");
        match self {
            Self::Sqlite { .. } => {
                let database = rusqlite::Connection::open(self.address()).unwrap();
                let count = format!("SELECT count(*) FROM {over}");
                database.query_row(&count, [], |row| row.get::<_, i64>(0)).unwrap() > 0
            }
            // On PostgreSQL, a run also fails if its transaction does.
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
