//! Opens connections to the PostgreSQL database, migrates its schema, and verifies its identity.
//!
//! Invariant: the store writes only to the database that it was opened on, which it recognizes by
//! the store id.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;

use actix_rt::time::timeout;
use deadpool_postgres::{Manager, ManagerConfig, Pool, RecyclingMethod, Runtime};
use meshwork_protocol::id::{HandlerName, NodeId, QueueName};
use meshwork_protocol::job::JobSpec;
use meshwork_protocol::store::{HandlerQueue, StoreError};
use tokio_postgres::error::SqlState;
use tokio_postgres::types::ToSql;
use tokio_postgres::{Client, NoTls};

use super::options::{PASSWORD_VARIABLE, PostgresOptions};
use super::schema::{MIGRATION_LOCK, MIGRATIONS};
use super::tls;
use crate::store::limits::{BUSY_WAIT, READERS_MAX};

/// Why a database cannot be used as a store. Nothing was changed in it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ConnectError {
    /// A newer meshwork wrote it.
    #[error(
        "{database} has schema version {found}, but this meshwork supports only up to {known}; \
         use the newer meshwork that wrote it"
    )]
    #[allow(missing_docs, reason = "named in the message")]
    Newer { database: String, found: i32, known: usize },
    /// It has no tables of meshwork, or older ones, which were to be left as they are.
    #[error(
        "{database} {}; start a node of this version on it first",
        if *found == 0 {
            "has no meshwork schema".into()
        } else {
            format!("has the older schema version {found}")
        }
    )]
    #[allow(missing_docs, reason = "named in the message")]
    Older { database: String, found: i32 },
    /// It cannot be reached, or does not let this user in, or make the tables.
    #[error("cannot use {database}: {reason}")]
    #[allow(missing_docs, reason = "named in the message")]
    Failed { database: String, reason: String },
}

/// A database that was checked. Its clones are one.
#[derive(Clone)]
pub(super) struct Place(Arc<Inner>);

struct Inner {
    options: PostgresOptions,
    pool: Pool,
    /// Which store it is.
    id: OnceLock<i64>,
    names: Mutex<Names>,
}

/// Seqs of nodes and of handlers by name: rows of these are never removed.
#[derive(Default)]
struct Names {
    nodes: HashMap<NodeId, i32>,
    /// Those for the default queue.
    handlers: HashMap<HandlerName, i32>,
    in_queues: HashMap<HandlerQueue, i32>,
}

/// For statements whose plans must not depend on how full a table was when they were planned: each is
/// written to be run by indexes. And for those without a transaction around them, which read after they have locked.
pub(super) const SETTINGS: &str = "
    SET enable_seqscan = off; SET enable_hashjoin = off; SET enable_mergejoin = off;
    SET enable_bitmapscan = off; SET enable_material = off; SET jit = off;
    SET plan_cache_mode = force_generic_plan; SET default_transaction_isolation = 'read committed'";

/// How long a statement may take, of a client that waits for `wait` and then goes: it is to be told before.
pub(super) fn statement_ms(wait: Duration) -> u128 {
    wait.as_millis() * 4 / 5
}

/// How much of that is for what somebody else has locked: with the default lease more than the second after which
/// PostgreSQL looks for deadlocks.
pub(super) fn lock_ms(wait: Duration) -> u128 {
    wait.as_millis() * 3 / 10
}

/// Bounds on the server's side for such a client: what it has begun, locked or sent must not outlast it there.
fn bounds(wait: Duration) -> String {
    let wait_ms = wait.as_millis();
    format!(
        "SET statement_timeout = {}; SET lock_timeout = {};
         SET idle_in_transaction_session_timeout = {wait_ms}; SET tcp_user_timeout = {wait_ms}",
        statement_ms(wait),
        lock_ms(wait)
    )
}

impl Place {
    /// Connects for the first time, and makes or updates the tables.
    pub(super) async fn open(options: PostgresOptions) -> Result<Self, ConnectError> {
        let pool = pool(&options, READERS_MAX, Left::AsItIs)?;
        let inner = Inner { options, pool, id: OnceLock::new(), names: Mutex::default() };
        let place = Self(Arc::new(inner));
        let prepared = async {
            let mut client = place.client().await.map_err(|reason| place.failed(reason))?;
            place.migrate(&mut client).await?;
            place.check(&client).await.map_err(|e| place.failed(e.to_string()))
        };
        // Others may be making the tables, which takes a moment.
        let limit = place.options().busy_wait.max(BUSY_WAIT);
        match timeout(limit, prepared).await {
            Ok(prepared) => prepared?,
            Err(_) => return Err(place.failed(format!("no response within {limit:?}"))),
        }
        Ok(place)
    }

    pub(super) fn options(&self) -> &PostgresOptions {
        &self.0.options
    }

    /// Connections for reads, and for the transactions of users.
    pub(super) fn pool(&self) -> &Pool {
        &self.0.pool
    }

    /// Held for look-ups only.
    fn names(&self) -> MutexGuard<'_, Names> {
        self.0.names.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn failed(&self, reason: String) -> ConnectError {
        ConnectError::Failed { database: self.0.options.to_string(), reason }
    }

    /// A connection of the caller's own, checked and set up.
    ///
    /// # Errors
    /// [`StoreError::Gone`] where another database has taken the place of the one that the store had, or a newer
    /// meshwork has changed its tables.
    pub(super) async fn connect(&self) -> Result<Client, StoreError> {
        let failed = |reason| StoreError::Failed(format!("{}: {reason}", self.0.options));
        let client = self.client().await.map_err(failed)?;
        self.check(&client).await?;
        let settings = format!("{SETTINGS}; {}", bounds(self.0.options.busy_wait));
        client.batch_execute(&settings).await.map_err(|e| failed(explain(&e)))?;
        Ok(client)
    }

    async fn client(&self) -> Result<Client, String> {
        let config = &self.0.options.config;
        if self.0.options.is_encrypted() {
            let tls = tls::connector(self.0.options.verify.as_ref())?;
            let (client, connection) = config.connect(tls).await.map_err(|e| explain(&e))?;
            actix_rt::spawn(connection);
            Ok(client)
        } else {
            let (client, connection) = config.connect(NoTls).await.map_err(|e| explain(&e))?;
            actix_rt::spawn(connection);
            Ok(client)
        }
    }

    async fn check(&self, client: &Client) -> Result<(), StoreError> {
        let database = &self.0.options;
        let row = client.query_one("SELECT id, version FROM meshwork.store", &[]).await;
        let read = row.and_then(|row| Ok((row.try_get(0)?, row.try_get(1)?)));
        let (id, version): (i64, i32) = match read {
            Ok(read) => read,
            Err(e) if self.0.id.get().is_some() && is_missing(&e) => {
                return Err(StoreError::Gone(format!(
                    "{database} no longer contains the meshwork schema"
                )));
            }
            Err(e) => return Err(StoreError::Failed(format!("{database}: {}", explain(&e)))),
        };
        if *self.0.id.get_or_init(|| id) != id {
            return Err(StoreError::Gone(format!(
                "{database} now holds a different store than the one this node opened"
            )));
        }
        self.check_version(version)
    }

    /// Whether the tables are still those that the statements here are for.
    ///
    /// # Errors
    /// [`StoreError::Gone`] where a newer meshwork has changed them.
    pub(super) fn check_version(&self, found: i32) -> Result<(), StoreError> {
        if usize::try_from(found).is_ok_and(|found| found <= MIGRATIONS.len()) {
            return Ok(());
        }
        let database = &self.0.options;
        Err(StoreError::Gone(format!(
            "a newer version of meshwork has upgraded the schema of {database}"
        )))
    }

    async fn migrate(&self, client: &mut Client) -> Result<(), ConnectError> {
        let known = MIGRATIONS.len();
        let failed = |e: tokio_postgres::Error| self.failed(explain(&e));
        let mut is_alone = false;
        loop {
            let found = version(client).await.map_err(failed)?;
            let at = usize::try_from(found).unwrap_or_default();
            if at == known {
                return Ok(());
            }
            if at > known {
                let database = self.0.options.to_string();
                return Err(ConnectError::Newer { database, found, known });
            }
            if !self.0.options.upgrade {
                return Err(ConnectError::Older { database: self.0.options.to_string(), found });
            }
            if !is_alone {
                // Until this connection ends. Another node may have been faster, which only a transaction that
                // is begun now is sure to see.
                let lock = client.execute("SELECT pg_advisory_lock($1)", &[&MIGRATION_LOCK]);
                lock.await.map_err(failed)?;
                is_alone = true;
                continue;
            }
            let next = found + 1;
            let migration = client.transaction().await.map_err(failed)?;
            for part in MIGRATIONS[at] {
                migration.batch_execute(part).await.map_err(failed)?;
            }
            let counted = "UPDATE meshwork.store SET version = $1";
            migration.execute(counted, &[&next]).await.map_err(failed)?;
            migration.commit().await.map_err(failed)?;
            tracing::info!(database = %self.0.options, version = next, "applied a schema migration");
        }
    }

    /// Those of these names that have no known row; `None` where all have one.
    pub(super) fn unknown<'a>(
        &self,
        nodes: impl IntoIterator<Item = &'a NodeId>,
        handlers: impl IntoIterator<Item = &'a HandlerName>,
    ) -> Option<Unknown> {
        let known = self.names();
        let nodes = unknown(nodes, |name| known.nodes.contains_key(name), NodeId::as_str);
        let handlers =
            unknown(handlers, |name| known.handlers.contains_key(name), HandlerName::as_str);
        let is_any = !nodes.is_empty() || !handlers.is_empty();
        is_any.then_some(Unknown { nodes, handlers })
    }

    /// Makes rows for names that have none, and remembers them. Not in a transaction, which might be undone.
    pub(super) async fn learn(
        &self,
        client: &Client,
        Unknown { nodes, handlers }: &Unknown,
    ) -> Result<(), tokio_postgres::Error> {
        for (name, seq) in rows_of(client, NODES, nodes).await? {
            if let Ok(name) = NodeId::new(&name) {
                self.names().nodes.insert(name, seq);
            }
        }
        for (name, seq) in rows_of(client, HANDLERS, handlers).await? {
            if let Ok(name) = HandlerName::new(&name) {
                self.names().handlers.insert(name, seq);
            }
        }
        Ok(())
    }

    /// The seq of a node that is [known](Self::learn); that of no row for another.
    pub(super) fn node(&self, name: &NodeId) -> i32 {
        self.names().nodes.get(name).copied().unwrap_or(-1)
    }

    /// The seq of a handler that is [known](Self::learn), for the default queue; that of no row for another.
    pub(super) fn handler(&self, name: &HandlerName) -> i32 {
        self.names().handlers.get(name).copied().unwrap_or(-1)
    }

    /// The same for the queue of a job, which is [known](Self::learn_queue).
    pub(super) fn handler_of(&self, job: &JobSpec) -> i32 {
        match &job.terms.queue {
            None => self.handler(&job.handler),
            Some(_) => self.names().in_queues.get(&HandlerQueue::of(job)).copied().unwrap_or(-1),
        }
    }

    /// Whether the handler of a job has a known row for its queue.
    pub(super) fn knows_queue(&self, job: &JobSpec) -> bool {
        job.terms.queue.is_none() || self.names().in_queues.contains_key(&HandlerQueue::of(job))
    }

    /// Makes a row for a handler in a queue, as [`Self::learn`] does.
    pub(super) async fn learn_queue(
        &self,
        client: &Client,
        of: HandlerQueue,
    ) -> Result<(), tokio_postgres::Error> {
        let queue = of.queue.as_ref().map_or(QueueName::DEFAULT, QueueName::as_str);
        let names: [&(dyn ToSql + Sync); 2] = [&of.handler.as_str(), &queue];
        client.execute(IN_QUEUE[0], &names).await?;
        let seq = client.query_one(IN_QUEUE[1], &names).await?.try_get(0)?;
        self.names().in_queues.insert(of, seq);
        Ok(())
    }
}

/// Names without a known row, in one order for all: two that make the same rows would else wait for each other.
pub(super) struct Unknown {
    nodes: Vec<String>,
    handlers: Vec<String>,
}

const NODES: [&str; 2] = [
    "INSERT INTO meshwork.nodes (id) SELECT unnest($1::text[]) ON CONFLICT DO NOTHING",
    "SELECT id, seq FROM meshwork.nodes WHERE id = ANY ($1)",
];
const HANDLERS: [&str; 2] = [
    "INSERT INTO meshwork.handlers (name) SELECT unnest($1::text[]) ON CONFLICT DO NOTHING",
    "SELECT name, seq FROM meshwork.handlers WHERE name = ANY ($1) AND queue = 'default'",
];
const IN_QUEUE: [&str; 2] = [
    "INSERT INTO meshwork.handlers (name, queue) VALUES ($1, $2) ON CONFLICT DO NOTHING",
    "SELECT seq FROM meshwork.handlers WHERE name = $1 AND queue = $2",
];

fn unknown<'a, T: 'a>(
    names: impl IntoIterator<Item = &'a T>,
    is_known: impl Fn(&T) -> bool,
    text: impl Fn(&T) -> &str,
) -> Vec<String> {
    let new = names.into_iter().filter(|name| !is_known(name));
    let mut new: Vec<String> = new.map(|name| text(name).to_owned()).collect();
    new.sort_unstable();
    new.dedup();
    new
}

async fn rows_of(
    client: &Client,
    [make, read]: [&str; 2],
    names: &[String],
) -> Result<Vec<(String, i32)>, tokio_postgres::Error> {
    if names.is_empty() {
        return Ok(Vec::new());
    }
    client.execute(make, &[&names]).await?;
    let rows = client.query(read, &[&names]).await?;
    rows.iter().map(|row| Ok((row.try_get(0)?, row.try_get(1)?))).collect()
}

/// What a connection is left like for the next one that has it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Left {
    /// Nobody but the store has had it.
    AsItIs,
    /// Without what a user may have set.
    Clean,
}

/// Connections that are made when they are needed, this number at most.
pub(super) fn pool(
    options: &PostgresOptions,
    max: usize,
    left: Left,
) -> Result<Pool, ConnectError> {
    let failed = |reason| ConnectError::Failed { database: options.to_string(), reason };
    let mut config = options.config.clone();
    let recycling_method = match left {
        Left::Clean => RecyclingMethod::Clean,
        Left::AsItIs => {
            // A read that nobody waits for any more ends, and does not hold up the next one.
            let more = format!(
                "-c statement_timeout={} -c enable_seqscan=off -c enable_bitmapscan=off -c jit=off",
                options.busy_wait.as_millis()
            );
            let all = config.get_options().map_or(more.clone(), |some| format!("{some} {more}"));
            config.options(all);
            RecyclingMethod::Fast
        }
    };
    let manager = ManagerConfig { recycling_method };
    let manager = if options.is_encrypted() {
        let tls = tls::connector(options.verify.as_ref()).map_err(failed)?;
        Manager::from_config(config, tls, manager)
    } else {
        Manager::from_config(config, NoTls, manager)
    };
    let pool = Pool::builder(manager).max_size(max.max(1)).runtime(Runtime::Tokio1);
    let pool = pool.create_timeout(Some(options.busy_wait)).build();
    pool.map_err(|e| failed(e.to_string()))
}

/// How many migrations have run: none where there is no table that says it.
async fn version(client: &Client) -> Result<i32, tokio_postgres::Error> {
    let is_there = "SELECT to_regclass('meshwork.store') IS NOT NULL";
    if !client.query_one(is_there, &[]).await?.try_get::<_, bool>(0)? {
        return Ok(0);
    }
    client.query_one("SELECT version FROM meshwork.store", &[]).await?.try_get(0)
}

fn is_missing(e: &tokio_postgres::Error) -> bool {
    let missing = [&SqlState::UNDEFINED_TABLE, &SqlState::INVALID_SCHEMA_NAME];
    e.code().is_some_and(|code| missing.contains(&code))
}

/// An error with its causes: by itself it says only that there was one.
pub(super) fn explain(e: &tokio_postgres::Error) -> String {
    if let Some(error) = e.as_db_error() {
        return error.message().to_owned();
    }
    let mut text = e.to_string();
    let mut cause = std::error::Error::source(e);
    while let Some(error) = cause {
        let more = error.to_string();
        if !text.contains(&more) {
            text = format!("{text}: {more}");
        }
        cause = error.source();
    }
    if text.contains("password missing") {
        text =
            format!("the server asks for a password: give it in the URL or in {PASSWORD_VARIABLE}");
    }
    text
}
