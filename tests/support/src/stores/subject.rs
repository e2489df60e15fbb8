//! A store under test, with a clock that the test controls.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, LazyLock, OnceLock};
use std::time::Duration;

use actix::prelude::*;
use meshwork_actors::admin::Admin;
use meshwork_actors::runtime::fair::StartFair;
use meshwork_actors::store::StoreClock;
use meshwork_actors::store::memory::MemoryStore;
use meshwork_actors::store::messages::StoreHandle;
use meshwork_actors::store::postgres::{PostgresOptions, PostgresStore};
use meshwork_actors::store::sqlite::{SqliteOptions, SqliteStore};
use meshwork_protocol::store::CrashRule;

use crate::postgres::Server;

/// The time at which every test starts, in milliseconds since the Unix epoch.
pub const START_MS: u64 = 1_700_000_000_000;

/// A pair of clocks that move only when the test moves them.
#[derive(Clone, Debug)]
pub struct TestClock {
    unix_ms: Arc<AtomicU64>,
    uptime_ms: Arc<AtomicU64>,
    /// The file from which a PostgreSQL server reads the time.
    file: Arc<OnceLock<PathBuf>>,
}

const UPTIME_MS: u64 = 5_000;

impl Default for TestClock {
    fn default() -> Self {
        Self::new()
    }
}

impl TestClock {
    pub fn new() -> Self {
        let at = |ms| Arc::new(AtomicU64::new(ms));
        Self { unix_ms: at(START_MS), uptime_ms: at(UPTIME_MS), file: Arc::default() }
    }

    /// Mirrors the time to the file at `path` from now on.
    fn write_to(&self, path: PathBuf) {
        self.file.set(path).unwrap();
        self.write();
    }

    fn write(&self) {
        if let Some(path) = self.file.get() {
            let unix_ms = self.unix_ms.load(Ordering::Relaxed);
            let monotonic_ms = START_MS + self.uptime_ms.load(Ordering::Relaxed) - UPTIME_MS;
            // Replace the file atomically, because the server may read it at any moment.
            let new = path.with_extension("new");
            fs::write(&new, format!("{unix_ms} {monotonic_ms}")).unwrap();
            fs::rename(new, path).unwrap();
        }
    }

    /// Advances both clocks.
    pub fn advance(&self, by: Duration) {
        self.uptime_ms.fetch_add(by.as_millis() as u64, Ordering::Relaxed);
        self.unix_ms.fetch_add(by.as_millis() as u64, Ordering::Relaxed);
        self.write();
    }

    /// Shifts only the wall clock by this many milliseconds.
    pub fn shift_wall_clock(&self, by_ms: i64) {
        let set = |unix_ms: u64| Some(unix_ms.saturating_add_signed(by_ms));
        self.unix_ms.try_update(Ordering::Relaxed, Ordering::Relaxed, set).unwrap();
        self.write();
    }

    pub fn source(&self) -> StoreClock {
        let Self { unix_ms, uptime_ms, .. } = self.clone();
        let read = |clock: Arc<AtomicU64>| move || clock.load(Ordering::Relaxed);
        StoreClock::new(read(unix_ms), read(uptime_ms))
    }
}

/// A store under test.
pub struct Subject {
    pub store: StoreHandle,
    pub clock: TestClock,
    folder: Option<tempfile::TempDir>,
    arbiter: Option<Arbiter>,
}

impl Subject {
    pub fn admin(&self) -> Admin<'_> {
        Admin::new(&self.store, None)
    }

    pub fn memory() -> Self {
        Self::memory_with(CrashRule::default())
    }

    pub fn memory_with(crash_rule: CrashRule) -> Self {
        let clock = TestClock::new();
        let store = MemoryStore::new(clock.source(), crash_rule).start_fair().into_addr();
        Self { store: StoreHandle::of(&store), clock, folder: None, arbiter: None }
    }

    pub fn sqlite() -> Self {
        Self::sqlite_with(CrashRule::default())
    }

    pub fn sqlite_with(crash_rule: CrashRule) -> Self {
        let clock = TestClock::new();
        let folder = tempfile::tempdir().unwrap();
        let options =
            SqliteOptions { clock: clock.source(), crash_rule, ..SqliteOptions::default() };
        let (store, arbiter) = start_sqlite(&folder.path().join("jobs.db"), &options);
        Self { store, clock, folder: Some(folder), arbiter: Some(arbiter) }
    }

    /// Opens a store in a file that is shared with an application, so that all of its names are
    /// prefixed.
    pub fn sqlite_shared() -> Self {
        let clock = TestClock::new();
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("jobs.db");
        let options = SqliteOptions { clock: clock.source(), ..SqliteOptions::default() };
        SqliteStore::open_shared(&path, &options).unwrap();
        let (store, arbiter) = start_sqlite(&path, &options);
        Self { store, clock, folder: Some(folder), arbiter: Some(arbiter) }
    }

    pub async fn postgres() -> Self {
        Self::postgres_with(CrashRule::default()).await
    }

    pub async fn postgres_with(crash_rule: CrashRule) -> Self {
        static NEXT: AtomicU64 = AtomicU64::new(0);
        let database = format!("t{}", NEXT.fetch_add(1, Ordering::Relaxed));
        let server = postgres_template().await;
        server.create(&database, Some(TEMPLATE));
        // A store handle may outlive its `Subject`, so the database is dropped only when the
        // runtime stops.
        let guard = DatabaseGuard(database.clone());
        actix::spawn(async move {
            let _guard = guard;
            std::future::pending::<()>().await;
        });
        let clock = TestClock::new();
        clock.write_to(server.folder().join(&database));
        let mut options = PostgresOptions::new(&server.url(&database)).unwrap();
        options.crash_rule = crash_rule;
        let store = PostgresStore::open(options).await.unwrap();
        let store = StoreHandle::of(&store.start_fair().into_addr());
        Self { store, clock, folder: None, arbiter: None }
    }

    /// Returns the database name of a PostgreSQL store.
    pub fn database(&self) -> String {
        let path = self.clock.file.get().expect("a store in PostgreSQL");
        path.file_name().unwrap().to_str().unwrap().to_owned()
    }

    /// Returns the file path of a SQLite store.
    pub fn path(&self) -> PathBuf {
        self.folder.as_ref().expect("a store with a file").path().join("jobs.db")
    }
}

impl Drop for Subject {
    fn drop(&mut self) {
        if let Some(arbiter) = self.arbiter.take() {
            arbiter.stop();
            let _ = arbiter.join();
        }
    }
}

/// The PostgreSQL server that this test binary uses.
///
/// It holds hundreds of databases, so it skips work that it would repeat for each: autovacuum's
/// visit every minute, and the check of each function that a migration creates. Tests with their
/// own servers keep both.
pub static SERVER: LazyLock<Server> = LazyLock::new(|| {
    let server = Server::start(false);
    #[cfg(unix)]
    server.set(&[("autovacuum_naptime", "1d"), ("check_function_bodies", "off")]);
    server
});

/// Drops a database of [`SERVER`]. A full run would otherwise leave gigabytes to write and delete.
struct DatabaseGuard(String);

impl Drop for DatabaseGuard {
    fn drop(&mut self) {
        let statement = format!("DROP DATABASE {} WITH (FORCE)", self.0);
        // The statement waits for a checkpoint, so it runs in the background.
        std::thread::spawn(move || SERVER.ask("postgres", &statement));
    }
}

const TEMPLATE: &str = "with_test_clock";

/// Returns the server, after creating the template database. Each copy of the template reads its
/// clock from a file with the copy's name.
async fn postgres_template() -> &'static Server {
    static MADE: tokio::sync::OnceCell<()> = tokio::sync::OnceCell::const_new();
    let server = &*SERVER;
    let make = async || {
        server.create(TEMPLATE, None);
        let options = PostgresOptions::new(&server.url(TEMPLATE)).unwrap();
        PostgresStore::open(options).await.unwrap();
        let clock = format!(
            "CREATE OR REPLACE FUNCTION meshwork.unix_ms() RETURNS bigint LANGUAGE sql VOLATILE AS $$
                SELECT split_part(pg_read_file('{0}/' || current_database()), ' ', 1)::bigint
             $$;
             CREATE OR REPLACE FUNCTION meshwork.steady_ms(unix_ms bigint) RETURNS bigint LANGUAGE sql VOLATILE AS $$
                SELECT split_part(pg_read_file('{0}/' || current_database()), ' ', 2)::bigint
             $$",
            server.folder().display()
        );
        server.ask(TEMPLATE, &clock);
        // A database cannot be copied while it has connections, and closed ones take a moment to
        // disappear.
        server.ask("postgres", &format!("ALTER DATABASE {TEMPLATE} ALLOW_CONNECTIONS false"));
        let there = format!(
            "SELECT count(pg_terminate_backend(pid)) FROM pg_stat_activity WHERE datname = '{TEMPLATE}'"
        );
        assert!((0..1_000).any(|_| server.ask("postgres", &there) == "0"), "somebody stays");
    };
    MADE.get_or_init(make).await;
    server
}

/// Starts a SQLite store on an arbiter of its own.
pub fn start_sqlite(path: &Path, options: &SqliteOptions) -> (StoreHandle, Arbiter) {
    let store = SqliteStore::open(path, options).unwrap();
    let arbiter = Arbiter::new();
    let store = SqliteStore::start_fair_in_arbiter(&arbiter.handle(), move |_| store).into_addr();
    (StoreHandle::of(&store), arbiter)
}
