//! Selects the database in which a node keeps jobs and leases, and holds that database's options.

#[cfg(any(feature = "sqlite", feature = "postgres-no-provider"))]
use std::path::PathBuf;
use std::time::Duration;

use meshwork_actors::store::bounds::BUSY_WAIT;
#[cfg(feature = "postgres-no-provider")]
use meshwork_actors::store::bounds::{CONNECTION_IDLE_TIMEOUT, CONNECTIONS_MAX};
use meshwork_actors::store::messages::StoreHandle;
#[cfg(feature = "postgres-no-provider")]
use meshwork_actors::store::postgres::{PostgresOptions, Transactions, UrlError};
#[cfg(feature = "sqlite")]
use meshwork_actors::store::sqlite::{Durability, SqliteOptions};
use meshwork_protocol::payload::PayloadKeys;
use meshwork_protocol::store::CrashRule;
#[cfg(feature = "postgres-no-provider")]
use meshwork_protocol::store::StoreError;

use crate::stores::overlay::overlay;

/// The database in which a node keeps jobs and leases. All nodes of a mesh must use the same store.
///
/// Pass it to [`Mesh::on`](crate::Mesh::on). The database is opened when the node starts.
///
/// # Examples
///
/// ```
/// # #[cfg(all(feature = "sqlite", feature = "postgres-no-provider"))] {
/// use meshwork::{Mesh, Store};
///
/// let one_machine = Mesh::on(Store::sqlite("jobs.db"));
///
/// let postgres = Store::postgres("postgres://app@db.example.org/app").expect("a valid URL");
/// let many_machines = Mesh::on(postgres);
/// # }
/// ```
#[doc(alias = "database")]
#[doc(alias = "backend")]
#[derive(Clone)]
pub struct Store(pub(crate) StoreKind, pub(crate) Option<PayloadKeys>);

/// Shows the path or the URL, without its password.
impl std::fmt::Debug for Store {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Store").field(&self.text().as_deref().unwrap_or("shared")).finish()
    }
}

#[derive(Clone)]
pub(crate) enum StoreKind {
    Memory(CrashRule),
    #[cfg(feature = "sqlite")]
    Sqlite {
        path: PathBuf,
        options: Box<SqliteOptions>,
        /// Whether a new store is created beside an application's tables.
        shared_file: bool,
    },
    #[cfg(feature = "postgres-no-provider")]
    Postgres(Box<PostgresOptions>),
    Shared(StoreHandle),
}

/// The store options that are also node settings.
#[derive(Clone, Debug)]
pub(crate) struct StoreSettings {
    #[cfg(feature = "sqlite")]
    pub(crate) durability: Durability,
    #[cfg(feature = "sqlite")]
    pub(crate) shared_file: bool,
    pub(crate) busy_wait: Duration,
    #[cfg(feature = "postgres-no-provider")]
    pub(crate) connections: usize,
    #[cfg(feature = "postgres-no-provider")]
    pub(crate) connection_idle_timeout: Duration,
    /// The file with the PostgreSQL password. If it is `None`, the store's options decide where the
    /// password comes from.
    #[cfg(feature = "postgres-no-provider")]
    pub(crate) password_file: Option<PathBuf>,
    #[cfg(any(feature = "sqlite", feature = "postgres-no-provider"))]
    pub(crate) auto_migrate: bool,
    pub(crate) crash_rule: CrashRule,
}

impl Default for StoreSettings {
    fn default() -> Self {
        Self {
            #[cfg(feature = "sqlite")]
            durability: Durability::default(),
            #[cfg(feature = "sqlite")]
            shared_file: false,
            busy_wait: BUSY_WAIT,
            #[cfg(feature = "postgres-no-provider")]
            connections: CONNECTIONS_MAX,
            #[cfg(feature = "postgres-no-provider")]
            connection_idle_timeout: CONNECTION_IDLE_TIMEOUT,
            #[cfg(feature = "postgres-no-provider")]
            password_file: None,
            #[cfg(any(feature = "sqlite", feature = "postgres-no-provider"))]
            auto_migrate: true,
            crash_rule: CrashRule::default(),
        }
    }
}

impl StoreSettings {
    /// Takes the options of `store` that differ from their defaults.
    pub(crate) fn take_from(&mut self, store: &Store) {
        let default = Self::default();
        let rule = match &store.0 {
            StoreKind::Memory(crash_rule) => *crash_rule,
            #[cfg(feature = "sqlite")]
            StoreKind::Sqlite { options, shared_file, .. } => {
                overlay(&mut self.shared_file, *shared_file, default.shared_file);
                overlay(&mut self.durability, options.durability, default.durability);
                overlay(&mut self.busy_wait, options.busy_wait, default.busy_wait);
                overlay(&mut self.auto_migrate, options.upgrade, default.auto_migrate);
                options.crash_rule
            }
            #[cfg(feature = "postgres-no-provider")]
            StoreKind::Postgres(options) => {
                overlay(&mut self.connections, options.connections, default.connections);
                let idle = options.connection_idle_timeout;
                overlay(&mut self.connection_idle_timeout, idle, default.connection_idle_timeout);
                overlay(&mut self.busy_wait, options.busy_wait, default.busy_wait);
                overlay(&mut self.auto_migrate, options.upgrade, default.auto_migrate);
                options.crash_rule
            }
            StoreKind::Shared(_) => return,
        };
        let (own, default) = (&mut self.crash_rule, default.crash_rule);
        overlay(&mut own.crash_budget, rule.crash_budget, default.crash_budget);
        overlay(&mut own.lapse_budget, rule.lapse_budget, default.lapse_budget);
    }

    /// Copies these settings into the options of `store`.
    pub(crate) fn put_into(&self, store: &mut Store) {
        match &mut store.0 {
            StoreKind::Memory(crash_rule) => *crash_rule = self.crash_rule,
            #[cfg(feature = "sqlite")]
            StoreKind::Sqlite { options, shared_file, .. } => {
                *shared_file = self.shared_file;
                (options.durability, options.busy_wait) = (self.durability, self.busy_wait);
                (options.crash_rule, options.upgrade) = (self.crash_rule, self.auto_migrate);
            }
            #[cfg(feature = "postgres-no-provider")]
            StoreKind::Postgres(options) => {
                if let Some(path) = &self.password_file {
                    **options = PostgresOptions::clone(options).with_password_file(path);
                }
                (options.connections, options.busy_wait) = (self.connections, self.busy_wait);
                options.connection_idle_timeout = self.connection_idle_timeout;
                (options.crash_rule, options.upgrade) = (self.crash_rule, self.auto_migrate);
            }
            StoreKind::Shared(_) => {}
        }
    }
}

impl Store {
    fn of(kind: StoreKind) -> Self {
        Self(kind, None)
    }

    /// Encrypts arguments, results, steps, signals, output and actors' states with `keys`, for each
    /// node and [`Client`](crate::Client) that is given this store.
    ///
    /// Earlier plain payloads remain readable. Names, keys, errors, progress and metadata are not
    /// encrypted. A node without the key leaves encrypted jobs to other nodes.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # #[cfg(feature = "sqlite")]
    /// # async fn example() -> Result<(), Box<dyn std::error::Error>> {
    /// use meshwork::{Client, Store, encryption::read_payload_key_file};
    ///
    /// let store = Store::sqlite("jobs.db").encrypted(read_payload_key_file("payload.key")?);
    /// let client = Client::connect(store).await?;
    /// # Ok(()) }
    /// ```
    #[must_use]
    pub fn encrypted(self, keys: PayloadKeys) -> Self {
        Self(self.0, Some(keys))
    }

    /// Keeps jobs in this node's memory, so they are lost when the process exits. Use it for tests
    /// and for jobs that need no durability.
    pub fn memory() -> Self {
        Self::of(StoreKind::Memory(CrashRule::default()))
    }

    pub(crate) fn is_memory(&self) -> bool {
        matches!(self.0, StoreKind::Memory(_))
    }

    /// Keeps jobs in a SQLite file, which all nodes on one machine can share.
    ///
    /// A missing file is created with mode 0600. An existing file keeps its mode.
    #[cfg(feature = "sqlite")]
    pub fn sqlite(path: impl Into<PathBuf>) -> Self {
        Self::sqlite_with(path, SqliteOptions::default())
    }

    /// Keeps jobs in a SQLite file, like [`sqlite`](Self::sqlite), with the given options.
    #[cfg(feature = "sqlite")]
    pub fn sqlite_with(path: impl Into<PathBuf>, options: SqliteOptions) -> Self {
        Self::of(StoreKind::Sqlite {
            path: path.into(),
            options: Box::new(options),
            shared_file: false,
        })
    }

    /// Keeps jobs in the application's own SQLite file, so that the application can
    /// [enqueue in its transactions](crate::sql).
    ///
    /// The names of the store's tables and indexes start with `meshwork_`, and its version is not kept
    /// in `PRAGMA user_version`. The application's migrations can therefore run before or after the
    /// node starts. The file is created if it is missing, and is switched to WAL mode.
    ///
    /// A store that [`sqlite`](Self::sqlite) has already created keeps its unprefixed table names,
    /// such as `jobs`.
    ///
    /// # Examples
    ///
    /// ```
    /// use meshwork::{Mesh, Store};
    ///
    /// let node = Mesh::on(Store::shared_file("app.db"));
    /// ```
    #[cfg(feature = "sqlite")]
    pub fn shared_file(path: impl Into<PathBuf>) -> Self {
        Self::of(StoreKind::Sqlite {
            path: path.into(),
            options: Box::default(),
            shared_file: true,
        })
    }

    /// Keeps jobs in a PostgreSQL database, which nodes on many machines can share.
    ///
    /// `url` is a connection string as accepted by `psql`, such as
    /// `postgres://user:password@host:port/database`; see [`PostgresOptions`]. The tables are created
    /// in their own schema, `meshwork` by default, so the database can also hold your application's
    /// tables. No connection is made until the node starts.
    ///
    /// # Errors
    ///
    /// Returns [`UrlError`] if the URL is invalid. The error does not include the URL, which may
    /// contain a password.
    #[cfg(feature = "postgres-no-provider")]
    pub fn postgres(url: &str) -> Result<Self, UrlError> {
        PostgresOptions::new(url).map(Self::postgres_with)
    }

    /// Keeps jobs in a PostgreSQL database, like [`postgres`](Self::postgres), with the given
    /// options.
    #[cfg(feature = "postgres-no-provider")]
    pub fn postgres_with(options: PostgresOptions) -> Self {
        Self::of(StoreKind::Postgres(Box::new(options)))
    }

    /// Returns the store's path or URL without a password, or `None` for a store that the
    /// application started.
    pub(crate) fn text(&self) -> Option<String> {
        match &self.0 {
            StoreKind::Memory(_) => Some("memory".into()),
            #[cfg(feature = "sqlite")]
            StoreKind::Sqlite { path, .. } => Some(path.to_string_lossy().into_owned()),
            #[cfg(feature = "postgres-no-provider")]
            StoreKind::Postgres(options) => Some(options.url().to_owned()),
            StoreKind::Shared(_) => None,
        }
    }

    pub(crate) fn is_sqlite(&self) -> bool {
        match &self.0 {
            #[cfg(feature = "sqlite")]
            StoreKind::Sqlite { .. } => true,
            _ => false,
        }
    }

    /// Returns the PostgreSQL schema in which `enqueue_in` looks for the store.
    #[cfg(feature = "postgres-no-provider")]
    pub(crate) fn schema(&self) -> &str {
        match &self.0 {
            StoreKind::Postgres(options) => options.schema(),
            _ => meshwork_actors::store::postgres::SCHEMA_DEFAULT,
        }
    }

    /// Returns the source of handlers' transactions, or `None` if the store is not PostgreSQL.
    #[cfg(feature = "postgres-no-provider")]
    pub(crate) fn transactions(&self) -> Result<Option<Transactions>, StoreError> {
        let StoreKind::Postgres(options) = &self.0 else { return Ok(None) };
        let transactions = Transactions::new(options);
        transactions.map(Some).map_err(|e| StoreError::Unusable(e.to_string()))
    }

    /// Uses a store that is already running, so that several nodes in one process can share it. The
    /// code that started the store is responsible for closing it.
    ///
    /// This is for meshwork's own tests, which start a store actor of `meshwork-actors`.
    #[doc(hidden)]
    pub fn shared(handle: StoreHandle) -> Self {
        Self::of(StoreKind::Shared(handle))
    }
}
