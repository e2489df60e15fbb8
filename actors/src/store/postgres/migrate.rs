//! Creates and upgrades the schema.

use std::pin::pin;
use std::time::Duration;

use actix_rt::time::{Instant, sleep, timeout};
use futures_util::future::BoxFuture;
use tokio::sync::mpsc;
use tokio_postgres::error::SqlState;
use tokio_postgres::{AsyncMessage, Client, Error, Row};

use super::bounds::{MIGRATION_LOCK_WAIT, RECONNECT_BACKOFF, RECONNECT_BACKOFF_MAX};
use super::connect::{ConnectFailure, RawConnection, connect, explain};
use super::migration_plan::{ConcurrentIndex, MigrationPhase, begin, lift_timeouts};
use super::options::PostgresOptions;
use super::repair::{Damage, REPAIR, has_lagging_sequences};
use super::schema::{MIGRATIONS, Migration, in_schema};
use crate::store::bounds::BUSY_WAIT;
use crate::store::migrated::Migrated;

/// How often a migration reports the transactions that an index build is waiting for.
const MIGRATION_REPORT_EVERY: Duration = Duration::from_secs(10);

/// The maximum number of attempts of a migration to lock its tables. Together they take about five
/// minutes.
const MIGRATION_TRIES_MAX: u32 = 50;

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
    /// The tables are an incomplete copy of another store. They were not repaired, because the copy
    /// has no rows or automatic migration is off.
    #[error("{database} is an incomplete copy: {reason}; run `meshwork migrate` to repair it")]
    #[allow(missing_docs, reason = "named in the message")]
    Incomplete { database: String, reason: String },
    /// The server cannot be reached, or it rejected the login or a migration.
    #[error("cannot use {database}: {reason}")]
    #[allow(missing_docs, reason = "named in the message")]
    Failed { database: String, reason: String },
}

/// Repairs a store that was copied incompletely, and applies the migrations that the database
/// lacks, even if [`PostgresOptions::upgrade`] is off.
///
/// Any number of processes may do this at once, and it has no time limit.
///
/// # Errors
///
/// Returns a [`ConnectError`]. No schema version is then left half applied, and the call can be
/// repeated.
pub async fn migrate(options: &PostgresOptions) -> Result<Migrated, ConnectError> {
    migrate_to(options, MIGRATIONS).await
}

/// Like [`migrate`], but with the given list of migrations.
///
/// # Errors
///
/// Returns the same errors as [`migrate`].
pub async fn migrate_to(
    options: &PostgresOptions,
    migrations: &[Migration],
) -> Result<Migrated, ConnectError> {
    let (mut migrator, found) = Migrator::connect(options, migrations, Duration::ZERO).await?;
    let found = migrator.repair(found).await?;
    let to = migrator.upgrade(found).await?.version;
    Ok(Migrated { from: found.version, to })
}

/// Checks the schema, upgrades it if the options allow that, and returns the id of the store.
pub(super) fn prepare(
    options: &PostgresOptions,
    wait: Duration,
) -> BoxFuture<'_, Result<i64, ConnectError>> {
    Box::pin(async move {
        let (mut migrator, found) = Migrator::connect(options, MIGRATIONS, wait).await?;
        // Never repair an empty copy automatically: only the operator knows whether its rows are still
        // to be loaded.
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
    })
}

/// The row of `meshwork.store`. All values are zero if there is none.
#[derive(Clone, Copy, Default)]
struct SchemaInfo {
    id: i64,
    version: usize,
    oldest: usize,
    damage: Option<Damage>,
}

impl SchemaInfo {
    fn number(self) -> i32 {
        i32::try_from(self.version).unwrap_or(i32::MAX)
    }
}

struct Migrator<'a> {
    options: &'a PostgresOptions,
    migrations: &'a [Migration],
    client: Client,
    messages: mpsc::Receiver<AsyncMessage>,
    is_pooled: bool,
}

impl<'a> Migrator<'a> {
    /// Connects, and retries for up to `wait` while the server is unavailable.
    async fn connect(
        options: &'a PostgresOptions,
        migrations: &'a [Migration],
        wait: Duration,
    ) -> Result<(Self, SchemaInfo), ConnectError> {
        let (began, mut reported) = (Instant::now(), String::new());
        loop {
            let reason = match Self::connect_once(options, migrations).await {
                Ok(connected) => return Ok(connected),
                Err(failure) if failure.is_transient && !wait.is_zero() => failure.reason,
                Err(failure) => return Err(failed(options, failure.reason)),
            };
            let Some(left) = wait.checked_sub(began.elapsed()).filter(|it| !it.is_zero()) else {
                return Err(failed(options, format!("{reason}; gave up after waiting {wait:?}")));
            };
            if reason != reported {
                report_late(options, &reason, wait);
                reported = reason;
            }
            sleep(left.min(RECONNECT_BACKOFF_MAX)).await;
        }
    }

    async fn connect_once(
        options: &'a PostgresOptions,
        migrations: &'a [Migration],
    ) -> Result<(Self, SchemaInfo), ConnectFailure> {
        let connected = async {
            let RawConnection { client, messages, is_pooled, .. } =
                connect_without_timeouts(options).await?;
            let migrator = Self { options, migrations, client, messages, is_pooled };
            let found = migrator.read().await?;
            Ok((migrator, found))
        };
        let limit = options.busy_wait.max(BUSY_WAIT);
        let connected = timeout(limit, connected).await;
        connected.unwrap_or_else(|_| {
            Err(ConnectFailure::transient(format!("no response within {limit:?}")))
        })
    }

    async fn repair(&self, found: SchemaInfo) -> Result<SchemaInfo, ConnectError> {
        let Some(damage) = found.damage else { return Ok(found) };
        let refused = |e: Error| {
            failed(self.options, format!("{damage}, and the repair failed: {}", explain(&e)))
        };
        let wait = self.options.busy_wait.as_millis();
        let script = format!("{} SET LOCAL lock_timeout = {wait}; {REPAIR} COMMIT", begin());
        self.client
            .batch_execute(&in_schema(&script, self.options.schema()))
            .await
            .map_err(refused)?;
        tracing::warn!(
            database = %self.options,
            runbook = "docs/runbook/stores.md#incomplete-copy",
            "repaired an incomplete copy of the store: {damage}",
        );
        self.read().await.map_err(refused)
    }

    async fn upgrade(&mut self, mut found: SchemaInfo) -> Result<SchemaInfo, ConnectError> {
        let options = self.options;
        let refused = |e: Error| failed(options, explain(&e));
        if found.version == 0 {
            self.check_encoding().await?;
        }
        let (known, mut tries) = (self.migrations.len(), 1);
        let is_index = |migration: &Migration| matches!(migration, Migration::Index { .. });
        let mut builder = None;
        if matches!(self.migrations.get(found.version), Some(Migration::Indexed { .. }))
            || self.migrations.iter().skip(found.version).any(is_index)
        {
            let connection = connect_without_timeouts(options).await;
            builder = Some(connection.map_err(|it| failed(options, it.reason))?.client);
        }
        while found.version < known {
            match self.apply_phase(builder.as_ref()).await {
                Ok(true) => {}
                Ok(false) => sleep(RECONNECT_BACKOFF).await,
                Err(e)
                    if matches!(
                        e.code(),
                        Some(&SqlState::LOCK_NOT_AVAILABLE | &SqlState::T_R_DEADLOCK_DETECTED)
                    ) && tries < MIGRATION_TRIES_MAX =>
                {
                    self.report_wait(&explain(&e));
                    tries += 1;
                    self.client.batch_execute("ROLLBACK").await.map_err(refused)?;
                    sleep(2 * MIGRATION_LOCK_WAIT).await;
                }
                Err(e) if self.is_pooled && e.code().is_some_and(is_timeout) => {
                    let remedy = "an index build cannot lift the role's timeouts behind a pooler, \
                                  so migrate over a direct connection";
                    return Err(failed(options, format!("{}; {remedy}", explain(&e))));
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

    /// Applies the next migration phase, using the connection `builder` for statements that run
    /// outside the transaction. Returns `false` if another process is migrating.
    async fn apply_phase(&mut self, builder: Option<&Client>) -> Result<bool, Error> {
        self.client.batch_execute(&begin()).await?;
        // Do not wait for the lock. Waiting holds a snapshot, which would block the lock holder's
        // index build.
        let lock = "SELECT pg_try_advisory_xact_lock({MIGRATION_LOCK})";
        let is_alone: bool = self.row(lock).await?.try_get(0)?;
        let version = if is_alone { self.read().await?.version } else { usize::MAX };
        if version >= self.migrations.len() {
            self.client.batch_execute("ROLLBACK").await?;
            return Ok(is_alone);
        }
        let (phase, schema) = (MigrationPhase::at(self.migrations, version), self.options.schema());
        if let Some(builder) = builder {
            for index in &phase.indexes {
                self.build(index, builder).await?;
            }
        }
        self.client.batch_execute(&in_schema(&phase.script, schema)).await?;
        self.client.batch_execute("COMMIT").await?;
        tracing::info!(database = %self.options, version = phase.to, "applied a schema migration");
        Ok(true)
    }

    async fn build(&mut self, index: &ConcurrentIndex, builder: &Client) -> Result<(), Error> {
        // Skip a complete index. An earlier attempt may have built it, and then timed out waiting
        // for a table lock.
        if self.row(&format!("SELECT {}", index.is_built())).await?.try_get::<_, bool>(0)? {
            return Ok(());
        }
        // This query also closes the previous query's portal, which releases its snapshot.
        self.report_blockers(index).await?;
        for statement in index.build() {
            let statement = in_schema(&statement, self.options.schema());
            let mut running = pin!(builder.batch_execute(&statement));
            loop {
                match timeout(MIGRATION_REPORT_EVERY, &mut running).await {
                    Ok(result) => break result?,
                    Err(_) => self.report_blockers(index).await?,
                }
            }
        }
        Ok(())
    }

    async fn report_blockers(&mut self, index: &ConcurrentIndex) -> Result<(), Error> {
        while self.messages.try_recv().is_ok() {}
        let report = in_schema(&index.report_blockers(), self.options.schema());
        self.client.batch_execute(&report).await?;
        if let Ok(AsyncMessage::Notice(warning)) = self.messages.try_recv() {
            self.report_wait(warning.message());
        }
        Ok(())
    }

    fn report_wait(&self, reason: &str) {
        tracing::warn!(
            database = %self.options,
            reason,
            runbook = "docs/runbook/stores.md#migration-waits",
            "a schema migration is waiting for other transactions, and will continue by itself",
        );
    }

    async fn read(&self) -> Result<SchemaInfo, Error> {
        // Query `pg_tables`, because `to_regclass` could use a cache that does not yet include
        // another process's commit.
        let exists = "
            SELECT EXISTS (SELECT FROM pg_tables WHERE schemaname = 'meshwork' AND tablename = 'store')";
        if !self.row(exists).await?.try_get::<_, bool>(0)? {
            return Ok(SchemaInfo::default());
        }
        // Version 1 has no column `oldest`.
        let store = "
            SELECT id, version, coalesce((to_json(s) ->> 'oldest')::integer, version) FROM meshwork.store s";
        let schema = self.options.schema();
        let Some(row) = self.client.query_typed(&in_schema(store, schema), &[]).await?.pop() else {
            return Ok(SchemaInfo { damage: Some(Damage::NoRows), ..SchemaInfo::default() });
        };
        let damage =
            has_lagging_sequences(&self.client, schema).await?.then_some(Damage::Sequences);
        let number = |at| row.try_get::<_, i32>(at).map(|n| usize::try_from(n).unwrap_or_default());
        Ok(SchemaInfo { id: row.try_get(0)?, version: number(1)?, oldest: number(2)?, damage })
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

/// Logs that a starting process waits for its database.
pub(super) fn report_late(options: &PostgresOptions, reason: &str, wait: Duration) {
    tracing::warn!(
        database = %options,
        %reason,
        ?wait,
        runbook = "docs/runbook/stores.md#late-database",
        "the database is not available yet; waiting for it",
    );
}

/// Connects, and disables the database role's timeouts unless the connection goes through a pooler.
async fn connect_without_timeouts(
    options: &PostgresOptions,
) -> Result<RawConnection, ConnectFailure> {
    let connection = connect(options).await?;
    if !connection.is_pooled {
        connection.client.batch_execute(&lift_timeouts(false)).await?;
    }
    Ok(connection)
}

/// Returns `true` for the errors of `statement_timeout` and `transaction_timeout`.
fn is_timeout(state: &SqlState) -> bool {
    *state == SqlState::QUERY_CANCELED || state.code() == "25P04"
}

fn failed(options: &PostgresOptions, reason: String) -> ConnectError {
    ConnectError::Failed { database: options.to_string(), reason }
}
