//! Chooses the next job of a serial key that has a hold or an undoer (a job that runs as part of a
//! compensation). [`meshwork_protocol::store::flows::compensation`] has the rules.

use meshwork_protocol::id::JobId;
use meshwork_protocol::store::jobs::serial_keys::{SerialPosition, next_front};
use rusqlite::{OptionalExtension, Row};

use crate::store::sqlite::columns::{number, unsigned};
use crate::store::sqlite::database::Tx;

const HOLD: &str = "
    INSERT OR IGNORE INTO meshwork_holds (flow, tenant, serial_key)
    SELECT ?2, tenant, serial_key FROM job_states WHERE seq = ?1";
const HAS_HOLD: &str = "SELECT 1 FROM meshwork_holds WHERE flow = ?1";
const RELEASE: &str = "DELETE FROM meshwork_holds WHERE flow = ?1 RETURNING tenant, serial_key";
pub(crate) const IS_HELD: &str =
    "SELECT 1 FROM meshwork_holds WHERE tenant = ?1 AND serial_key = ?2";
const KEY: &str =
    "SELECT tenant, serial_key FROM job_states WHERE seq = ?1 AND serial_key IS NOT NULL";
/// Selects the first two jobs of a serial key: its front job if it has one, and then the oldest
/// waiting jobs.
pub(crate) const POSITIONS: &str = sql!("
    SELECT seq, due_by >= " BLOCKED ", due_by & " BEHIND " FROM job_states INDEXED BY serial_keys
    WHERE tenant = ?1 AND serial_key = ?2 AND finished_ms IS NULL ORDER BY due_by & " BEHIND ", seq LIMIT 2");
pub(crate) const UNDOER: &str = sql!("
    SELECT u.seq FROM meshwork_undoers u CROSS JOIN job_states s ON s.seq = u.seq
    WHERE u.tenant = ?1 AND u.serial_key = ?2 AND s.state = " SCHEDULED " AND s.due_by & " BEHIND " ORDER BY u.seq");
const MOVE: &str =
    sql!("UPDATE job_states SET due_by = due_by + iif(?2, -" BEHIND ", " BEHIND ") WHERE seq = ?1");

/// Makes a running flow hold its serial key.
pub(crate) fn take(tx: &Tx<'_>, seq: i64, flow: JobId) -> rusqlite::Result<()> {
    tx.connection.prepare_cached(HOLD)?.execute((seq, flow.as_bytes())).map(drop)
}

pub(crate) fn has_hold(tx: &Tx<'_>, flow: JobId) -> rusqlite::Result<bool> {
    tx.connection.prepare_cached(HAS_HOLD)?.exists([flow.as_bytes()])
}

pub(crate) fn is_held(tx: &Tx<'_>, tenant: &str, key: &str) -> rusqlite::Result<bool> {
    tx.connection.prepare_cached(IS_HELD)?.exists((tenant, key))
}

/// Releases the hold of `flow`, if it has one.
pub(crate) fn release(tx: &Tx<'_>, flow: JobId) -> rusqlite::Result<()> {
    let key =
        tx.connection.prepare_cached(RELEASE)?.query_row([flow.as_bytes()], |row| row.try_into());
    // Nudge the node if the key's next job was released. A node claims by itself after finishing a
    // job with a serial key, but the job that ended this hold may not have the key.
    if let Some(key) = key.optional()?
        && follow_key(tx, &key)?
    {
        tx.released(i16::MIN);
    }
    Ok(())
}

/// If the job `seq` has a serial key, moves that key's next job to the front, provided that the
/// next job is allowed to run.
pub(crate) fn follow(tx: &Tx<'_>, seq: i64) -> rusqlite::Result<()> {
    let key = tx.connection.prepare_cached(KEY)?.query_row([seq], |row| row.try_into());
    key.optional()?.map_or(Ok(()), |key| follow_key(tx, &key).map(drop))
}

/// Moves the next job of a serial key to the front if it is allowed to run. Returns `true` if a job
/// was moved.
fn follow_key(tx: &Tx<'_>, (tenant, key): &(String, String)) -> rusqlite::Result<bool> {
    let position = |row: &Row<'_>| {
        Ok((SerialPosition { seq: unsigned(row, 0)?, is_blocked: row.get(1)? }, row.get(2)?))
    };
    let mut read = tx.connection.prepare_cached(POSITIONS)?;
    let positions: Vec<(SerialPosition, bool)> =
        read.query_map((tenant, key), position)?.collect::<Result<_, _>>()?;
    let (front, behind) = match positions[..] {
        [(behind, true), ..] => (None, behind),
        [(front, false), (behind, true)] if front.is_blocked => (Some(front), behind),
        _ => return Ok(false),
    };
    let undoer =
        tx.connection.prepare_cached(UNDOER)?.query_row((tenant, key), |row| unsigned(row, 0));
    let next = next_front(front, behind, undoer.optional()?, is_held(tx, tenant, key)?);
    let Some(next) = next else { return Ok(false) };
    let mut to_front = tx.connection.prepare_cached(MOVE)?;
    if let Some(front) = front {
        to_front.execute((number(front.seq), false))?;
    }
    to_front.execute((number(next), true)).map(|_| true)
}
