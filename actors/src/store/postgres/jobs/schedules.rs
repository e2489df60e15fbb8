//! Reads schedules, and changes them by compare-and-swap.

use actix_rt::time::Instant;
use meshwork_protocol::store::{
    NewJob, ReadSchedules, ScheduleRow, Schedules, StoreResult, SwapSchedule, Swapped,
};
use tokio_postgres::Row;

use super::enqueue::call_enqueue;
use crate::store::postgres::bounds::KEY_LOCK_WAIT;
use crate::store::postgres::connect::explain;
use crate::store::postgres::connection::PgConnection;
use crate::store::postgres::query::{Query, query};
use crate::store::postgres::read::Read;
use crate::store::postgres::rows::{RowError, unsigned};
use crate::store::postgres::session::{AccessMode, PgSession};
use crate::store::postgres::task::Task;
use meshwork_protocol::store::StoreError;

/// Reads all schedules if any schedule has been edited since edition `$1`. Otherwise reads only the
/// schedules whose keys are in `$2`. Always returns at least one row.
const READ: &str = "
    SELECT c.unix_ms, e.edition, s.key, s.version, s.record
    FROM meshwork.clock() c CROSS JOIN meshwork.schedule_edition e LEFT JOIN LATERAL (
        (SELECT * FROM meshwork.schedules WHERE e.edition IS DISTINCT FROM $1 OFFSET 0)
        UNION ALL (SELECT * FROM meshwork.schedules WHERE e.edition = $1 AND key = ANY ($2) OFFSET 0)
    ) s ON true WHERE e.one";
const CREATE: &str =
    "INSERT INTO meshwork.schedules VALUES ($1, $2, $3) ON CONFLICT DO NOTHING RETURNING 1";
const REPLACE: &str = "
    UPDATE meshwork.schedules SET version = $2, record = $3 WHERE key = $1 AND version = $4 RETURNING 1";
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
        query!(READ, self.known, self.keys.as_slice())
    }

    fn response(&self, rows: &[Row]) -> Result<Schedules, RowError> {
        let first = rows.first().ok_or("the table schedule_edition is empty")?;
        let (now_ms, edition) = (unsigned(first.try_get(0)?)?, first.try_get(1)?);
        let mut schedules = Schedules { now_ms, edition, rows: Vec::new() };
        for row in rows {
            if let Some(key) = row.try_get(2)? {
                let (version, record) = (row.try_get(3)?, row.try_get(4)?);
                schedules.rows.push(ScheduleRow { key, version, record });
            }
        }
        Ok(schedules)
    }
}

impl Task for SwapSchedule {
    async fn run(&self, session: &mut PgSession, deadline: Instant) -> StoreResult<Swapped> {
        let (key, version) = (self.key.as_str(), self.version);
        let swap = async |conn: &PgConnection| {
            let change = match (self.record.as_deref(), self.expected) {
                (Some(record), None) => query!(CREATE, key, version, record),
                (Some(record), Some(expected)) => query!(REPLACE, key, version, record, expected),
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
