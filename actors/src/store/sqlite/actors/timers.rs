//! Keeps the index of each actor's [timers](meshwork_protocol::store::actors::turns::requests).
//!
//! An entry lives as long as its job, finished or not. Requests that cancel, retry or finish jobs
//! therefore never touch the index.

use meshwork_protocol::id::JobId;
use meshwork_protocol::job::JobSpec;
use meshwork_protocol::store::actors::state::StateKey;
use meshwork_protocol::store::actors::turns::StoredTimer;
use meshwork_protocol::store::actors::turns::timer_address;
use meshwork_protocol::store::clock::DueTime;
use rusqlite::Row;

use crate::store::sqlite::columns::{due_time, number, unsigned};
use crate::store::sqlite::database::Tx;

const SET: &str = "
    INSERT OR REPLACE INTO meshwork_timers (tenant, key, seq, due_by, due_ms) VALUES (?1, ?2, ?3, ?4, ?5)";
pub(crate) const OF_ACTOR: &str = sql!("
    SELECT t.seq, j.id, t.due_by, t.due_ms, s.due_by, s.due_ms, s.state = " CLAIMED ", s.serial_key IS NOT NULL
    FROM meshwork_timers t CROSS JOIN job_states s ON s.seq = t.seq CROSS JOIN jobs j ON j.seq = t.seq
    WHERE t.tenant = ?1 AND t.key = ?2 AND s.finished_ms IS NULL ORDER BY t.seq DESC");
const POSTPONE: &str = sql!("
    UPDATE job_states SET state = " SCHEDULED ", owner = NULL, token = token + 1, error = NULL, due_by = ?3, due_ms = ?4
    WHERE seq = ?1 AND owner = ?2");
const ANY: &str = "SELECT 1 FROM meshwork_timers";
const AMONG: &str = sql!("
    SELECT j.tenant, j.key, j.seq FROM json_each(?1) e CROSS JOIN jobs j ON j.seq = e.value WHERE " {IS_TIMER("j.origin")});
const FORGET: &str = "DELETE FROM meshwork_timers WHERE tenant = ?1 AND key = ?2 AND seq = ?3";

fn set(tx: &Tx<'_>, tenant: &str, key: &str, seq: i64, due: DueTime) -> rusqlite::Result<()> {
    let entry = (tenant, key, seq, due.clock as u8, number(due.ms));
    tx.connection.prepare_cached(SET)?.execute(entry).map(drop)
}

/// Indexes a new job if it is a timer.
pub(crate) fn inserted(tx: &Tx<'_>, seq: i64, job: &JobSpec, due: DueTime) -> rusqlite::Result<()> {
    timer_address(job).map_or(Ok(()), |key| set(tx, job.tenant.as_str(), key, seq, due))
}

/// Returns `true` if the index has any entry.
pub(crate) fn is_in_use(tx: &Tx<'_>) -> rusqlite::Result<bool> {
    tx.connection.prepare_cached(ANY)?.exists([])
}

/// Returns the timers of an actor, newest first.
pub(crate) fn timers_of(tx: &Tx<'_>, key: &StateKey) -> rusqlite::Result<Vec<StoredTimer>> {
    let timer = |row: &Row<'_>| {
        Ok(StoredTimer {
            seq: unsigned(row, 0)?,
            id: JobId::from_bytes(row.get(1)?),
            due: tx.now.earlier(due_time(row, 2)?, due_time(row, 4)?),
            is_claimed: row.get(6)?,
            has_fired: row.get(7)?,
        })
    };
    let mut read = tx.connection.prepare_cached(OF_ACTOR)?;
    read.query_map((key.tenant.as_str(), &key.key), timer)?.collect()
}

/// Reschedules a timer if the node `owner` has claimed it. The timer keeps its position in the
/// actor's order.
pub(crate) fn postpone(
    tx: &Tx<'_>,
    owner: i64,
    key: &StateKey,
    timer: &StoredTimer,
    to: DueTime,
) -> rusqlite::Result<()> {
    let (mut postpone, seq) = (tx.connection.prepare_cached(POSTPONE)?, number(timer.seq));
    if postpone.execute((seq, owner, to.clock as u8, number(to.ms)))? == 1 {
        set(tx, key.tenant.as_str(), &key.key, seq, timer.due)?;
    }
    Ok(())
}

/// Removes the timer index entries of jobs that are about to be deleted. `seqs` is a JSON array.
pub(crate) fn forget_timers(tx: &Tx<'_>, seqs: &str) -> rusqlite::Result<()> {
    if is_in_use(tx)? {
        let mut read = tx.connection.prepare_cached(AMONG)?;
        for entry in read.query_map([seqs], |row| <(String, Option<String>, i64)>::try_from(row))? {
            tx.connection.prepare_cached(FORGET)?.execute(entry?)?;
        }
    }
    Ok(())
}
