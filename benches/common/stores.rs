//! Creates an empty store of each kind.

use std::path::PathBuf;
use std::sync::LazyLock;
use std::sync::atomic::{AtomicUsize, Ordering};

use actix::prelude::*;
use meshwork::Store;
use meshwork::stores::{Durability, PostgresOptions, SqliteOptions};
use meshwork_actors::runtime::fair::StartFair;
use meshwork_actors::store::memory::MemoryStore;
use meshwork_actors::store::messages::StoreHandle;
use meshwork_actors::store::postgres::PostgresStore;
use meshwork_actors::store::sqlite::SqliteStore;
use meshwork_test_support::postgres::Server;
use tempfile::TempDir;

/// A store backend and its durability setting.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Memory,
    Sqlite,
    SqliteNormal,
    Postgres,
}

static SERVER: LazyLock<Server> = LazyLock::new(|| Server::start(true));

/// A new, empty store that is deleted on drop.
pub struct TempStore {
    kind: Kind,
    folder: TempDir,
    database: String,
    shared: Option<(StoreHandle, Arbiter)>,
}

impl Kind {
    pub const ALL: [Self; 4] = [Self::Memory, Self::Sqlite, Self::SqliteNormal, Self::Postgres];

    pub fn name(self) -> &'static str {
        match self {
            Self::Memory => "memory",
            Self::Sqlite => "sqlite",
            Self::SqliteNormal => "sqlite-normal",
            Self::Postgres => "postgres",
        }
    }

    pub fn store(self) -> &'static str {
        match self {
            Self::SqliteNormal => "sqlite",
            kind => kind.name(),
        }
    }

    pub fn durability(self) -> &'static str {
        match self {
            Self::Memory => "none",
            Self::Sqlite => "full",
            Self::SqliteNormal => "normal",
            Self::Postgres => "fsync",
        }
    }

    pub fn fresh(self) -> TempStore {
        static NEXT: AtomicUsize = AtomicUsize::new(0);
        let database = format!("bench{}", NEXT.fetch_add(1, Ordering::Relaxed));
        if self == Self::Postgres {
            SERVER.create(&database, None);
        }
        let folder = tempfile::tempdir().expect("a temporary folder");
        TempStore { kind: self, folder, database, shared: None }
    }
}

impl TempStore {
    fn path(&self) -> PathBuf {
        self.folder.path().join("jobs.db")
    }

    fn sqlite(&self) -> SqliteOptions {
        let durability = match self.kind {
            Kind::SqliteNormal => Durability::Normal,
            _ => Durability::Full,
        };
        SqliteOptions { durability, ..SqliteOptions::default() }
    }

    /// Returns the database's path or URL, or `None` for the in-memory store.
    pub fn location(&self) -> Option<String> {
        match self.kind {
            Kind::Memory => None,
            Kind::Sqlite | Kind::SqliteNormal => Some(self.path().display().to_string()),
            Kind::Postgres => Some(SERVER.url(&self.database)),
        }
    }

    fn postgres(&self) -> PostgresOptions {
        PostgresOptions::new(&SERVER.url(&self.database)).expect("an address")
    }

    /// Returns a `Store` for a node. All returned stores share the same jobs.
    pub async fn store(&mut self) -> Store {
        match self.kind {
            // Nodes must share a single in-memory store actor.
            Kind::Memory => Store::shared(self.handle().await),
            Kind::Sqlite | Kind::SqliteNormal => Store::sqlite_with(self.path(), self.sqlite()),
            Kind::Postgres => Store::postgres_with(self.postgres()),
        }
    }

    /// Returns a handle for sending requests to the store directly.
    pub async fn handle(&mut self) -> StoreHandle {
        if let Some((handle, _)) = &self.shared {
            return handle.clone();
        }
        let arbiter = Arbiter::new();
        let on = arbiter.handle();
        let handle = match self.kind {
            Kind::Memory => {
                let store = MemoryStore::default();
                StoreHandle::of(&MemoryStore::start_fair_in_arbiter(&on, |_| store).into_addr())
            }
            Kind::Sqlite | Kind::SqliteNormal => {
                let store = SqliteStore::open(self.path(), &self.sqlite()).expect("a database");
                StoreHandle::of(&SqliteStore::start_fair_in_arbiter(&on, |_| store).into_addr())
            }
            Kind::Postgres => {
                let store = PostgresStore::open(self.postgres()).await.expect("a database");
                StoreHandle::of(&PostgresStore::start_fair_in_arbiter(&on, |_| store).into_addr())
            }
        };
        self.shared = Some((handle.clone(), arbiter));
        handle
    }

    /// Returns the number of transactions that PostgreSQL has counted for this database.
    pub fn transactions(&self) -> f64 {
        let counted = "SELECT xact_commit + xact_rollback FROM pg_stat_database WHERE datname = ";
        SERVER.ask("postgres", &format!("{counted}'{}'", self.database)).parse().unwrap_or(f64::NAN)
    }
}

impl Drop for TempStore {
    fn drop(&mut self) {
        if let Some((_, arbiter)) = self.shared.take() {
            arbiter.stop();
            let _ = arbiter.join();
        }
        if self.kind == Kind::Postgres {
            SERVER.sql("postgres", &format!("DROP DATABASE {} WITH (FORCE)", self.database));
        }
    }
}
