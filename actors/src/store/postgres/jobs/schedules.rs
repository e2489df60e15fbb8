//! Reads schedules, and changes them by compare-and-swap.

use actix_rt::time::Instant;
use meshwork_protocol::store::{
    NewJob, ReadSchedules, ScheduleIndex, ScheduleRow, ScheduleSelection, Schedules, StoreResult,
    SwapSchedule, Swapped,
};
use tokio_postgres::Row;

use super::enqueue::call_enqueue;
use crate::store::postgres::bounds::KEY_LOCK_WAIT;
use crate::store::postgres::connect::explain;
use crate::store::postgres::connection::PgConnection;
use crate::store::postgres::query::{Query, query};
use crate::store::postgres::read::Read;
use crate::store::postgres::rows::{RowError, saturated, unsigned};
use crate::store::postgres::session::{AccessMode, PgSession};
use crate::store::postgres::task::Task;
use meshwork_protocol::store::StoreError;

/// Builds a statement that reads up to `$1` schedules, each with the summary of all schedules. It always
/// returns at least one row.
macro_rules! select {
    ($filter:literal, $order:literal) => {
        concat!(
            "WITH summary AS MATERIALIZED (
                SELECT c.unix_ms, e.edition, EXISTS (SELECT FROM meshwork.schedules) AS has_schedules,
                    (SELECT due_ms FROM meshwork.schedules WHERE due_ms > c.unix_ms ORDER BY due_ms LIMIT 1) AS next_due_ms,
                    (SELECT cursor_ms FROM meshwork.schedules WHERE cursor_ms IS NOT NULL ORDER BY cursor_ms DESC LIMIT 1) AS cursor_max_ms
                FROM meshwork.clock() c CROSS JOIN meshwork.schedule_edition e WHERE e.one
            )
            SELECT c.*, s.* FROM summary c LEFT JOIN LATERAL (
                SELECT key, version, record, name, is_declared, due_ms, cursor_ms, alert_ms
                FROM meshwork.schedules WHERE ", $filter, " ORDER BY ", $order, " LIMIT $1
            ) s ON true ORDER BY ", $order
        )
    };
}

const KEYS: &str = select!("key = ANY ($2)", "key");
const DECLARED: &str =
    select!("key = ANY ($2 || ARRAY(SELECT key FROM meshwork.schedules WHERE is_declared))", "key");
const RANGE: &str = select!("key > $2 AND key < $3", "key");
const AFTER: &str = select!("key > $2", "key");
/// With `=`, the planner could take the order from the primary key, and filter every row.
const NAMED: &str = select!("name BETWEEN $2 AND $2", "name, key");
const DUE: &str = select!("(due_ms, key) > ($2, $3) AND due_ms <= c.unix_ms", "due_ms, key");
const AHEAD: &str = select!("cursor_ms > $2", "cursor_ms DESC, key DESC");
const ALERTS: &str = select!("alert_ms <= c.unix_ms", "alert_ms DESC, key DESC");
const CREATE: &str = "
    INSERT INTO meshwork.schedules VALUES ($1, $2, $3, $4, $5, $6, $7, $8) ON CONFLICT DO NOTHING RETURNING 1";
const REPLACE: &str = "
    UPDATE meshwork.schedules
    SET version = $2, record = $3, name = $4, is_declared = $5, due_ms = $6, cursor_ms = $7, alert_ms = $8
    WHERE key = $1 AND version = $9 RETURNING 1";
const REMOVE: &str = "DELETE FROM meshwork.schedules WHERE key = $1 AND version = $2 RETURNING 1";
const HAS_VERSION: &str = "SELECT 1 FROM meshwork.schedules WHERE key = $1 AND version = $2";
const EDIT: &str = "UPDATE meshwork.schedule_edition SET edition = $1 WHERE one";
/// Shortens the lock timeout, because an application's transaction may hold the job's unique key.
/// The scheduler then continues with the other schedules, and retries this one later.
const SET_LOCK_TIMEOUT: &str = "SELECT set_config('lock_timeout', $1, true)";
/// Rolls back, and opens a new empty transaction for the `COMMIT` with which every task ends.
const UNDO: &str = "ROLLBACK AND CHAIN";

impl Read for ReadSchedules {
    fn query(&self) -> Query<'_> {
        let max = i64::from(self.max);
        match &self.selection {
            ScheduleSelection::Keys(keys) => query!(KEYS, max, keys.as_slice()),
            ScheduleSelection::Declared(keys) => query!(DECLARED, max, keys.as_slice()),
            ScheduleSelection::Range { after, before: Some(before) } => {
                query!(RANGE, max, after.as_str(), before.as_str())
            }
            ScheduleSelection::Range { after, before: None } => query!(AFTER, max, after.as_str()),
            ScheduleSelection::Named(name) => query!(NAMED, max, name.as_str()),
            ScheduleSelection::Due { after: (due_ms, key) } => {
                query!(DUE, max, saturated(*due_ms), key.as_str())
            }
            ScheduleSelection::Ahead(ms) => query!(AHEAD, max, saturated(*ms)),
            ScheduleSelection::Alerts => query!(ALERTS, max),
        }
    }

    fn response(&self, rows: &[Row]) -> Result<Schedules, RowError> {
        let first = rows.first().ok_or("the table schedule_edition is empty")?;
        let mut schedules = Schedules {
            now_ms: unsigned(first.try_get("unix_ms")?)?,
            edition: first.try_get("edition")?,
            has_schedules: first.try_get("has_schedules")?,
            next_due_ms: time(first, "next_due_ms")?,
            cursor_max_ms: time(first, "cursor_max_ms")?,
            rows: Vec::new(),
        };
        for row in rows {
            if let Some(key) = row.try_get("key")? {
                let index = ScheduleIndex {
                    name: row.try_get("name")?,
                    is_declared: row.try_get("is_declared")?,
                    due_ms: time(row, "due_ms")?,
                    cursor_ms: time(row, "cursor_ms")?,
                    alert_ms: time(row, "alert_ms")?,
                };
                let (version, record) = (row.try_get("version")?, row.try_get("record")?);
                schedules.rows.push(ScheduleRow { key, version, record, index });
            }
        }
        Ok(schedules)
    }
}

fn time(row: &Row, column: &str) -> Result<Option<u64>, RowError> {
    row.try_get::<_, Option<i64>>(column)?.map(unsigned).transpose()
}

impl Task for SwapSchedule {
    async fn run(&self, session: &mut PgSession, deadline: Instant) -> StoreResult<Swapped> {
        let (key, version) = (self.key.as_str(), self.version);
        let ScheduleIndex { name, is_declared, due_ms, cursor_ms, alert_ms } = &self.index;
        let (name, is_declared) = (name.as_str(), *is_declared);
        let [due, cursor, alert] = [due_ms, cursor_ms, alert_ms].map(|ms| ms.map(saturated));
        let swap = async |conn: &PgConnection| {
            let change = match (self.record.as_deref(), self.expected) {
                (Some(record), None) => {
                    query!(CREATE, key, version, record, name, is_declared, due, cursor, alert)
                }
                (Some(record), Some(expected)) => query!(
                    REPLACE,
                    key,
                    version,
                    record,
                    name,
                    is_declared,
                    due,
                    cursor,
                    alert,
                    expected
                ),
                (None, expected) => query!(REMOVE, key, expected),
            };
            let [changed] = conn.run([change]).await?;
            if changed.is_empty() {
                let own = conn.commit(&[query!(HAS_VERSION, key, version)]).await?;
                return Ok(Swapped::of_mismatch(own.iter().any(|rows| !rows.is_empty())));
            }
            let schema = conn.database.options().schema();
            for NewJob { spec, affinity, .. } in self.insert.iter().flat_map(|it| &it.jobs) {
                if spec.terms.unique.is_some() {
                    conn.run([query!(SET_LOCK_TIMEOUT, KEY_LOCK_WAIT.as_millis().to_string())])
                        .await?;
                }
                let stored = call_enqueue(&conn.raw.client, schema, affinity, spec, false).await;
                let stored = stored.map_err(|error| StoreError::Failed(explain(&error)))?;
                if stored != spec.id {
                    conn.commit(&[query!(UNDO)]).await?;
                    return Ok(Swapped::KeyHeld(stored));
                }
            }
            if self.is_edit {
                conn.commit(&[query!(EDIT, version)]).await?;
            }
            Ok(Swapped::Yes)
        };
        session.transact(AccessMode::Idempotent, deadline, swap).await
    }
}
