//! Recovers the jobs of a lease that has ended.

use meshwork_protocol::id::JobId;
use meshwork_protocol::job::JobState;
use meshwork_protocol::store::Reaped;
use meshwork_protocol::store::nodes::recovery::{
    Charges, HeldJob, LeaseEnd, Orphaned, Strike, Strikes,
};
use rusqlite::params;

use crate::store::sqlite::columns::{number, unsigned};
use crate::store::sqlite::database::Tx;
use crate::store::sqlite::jobs::attempts::note_error;
use crate::store::sqlite::jobs::failures::report_deaths;
use crate::store::sqlite::jobs::settle::rows_may_have_ended;

pub(crate) const HELD: &str = sql!("
    SELECT s.seq, s.state, s.crashes, j.id, s.started, s.lapses,
        s.attempts >= j.max_attempts, j.at_most_once OR j.max_attempts = 1, s.cancelled, s.is_message, s.suspect, s.strikes,
        s.has_steps AND EXISTS (SELECT 1 FROM meshwork_steps WHERE job = s.seq)
    FROM job_states s INDEXED BY held JOIN jobs j ON j.seq = s.seq
    WHERE s.state IN (" CLAIMED ", " RUNNING ") AND s.owner = ?1 ORDER BY s.seq");
pub(crate) const REQUEUE: &str = "
    UPDATE job_states SET
        state = ?2, owner = NULL, token = token + 1, crashes = ?3, error = coalesce(?4, error),
        postponement = iif(?4 IS NULL, postponement, NULL),
        finished_ms = ?5, attempts = attempts - ?6, lapses = ?7, due_ms = coalesce(?8, due_ms),
        cause = ?9, started = iif(?10, started, 0), expires_ms = iif(?10, NULL, expires_ms),
        suspect = suspect OR ?11, strikes = ?12
    WHERE seq = ?1";
const WITHDRAW_STRIKE: &str = "
    UPDATE job_states SET
        strikes = max(strikes - 1, 0), suspect = suspect AND NOT ?2, crashes = max(crashes - ?3, 0)
    WHERE seq = (SELECT seq FROM jobs WHERE id = ?1) AND finished_ms IS NULL";

/// Revokes all of the node's claims, and deletes its report.
pub(super) fn orphan(tx: &Tx<'_>, node: i64, end: LeaseEnd) -> rusqlite::Result<Reaped> {
    tx.connection.prepare_cached("DELETE FROM node_reports WHERE node = ?1")?.execute([node])?;
    let rows = tx
        .connection
        .prepare_cached(HELD)?
        .query_map([node], |row| {
            let was_running = row.get::<_, u8>(1)? == JobState::Running.number();
            let started = was_running.then(|| unsigned(row, 4)).transpose()?;
            let charges = Charges { crashes: row.get(2)?, lapses: row.get(5)? };
            let row_id = (row.get::<_, i64>(0)?, JobId::from_bytes(row.get(3)?));
            let (is_last, runs_once, is_cancelled) = (row.get(6)?, row.get(7)?, row.get(8)?);
            let (is_message, is_suspect) = (row.get(9)?, row.get(10)?);
            let job = HeldJob {
                started,
                charges,
                strikes: row.get(11)?,
                is_last,
                runs_once,
                is_cancelled,
                is_message,
                is_suspect,
                is_flow: row.get(12)?,
            };
            Ok((row_id, job))
        })?
        .collect::<Result<Vec<_>, _>>()?;
    let (slots, declared): (u32, u8) = tx
        .connection
        .prepare_cached("SELECT slots, foretold FROM nodes WHERE seq = ?1")?
        .query_row([node], |row| Ok((row.get(0)?, row.get(1)?)))?;
    let end = LeaseEnd::from_number(declared).unwrap_or(end);
    let (row_ids, held): (Vec<_>, Vec<_>) = rows.into_iter().unzip();
    let seqs: Vec<i64> = row_ids.iter().map(|(seq, _)| *seq).collect();
    let (mut reaped, mut new_strikes) = (Reaped::default(), Strikes::default());
    let mut dead = Vec::new();
    let mut requeue = tx.connection.prepare_cached(REQUEUE)?;
    for ((seq, id), orphaned) in row_ids.into_iter().zip(tx.crash_rule.orphan(end, slots, &held)) {
        reaped.add(id, &orphaned);
        new_strikes.add(id, &orphaned);
        dead.extend((orphaned.state == JobState::Dead).then_some(seq));
        let cause = orphaned.cause().map_or(0, |cause| cause as u8);
        let due = tx.now.after(orphaned.delay_ms());
        let Orphaned {
            state, had_begun, is_uncounted, charges, is_suspect, strikes, error, ..
        } = orphaned;
        if let Some(error) = &error {
            note_error(tx, seq, error, None)?;
        }
        let finished_ms = state.is_final().then(|| number(tx.now.unix_ms));
        let due_ms = (state == JobState::Failed).then(|| number(due.ms));
        let Charges { crashes, lapses } = charges;
        let state = state.number();
        requeue.execute(params![
            seq,
            state,
            crashes,
            error,
            finished_ms,
            is_uncounted,
            lapses,
            due_ms,
            cause,
            had_begun,
            is_suspect,
            strikes,
        ])?;
    }
    tx.connection
        .prepare_cached("UPDATE nodes SET struck = ?2 WHERE seq = ?1")?
        .execute((node, new_strikes.encode()))?;
    report_deaths(tx, dead)?;
    rows_may_have_ended(tx, seqs)?;
    Ok(reaped)
}

/// Withdraws the strikes of a lease whose process has registered again.
pub(super) fn withdraw_strikes(tx: &Tx<'_>, node: i64) -> rusqlite::Result<()> {
    let stored: Option<String> = tx
        .connection
        .prepare_cached("SELECT struck FROM nodes WHERE seq = ?1")?
        .query_row([node], |row| row.get(0))?;
    let mut withdraw = tx.connection.prepare_cached(WITHDRAW_STRIKE)?;
    for (job, strike) in Strikes::decode(stored.as_deref()).0 {
        withdraw.execute((
            job.as_bytes(),
            strike == Strike::Suspected,
            strike == Strike::Charged,
        ))?;
    }
    Ok(())
}
