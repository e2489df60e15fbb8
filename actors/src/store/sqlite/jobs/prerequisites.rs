//! Tracks the prerequisites of jobs, and updates dependent jobs when a prerequisite finishes.
//!
//! `settle.rs` first checks whether any job is waiting. If no job is waiting, finishing a job costs
//! nothing extra.

use std::collections::BTreeMap;

use meshwork_protocol::id::JobId;
use meshwork_protocol::job::{JobState, Prerequisite};
use meshwork_protocol::store::jobs::prerequisites::{NewDependant, PREREQUISITES_PAGE_MAX};
use meshwork_protocol::store::{PrerequisitePage, ReadPrerequisites};
use rusqlite::OptionalExtension;

use super::duplicates::{or_holder, stored_id};
use super::lookup::{job, state};
use crate::store::sqlite::columns::number;
use crate::store::sqlite::database::Tx;
use crate::store::sqlite::operation::{Operation, OperationResult, Precedence};

/// The flag in `due_by` of a job that waits for prerequisites. The statements below use its literal
/// value.
pub(crate) const AFTER: u8 = 4;

/// The value of `awaited` for a prerequisite that must succeed, but was never stored or was deleted
/// without succeeding. No job has this seq. The statements use its literal value.
const MISSING: i64 = 0;

const FIND: &str =
    "SELECT j.seq, s.state FROM jobs j CROSS JOIN job_states s ON s.seq = j.seq WHERE j.id = ?1";
const NOTE: &str = "
    INSERT INTO prerequisites (job, nth, awaited, must_succeed, has_ended) VALUES (?1, ?2, ?3, ?4, ?5)";
/// Blocks a job on its prerequisites. The state is checked because inserting a later job of the
/// same request may have expired this one.
const WAIT: &str = sql!("UPDATE job_states SET state = " SCHEDULED ", due_by = due_by + 4 WHERE seq = ?1 AND state IN (" SCHEDULED ", " QUEUED ")");
const FAIL: &str = sql!("
    UPDATE job_states SET state = " CANCELLED ", cause = " PREREQUISITE_FAILED ", finished_ms = ?2 WHERE seq = ?1 AND state IN (" SCHEDULED ", " QUEUED ")");
/// Selects the unsettled dependants of the finished job `?1`, and whether its outcome cancels each
/// of them.
pub(crate) const AWAITED_BY: &str = sql!("
    SELECT p.job, p.nth, p.must_succeed AND e.state <> " SUCCEEDED "
    FROM job_states e CROSS JOIN prerequisites p INDEXED BY awaited_by ON p.awaited = e.seq
    WHERE e.seq = ?1 AND e.state IN " FINISHED " AND p.has_ended = 0 LIMIT ?2");
pub(crate) const NOTE_END: &str =
    "UPDATE prerequisites SET has_ended = 1 WHERE job = ?1 AND nth = ?2";
/// Unblocks a job once all its prerequisites have finished. If the job's due time is in the future,
/// that time is kept. Otherwise the job becomes due now on the monotonic clock.
pub(crate) const MAKE_DUE: &str = sql!("
    UPDATE job_states
    SET due_by = (due_by - 4) | (due_ms <= iif(due_by & 1, ?3, ?2)),
        due_ms = iif(due_ms <= iif(due_by & 1, ?3, ?2), ?3, due_ms)
    WHERE seq = ?1 AND state = " SCHEDULED " AND due_by >= 4 AND NOT EXISTS (
        SELECT 1 FROM prerequisites INDEXED BY not_ended WHERE job = ?1 AND has_ended = 0
    ) RETURNING priority");
pub(crate) const CLOSE_EDGES: &str =
    "UPDATE prerequisites SET has_ended = 1 WHERE job = ?1 AND has_ended = 0";
/// Finds a row if the job is a compensation, which stays blocked until it is next in its flow's
/// unwinding.
const IS_QUEUED_COMPENSATION: &str = "SELECT 1 FROM meshwork_undo_waits WHERE job = (SELECT id FROM jobs WHERE seq = ?1) AND nth > 0";
const IS_AFTER: &str =
    sql!("SELECT 1 FROM job_states WHERE seq = ?1 AND state = " SCHEDULED " AND due_by >= 4");
pub(crate) const PREREQUISITES: &str = "
    SELECT j.id, s.state, s.attempts, s.error, s.result, s.cause, s.progress, p.nth
    FROM jobs w CROSS JOIN prerequisites p ON p.job = w.seq
    CROSS JOIN job_states s ON s.seq = p.awaited CROSS JOIN jobs j ON j.seq = p.awaited
    WHERE w.id = ?1 AND p.nth >= ?2 ORDER BY p.nth LIMIT ?3";
const NAMED: &str = "
    SELECT j.id, p.must_succeed
    FROM jobs w CROSS JOIN prerequisites p ON p.job = w.seq CROSS JOIN jobs j ON j.seq = p.awaited
    WHERE w.id = ?1 ORDER BY p.nth";
const LOSE: &str =
    "UPDATE prerequisites SET awaited = 0, has_ended = 1 WHERE awaited = ?1 AND must_succeed";
/// Keeps the edges from dependants that job `?1` cancelled by failing. Used when `?1` is deleted
/// after succeeding on a retry. The edges then point to the unused seq -1. A dependant without any
/// edge could not be retried manually.
const KEEP: &str = sql!("
    UPDATE prerequisites SET awaited = -1, has_ended = 1 WHERE awaited = ?1 AND must_succeed
        AND EXISTS (SELECT 1 FROM job_states s WHERE s.seq = prerequisites.job AND s.cause = " PREREQUISITE_FAILED ")");
const FORGET: [&str; 2] =
    ["DELETE FROM prerequisites WHERE job = ?1", "DELETE FROM prerequisites WHERE awaited = ?1"];

/// Records the prerequisites of a newly inserted job. If a required one has already failed, cancels
/// the job and returns its seq.
pub(crate) fn wait_for(tx: &Tx<'_>, waiting: &NewDependant) -> rusqlite::Result<Option<i64>> {
    let mut find = tx.connection.prepare_cached(FIND)?;
    let mut note = tx.connection.prepare_cached(NOTE)?;
    let mut find = |id: &[u8; 16]| -> rusqlite::Result<Option<(i64, JobState)>> {
        find.query_row([id], |row| Ok((row.get(0)?, state(row, 1)?))).optional()
    };
    let Some((seq, _)) = find(waiting.job.as_bytes())? else { return Ok(None) };
    let (mut has_failed, mut is_open) = (false, false);
    for (nth, Prerequisite { job, must_succeed }) in (0_u32..).zip(&waiting.after) {
        let found = or_holder(tx, job, |id| find(id.as_bytes()))?.filter(|(other, _)| *other < seq);
        let state = found.map(|(_, state)| state);
        let has_ended = state.is_none_or(JobState::is_final);
        has_failed |= *must_succeed && has_ended && state != Some(JobState::Succeeded);
        is_open |= !has_ended;
        if let Some(awaited) = found.map(|(seq, _)| seq).or(must_succeed.then_some(MISSING)) {
            note.execute((seq, nth, awaited, must_succeed, has_ended))?;
        }
    }
    if has_failed {
        tx.connection.prepare_cached(FAIL)?.execute((seq, number(tx.now.unix_ms)))?;
    } else if is_open {
        tx.connection.prepare_cached(WAIT)?.execute([seq])?;
    }
    Ok(has_failed.then_some(seq))
}

/// Updates up to `room` dependants of the finished jobs in `ended`, and returns the dependants that
/// get cancelled. The next claim or renewal updates the rest.
pub(crate) fn settle(
    tx: &Tx<'_>,
    ended: &[i64],
    room: &mut usize,
    has_flows: bool,
) -> rusqlite::Result<Vec<i64>> {
    let mut awaited_by = tx.connection.prepare_cached(AWAITED_BY)?;
    let mut note_end = tx.connection.prepare_cached(NOTE_END)?;
    // Maps each updated dependant to whether it has to be cancelled.
    let mut updated = BTreeMap::<i64, bool>::new();
    for seq in ended {
        let waits = awaited_by
            .query_map((seq, *room as i64), |row| Ok((row.get(0)?, row.get(1)?, row.get(2)?)))?;
        let waits: Vec<(i64, u32, bool)> = waits.collect::<rusqlite::Result<_>>()?;
        *room -= waits.len();
        if *room == 0 {
            tx.connection
                .prepare_cached("INSERT OR IGNORE INTO untold VALUES (?1)")?
                .execute([seq])?;
            // Trigger a claim, which settles the remaining dependants.
            tx.released(i16::MIN);
        }
        for (job, nth, fails) in waits {
            note_end.execute((job, nth))?;
            *updated.entry(job).or_default() |= fails;
        }
    }
    let (unix_ms, monotonic_ms) = (number(tx.now.unix_ms), number(tx.now.monotonic_ms));
    let mut fail = tx.connection.prepare_cached(FAIL)?;
    let mut release = tx.connection.prepare_cached(MAKE_DUE)?;
    let mut is_after = tx.connection.prepare_cached(IS_AFTER)?;
    let mut failed = Vec::new();
    let mut is_queued_compensation = tx.connection.prepare_cached(IS_QUEUED_COMPENSATION)?;
    for (job, fails) in updated {
        if has_flows && is_queued_compensation.exists([job])? {
            continue;
        }
        if !fails {
            let released = release.query_row((job, unix_ms, monotonic_ms), |row| row.get(0));
            released.optional()?.into_iter().for_each(|priority| tx.released(priority));
        } else if is_after.exists([job])? {
            fail.execute((job, unix_ms))?;
            failed.push(job);
        }
    }
    Ok(failed)
}

/// Unblocks a job, regardless of its prerequisites.
pub(crate) fn unblock(tx: &Tx<'_>, job: i64) -> rusqlite::Result<()> {
    tx.connection.prepare_cached(CLOSE_EDGES)?.execute([job])?;
    let now = (job, number(tx.now.unix_ms), number(tx.now.monotonic_ms));
    let released = tx.connection.prepare_cached(MAKE_DUE)?.query_row(now, |row| row.get(0));
    released.optional()?.into_iter().for_each(|priority| tx.released(priority));
    Ok(())
}

/// Removes the dependency edges of jobs that finished in `state` and are about to be deleted.
pub(crate) fn forget_prerequisites(
    tx: &Tx<'_>,
    jobs: &[i64],
    state: JobState,
) -> rusqlite::Result<()> {
    if tx.connection.prepare_cached("SELECT 1 FROM prerequisites LIMIT 1")?.exists([])? {
        let mark = if state == JobState::Succeeded { KEEP } else { LOSE };
        for sql in [mark].into_iter().chain(FORGET) {
            let mut forget = tx.connection.prepare_cached(sql)?;
            jobs.iter().try_for_each(|seq| forget.execute([seq]).map(drop))?;
        }
    }
    Ok(())
}

/// Returns the first `max` prerequisites of `job` that are in the store.
pub(crate) fn named_by(
    tx: &Tx<'_>,
    job: &JobId,
    max: usize,
) -> rusqlite::Result<Vec<Prerequisite>> {
    let mut named = tx.connection.prepare_cached(NAMED)?;
    let named = named.query_map([job.as_bytes()], |row| {
        Ok(Prerequisite { job: JobId::from_bytes(row.get(0)?), must_succeed: row.get(1)? })
    })?;
    named.take(max).collect()
}

impl Operation for ReadPrerequisites {
    const PRECEDENCE: Precedence = Precedence::Read;

    fn units(&self) -> usize {
        self.max.min(PREREQUISITES_PAGE_MAX)
    }

    fn execute(&self, tx: &Tx<'_>) -> rusqlite::Result<OperationResult<Self>> {
        let id = stored_id(tx, &self.job)?;
        let max = self.max.clamp(1, PREREQUISITES_PAGE_MAX);
        let mut read = tx.connection.prepare_cached(PREREQUISITES)?;
        let of = (id.as_bytes(), self.from, max as i64);
        let rows = read.query_map(of, |row| Ok((job(row)?, row.get::<_, u32>(7)?)))?;
        let (jobs, positions): (Vec<_>, Vec<_>) =
            rows.collect::<rusqlite::Result<Vec<_>>>()?.into_iter().unzip();
        let next = positions.last().filter(|_| positions.len() == max).map(|nth| nth + 1);
        Ok(Ok(PrerequisitePage { jobs, next }))
    }
}
