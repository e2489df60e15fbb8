//! Creates and upgrades the schema.

use std::time::Duration;

use actix_rt::time::{Instant, sleep, timeout};
use futures_util::future::BoxFuture;
use tokio_postgres::error::SqlState;
use tokio_postgres::{Client, Error, Row};

use super::bounds::{MIGRATION_LOCK_WAIT, RECONNECT_BACKOFF, RECONNECT_BACKOFF_MAX};
use super::connect::{ConnectFailure, RawConnection, connect, explain};
use super::migration_plan::{begin, lift_timeouts, upgrade};
use super::options::PostgresOptions;
use super::repair::{Damage, REPAIR, has_lagging_sequences};
use super::schema::{MIGRATIONS, Migration, in_schema};
use crate::store::bounds::BUSY_WAIT;
use crate::store::migrated::Migrated;

/// The maximum number of attempts of a migration to lock its tables. Together they take about five
/// minutes.
const MIGRATION_TRIES_MAX: u32 = 50;

/// Why a database cannot be used as a store.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ConnectError {
    /// A newer meshwork has upgraded the schema.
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
/// Returns a [`ConnectError`], for example if a migration is due and a node holds a lease. No
/// migration is then applied, and the call can be repeated.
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
    let (migrator, found) = Migrator::connect(options, migrations, Duration::ZERO).await?;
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
        let (migrator, found) = Migrator::connect(options, MIGRATIONS, wait).await?;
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
        let id = migrator.upgrade(found).await?.id;
        // Every write does this first, so it may fail here, as it does for a read-only role.
        _ = migrator.row("SELECT meshwork.pause_if_restored()").await;
        Ok(id)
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
            let RawConnection { client, is_pooled, .. } = connect(options).await?;
            // A session's settings would reach the other clients of a pooler.
            if !is_pooled {
                client.batch_execute(&lift_timeouts(false)).await?;
            }
            let migrator = Self { options, migrations, client };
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

    async fn upgrade(&self, mut found: SchemaInfo) -> Result<SchemaInfo, ConnectError> {
        let options = self.options;
        let refused = |e: Error| failed(options, explain(&e));
        if found.version == 0 {
            self.check_encoding().await?;
        }
        let (known, mut tries) = (self.migrations.len(), 1);
        while found.version < known {
            match self.apply().await {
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

    /// Applies the missing migrations. Returns `false` if another process is migrating.
    async fn apply(&self) -> Result<bool, Error> {
        self.client.batch_execute(&begin()).await?;
        // The other migration may take longer than this transaction may wait for a lock.
        let lock = "SELECT pg_try_advisory_xact_lock({MIGRATION_LOCK})";
        let is_alone: bool = self.row(lock).await?.try_get(0)?;
        let from = if is_alone { self.read().await?.version } else { usize::MAX };
        let version = self.migrations.len();
        if from >= version {
            self.client.batch_execute("ROLLBACK").await?;
            return Ok(is_alone);
        }
        let script = upgrade(self.migrations, from);
        self.client.batch_execute(&in_schema(&script, self.options.schema())).await?;
        self.client.batch_execute("COMMIT").await?;
        tracing::info!(database = %self.options, version, "applied a schema migration");
        Ok(true)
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

fn failed(options: &PostgresOptions, reason: String) -> ConnectError {
    ConnectError::Failed { database: options.to_string(), reason }
}
