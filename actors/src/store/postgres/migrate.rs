//! Creates and upgrades the schema, or prints the SQL that does.

use std::fmt::Write as _;

use actix_rt::time::{sleep, timeout};
use tokio_postgres::error::SqlState;
use tokio_postgres::{Client, Error, Row};

use super::connect::{connect, explain};
use super::options::PostgresOptions;
use super::repair::{Damage, REPAIR, has_lagging_sequences};
use super::schema::{MIGRATIONS, Migration, in_schema};
use crate::store::limits::{BUSY_WAIT, MIGRATION_LOCK_WAIT, MIGRATION_TRIES_MAX, RECONNECT_PAUSE};

/// The key of the advisory lock that lets one process migrate at a time: "MESHWORK".
const MIGRATION_LOCK: i64 = 0x4d45_5348_574f_524b;

/// Why a database cannot be used as a store.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ConnectError {
    /// A newer meshwork has changed the schema in a way that this version cannot use.
    #[error(
        "{database} has schema version {found}, but this meshwork supports only up to {known}; \
         use the newer meshwork that wrote it"
    )]
    #[allow(missing_docs, reason = "named in the message")]
    Newer { database: String, found: i32, known: usize },
    /// The schema is missing or older, and automatic migration is off.
    #[error(
        "{database} {}; run `meshwork migrate`, or start a node of this version on it first",
        if *found == 0 {
            "has no meshwork schema".into()
        } else {
            format!("has the older schema version {found}")
        }
    )]
    #[allow(missing_docs, reason = "named in the message")]
    Older { database: String, found: i32 },
    /// The tables are an incomplete copy that is empty, or automatic migration is off.
    #[error("{database} is an incomplete copy: {reason}; run `meshwork migrate` to repair it")]
    #[allow(missing_docs, reason = "named in the message")]
    Incomplete { database: String, reason: String },
    /// The server cannot be reached, or it rejected the login or a migration.
    #[error("cannot use {database}: {reason}")]
    #[allow(missing_docs, reason = "named in the message")]
    Failed { database: String, reason: String },
}

/// The schema versions before and after [`migrate`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Migrated {
    /// The version that the database had, or 0 if it had no schema.
    pub from: usize,
    /// The version that it has now.
    pub to: usize,
}

/// Repairs an incomplete copy and applies the migrations that the database lacks, even if
/// [`PostgresOptions::upgrade`] is off.
///
/// Any number of processes may do this at once, and it has no time limit.
///
/// # Errors
///
/// Returns a [`ConnectError`]. The schema is then at a complete version, and the call can be repeated.
pub async fn migrate(options: &PostgresOptions) -> Result<Migrated, ConnectError> {
    migrate_to(options, MIGRATIONS).await
}

/// Does the same as [`migrate`] for a release that has these migrations.
///
/// # Errors
///
/// The same as for [`migrate`].
pub async fn migrate_to(
    options: &PostgresOptions,
    migrations: &[Migration],
) -> Result<Migrated, ConnectError> {
    let (migrator, found) = Migrator::connect(options, migrations).await?;
    let found = migrator.repair(found).await?;
    let to = migrator.upgrade(found).await?.version;
    Ok(Migrated { from: found.version, to })
}

/// Returns a `psql` script that upgrades `schema` from version `from`, which is 0 for a new schema.
pub fn migration_sql(schema: &str, from: usize) -> String {
    let (mut script, mut at) = (String::new(), from);
    while at < MIGRATIONS.len() {
        let stage = Stage::at(MIGRATIONS, at);
        let _ = writeln!(script, "-- From schema version {at} to {}.", stage.to);
        for statement in stage.concurrent.iter().flat_map(|(_, statements)| statements) {
            let _ = writeln!(script, "{statement};");
        }
        let _ = writeln!(script, "BEGIN;\n{}\nCOMMIT;", stage.script);
        at = stage.to;
    }
    in_schema(&script, schema)
}

/// Checks the schema, upgrades it if the options allow that, and returns the id of the store.
pub(super) async fn prepare(options: &PostgresOptions) -> Result<i64, ConnectError> {
    let (migrator, found) = Migrator::connect(options, MIGRATIONS).await?;
    // Only the operator knows whether the rows of an empty copy are still to come.
    if let Some(damage) = found.damage.filter(|it| !options.upgrade || *it == Damage::NoRows) {
        let (database, reason) = (options.to_string(), damage.to_string());
        return Err(ConnectError::Incomplete { database, reason });
    }
    let found = migrator.repair(found).await?;
    if found.version < MIGRATIONS.len() && !options.upgrade {
        let (database, found) = (options.to_string(), found.number());
        return Err(ConnectError::Older { database, found });
    }
    Ok(migrator.upgrade(found).await?.id)
}

/// The statements that lead from one version to a later one.
struct Stage {
    /// The indexes that are built first, outside a transaction, each with its statements.
    concurrent: Vec<(&'static str, [String; 2])>,
    /// Statements that run in one transaction.
    script: String,
    to: usize,
}

impl Stage {
    /// Returns the next index, or all scripts up to the next index. The scripts share a transaction,
    /// because a database that publishes all tables cannot record version 1.
    fn at(migrations: &[Migration], version: usize) -> Self {
        let mut stage = Self { concurrent: Vec::new(), script: String::new(), to: version };
        for migration in &migrations[version..] {
            match migration {
                Migration::Scripts(scripts) => stage.script.extend(scripts.iter().copied()),
                Migration::Index { .. } if stage.to > version => break,
                Migration::Index { name, on } => stage.build_first(name, on),
                Migration::Indexed { indexes, scripts } => {
                    for (name, on) in *indexes {
                        if stage.to == version {
                            stage.build_first(name, on);
                        } else {
                            let _ = writeln!(stage.script, "CREATE INDEX {name} ON {on};");
                        }
                    }
                    stage.script.extend(scripts.iter().copied());
                }
            }
            stage.to += 1;
        }
        let _ = write!(stage.script, "\nUPDATE meshwork.store SET version = {};", stage.to);
        stage
    }

    fn build_first(&mut self, name: &'static str, on: &str) {
        // An interrupted build leaves an invalid index behind.
        let clear = format!("DROP INDEX CONCURRENTLY IF EXISTS meshwork.{name}");
        self.concurrent.push((name, [clear, format!("CREATE INDEX CONCURRENTLY {name} ON {on}")]));
    }
}

/// The row of `meshwork.store`. All values are zero if there is none.
#[derive(Clone, Copy, Default)]
struct Found {
    id: i64,
    version: usize,
    oldest: usize,
    damage: Option<Damage>,
}

impl Found {
    fn number(self) -> i32 {
        i32::try_from(self.version).unwrap_or(i32::MAX)
    }
}

struct Migrator<'a> {
    options: &'a PostgresOptions,
    migrations: &'a [Migration],
    client: Client,
}

impl<'a> Migrator<'a> {
    async fn connect(
        options: &'a PostgresOptions,
        migrations: &'a [Migration],
    ) -> Result<(Self, Found), ConnectError> {
        let connected = async {
            let client = connect(options).await.map_err(|reason| failed(options, reason))?.client;
            let migrator = Self { options, migrations, client };
            let found = migrator.read().await.map_err(|e| failed(options, explain(&e)))?;
            Ok((migrator, found))
        };
        let limit = options.busy_wait.max(BUSY_WAIT);
        let connected = timeout(limit, connected).await;
        connected.unwrap_or_else(|_| Err(failed(options, format!("no response within {limit:?}"))))
    }

    async fn repair(&self, found: Found) -> Result<Found, ConnectError> {
        let Some(damage) = found.damage else { return Ok(found) };
        let refused = |e: Error| {
            failed(self.options, format!("{damage}, and the repair failed: {}", explain(&e)))
        };
        let wait = self.options.busy_wait.as_millis();
        let script = format!(
            "BEGIN ISOLATION LEVEL READ COMMITTED; SET LOCAL lock_timeout = {wait};
             SET LOCAL statement_timeout = 0; {REPAIR} COMMIT"
        );
        self.client
            .batch_execute(&in_schema(&script, self.options.schema()))
            .await
            .map_err(refused)?;
        tracing::warn!(
            database = %self.options,
            runbook = "docs/RUNBOOK.md#incomplete-copy",
            "repaired an incomplete copy of the store: {damage}",
        );
        self.read().await.map_err(refused)
    }

    async fn upgrade(&self, mut found: Found) -> Result<Found, ConnectError> {
        let refused = |e: Error| failed(self.options, explain(&e));
        if found.version == 0 {
            self.check_encoding().await?;
        }
        let (known, mut tries) = (self.migrations.len(), 1);
        let is_index = |migration: &Migration| matches!(migration, Migration::Index { .. });
        let mut builder = None;
        if matches!(self.migrations.get(found.version), Some(Migration::Indexed { .. }))
            || self.migrations.iter().skip(found.version).any(is_index)
        {
            let connection = connect(self.options).await.map_err(|e| failed(self.options, e))?;
            // A concurrent build cannot run in a transaction, and a pooled session must stay as it is.
            if !connection.is_pooled {
                let unlimited = "SET statement_timeout = 0; SET lock_timeout = 0";
                connection.client.batch_execute(unlimited).await.map_err(refused)?;
            }
            builder = Some(connection.client);
        }
        while found.version < known {
            match self.apply_stage(builder.as_ref().unwrap_or(&self.client)).await {
                Ok(true) => {}
                Ok(false) => sleep(RECONNECT_PAUSE).await,
                Err(e)
                    if matches!(
                        e.code(),
                        Some(&SqlState::LOCK_NOT_AVAILABLE | &SqlState::T_R_DEADLOCK_DETECTED)
                    ) && tries < MIGRATION_TRIES_MAX =>
                {
                    tracing::info!(
                        database = %self.options,
                        "a schema migration is waiting for other transactions to end",
                    );
                    tries += 1;
                    self.client.batch_execute("ROLLBACK").await.map_err(refused)?;
                    sleep(2 * MIGRATION_LOCK_WAIT).await;
                }
                Err(e) => return Err(refused(e)),
            }
            found = self.read().await.map_err(refused)?;
        }
        if found.oldest > known {
            let (database, found) = (self.options.to_string(), found.number());
            return Err(ConnectError::Newer { database, found, known });
        }
        Ok(found)
    }

    /// Applies the next stage, with `builder` for the statements outside the transaction. Returns
    /// `false` if another process is migrating.
    async fn apply_stage(&self, builder: &Client) -> Result<bool, Error> {
        // Nodes queue behind a migration that waits for a table, so it does not wait long.
        let begin = format!(
            "BEGIN ISOLATION LEVEL READ COMMITTED; SET LOCAL lock_timeout = {};
             SET LOCAL statement_timeout = 0; SET LOCAL idle_in_transaction_session_timeout = 0",
            MIGRATION_LOCK_WAIT.as_millis()
        );
        self.client.batch_execute(&begin).await?;
        // Waiting for the lock would hold a snapshot, for which an index build waits in turn.
        let lock = format!("SELECT pg_try_advisory_xact_lock({MIGRATION_LOCK})");
        let is_alone: bool = self.row(&lock).await?.try_get(0)?;
        let version = if is_alone { self.read().await?.version } else { usize::MAX };
        if version >= self.migrations.len() {
            self.client.batch_execute("ROLLBACK").await?;
            return Ok(is_alone);
        }
        let (stage, schema) = (Stage::at(self.migrations, version), self.options.schema());
        for (name, statements) in &stage.concurrent {
            // An earlier try may have built the index, and then timed out waiting for a table.
            let is_built = format!(
                "SELECT EXISTS (SELECT FROM pg_index WHERE indexrelid = to_regclass('meshwork.{name}') AND indisvalid)"
            );
            if self.row(&is_built).await?.try_get::<_, bool>(0)? {
                continue;
            }
            // This also ends the last query's portal, and with it the snapshot.
            self.client.batch_execute("SELECT").await?;
            for statement in statements {
                builder.batch_execute(&in_schema(statement, schema)).await?;
            }
        }
        self.client.batch_execute(&in_schema(&stage.script, schema)).await?;
        self.client.batch_execute("COMMIT").await?;
        tracing::info!(database = %self.options, version = stage.to, "applied a schema migration");
        Ok(true)
    }

    async fn read(&self) -> Result<Found, Error> {
        // `to_regclass` could answer from a cache that misses another process's commit.
        let exists = "
            SELECT EXISTS (SELECT FROM pg_tables WHERE schemaname = 'meshwork' AND tablename = 'store')";
        if !self.row(exists).await?.try_get::<_, bool>(0)? {
            return Ok(Found::default());
        }
        // Version 1 has no column `oldest`.
        let store = "
            SELECT id, version, coalesce((to_json(s) ->> 'oldest')::integer, version) FROM meshwork.store s";
        let schema = self.options.schema();
        let Some(row) = self.client.query_typed(&in_schema(store, schema), &[]).await?.pop() else {
            return Ok(Found { damage: Some(Damage::NoRows), ..Found::default() });
        };
        let damage =
            has_lagging_sequences(&self.client, schema).await?.then_some(Damage::Sequences);
        let number = |at| row.try_get::<_, i32>(at).map(|n| usize::try_from(n).unwrap_or_default());
        Ok(Found { id: row.try_get(0)?, version: number(1)?, oldest: number(2)?, damage })
    }

    /// Refuses to create a store in a database that cannot hold all text. `SQL_ASCII` holds any bytes.
    async fn check_encoding(&self) -> Result<(), ConnectError> {
        let row = self.row("SELECT current_setting('server_encoding')").await;
        let encoding = row.and_then(|row| row.try_get::<_, String>(0));
        match encoding.map_err(|e| failed(self.options, explain(&e)))?.as_str() {
            "UTF8" | "SQL_ASCII" => Ok(()),
            other => Err(failed(
                self.options,
                format!(
                    "its encoding is {other}, which cannot hold all text; use a database that was \
                     created with ENCODING 'UTF8'"
                ),
            )),
        }
    }

    async fn row(&self, sql: &str) -> Result<Row, Error> {
        self.client.query_typed_one(&in_schema(sql, self.options.schema()), &[]).await
    }
}

fn failed(options: &PostgresOptions, reason: String) -> ConnectError {
    ConnectError::Failed { database: options.to_string(), reason }
}
