//! Executes the requests that run jobs early, cancel unstarted jobs and delete finished jobs.

use std::collections::HashSet;

use meshwork_protocol::id::JobId;
use meshwork_protocol::job::JobState;
use meshwork_protocol::store::jobs::bulk::skipped_ms;
use meshwork_protocol::store::{Cancel, CancelUnstarted, Delete, RunNow};
use rusqlite::OptionalExtension;

use super::duplicates::{or_holder, stored_id};
use super::lookup::state;
use super::retention::{add_deleted, remove, take_part};
use crate::store::sqlite::columns::{number, unsigned};
use crate::store::sqlite::database::Tx;
use crate::store::sqlite::operation::{Operation, OperationResult, Precedence};

/// Selects a job that is not due yet. If `?4` is true, the job must be halted.
const EARLY: &str = sql!("
    SELECT seq, priority, state = " SCHEDULED " AND has_steps, due_ms - iif(due_by = 0, ?2, ?3) FROM job_states
    WHERE seq = (SELECT seq FROM jobs WHERE id = ?1) AND state IN (" SCHEDULED ", " FAILED ")
        AND (due_by = 0 AND due_ms > ?2 OR due_by = 1 AND due_ms > ?3)
        AND (NOT ?4 OR " {IS_HALTED("state", "due_ms", "?3")} ")");
const RUN_NOW: &str = "UPDATE job_states SET due_by = 1, due_ms = ?2 WHERE seq = ?1";
const SLEEPS: &str =
    "SELECT wake_ms - ?2 FROM meshwork_steps WHERE job = ?1 AND awaits IS NULL AND wake_ms > ?2";
const WAKE: &str = "
    UPDATE meshwork_steps SET wake_ms = ?2, token = (SELECT s.token FROM job_states s WHERE s.seq = ?1)
    WHERE job = ?1 AND awaits IS NULL AND wake_ms - ?2 BETWEEN 1 AND ?3";
const END_BACKOFFS: &str = "
    UPDATE meshwork_steps SET wake_ms = ?2, token = (SELECT s.token FROM job_states s WHERE s.seq = ?1)
    WHERE job = ?1 AND wake_ms > ?2 AND result IS NOT NULL";
const UNSTARTED: &str = sql!("
    SELECT 1 FROM jobs j CROSS JOIN job_states s ON s.seq = j.seq WHERE j.id = ?1 AND s.state IN (" SCHEDULED ", " QUEUED ", " CLAIMED ", " FAILED ")");
/// Selects a job's seq and state, and whether it is a prerequisite of an unfinished job.
const FINISHED: &str = sql!("
    SELECT s.seq, s.state, EXISTS (
        SELECT 1 FROM prerequisites p CROSS JOIN job_states w ON w.seq = p.job
        WHERE p.awaited = s.seq AND w.state IN " UNFINISHED "
    ) FROM jobs j CROSS JOIN job_states s ON s.seq = j.seq WHERE j.id = ?1");

impl Operation for RunNow {
    const PRECEDENCE: Precedence = Precedence::Write;

    fn follows_inbox(&self) -> bool {
        true
    }

    fn units(&self) -> usize {
        self.jobs.len()
    }

    fn execute(&self, tx: &Tx<'_>) -> rusqlite::Result<OperationResult<Self>> {
        let (unix_ms, monotonic_ms) = (number(tx.now.unix_ms), number(tx.now.monotonic_ms));
        let mut early = tx.connection.prepare_cached(EARLY)?;
        let mut early = |job: &JobId| {
            let of = (job.as_bytes(), unix_ms, monotonic_ms, self.only_halted);
            early.query_row(of, |row| <(i64, i16, bool, i64)>::try_from(row)).optional()
        };
        let (mut changed, mut highest) = (Vec::new(), None);
        for job in &self.jobs {
            let Some((seq, priority, may_sleep, snooze_ms)) = or_holder(tx, job, &mut early)?
            else {
                continue;
            };
            tx.connection.prepare_cached(RUN_NOW)?.execute((seq, monotonic_ms))?;
            if may_sleep {
                end_next_sleeps(tx, seq, snooze_ms.unsigned_abs())?;
            }
            tx.connection.prepare_cached(END_BACKOFFS)?.execute((seq, monotonic_ms))?;
            changed.push(*job);
            highest = highest.max(Some(priority));
        }
        highest.map_or(Ok(()), |priority| tx.wake_nodes(priority))?;
        Ok(Ok(changed))
    }
}

fn end_next_sleeps(tx: &Tx<'_>, job: i64, snooze_ms: u64) -> rusqlite::Result<()> {
    let (mut read, now_ms) = (tx.connection.prepare_cached(SLEEPS)?, number(tx.now.monotonic_ms));
    let sleeps_ms: Vec<u64> =
        read.query_map((job, now_ms), |row| unsigned(row, 0))?.collect::<Result<_, _>>()?;
    let Some(skipped) = skipped_ms(&sleeps_ms, snooze_ms) else { return Ok(()) };
    tx.connection.prepare_cached(WAKE)?.execute((job, now_ms, number(skipped))).map(drop)
}

impl Operation for CancelUnstarted {
    const PRECEDENCE: Precedence = Precedence::Write;

    fn follows_inbox(&self) -> bool {
        true
    }

    fn units(&self) -> usize {
        self.jobs.len()
    }

    fn execute(&self, tx: &Tx<'_>) -> rusqlite::Result<OperationResult<Self>> {
        let mut unstarted = tx.connection.prepare_cached(UNSTARTED)?;
        let mut jobs = Vec::new();
        for job in &self.jobs {
            let job = stored_id(tx, job)?;
            jobs.extend(unstarted.exists([job.as_bytes()])?.then_some(job));
        }
        Ok(Cancel { jobs }.execute(tx)?.map(drop))
    }
}

impl Operation for Delete {
    const PRECEDENCE: Precedence = Precedence::Write;

    fn follows_inbox(&self) -> bool {
        true
    }

    fn units(&self) -> usize {
        self.jobs.len()
    }

    fn add_part(&mut self, part: &mut Vec<JobId>, earlier: Option<Vec<JobId>>) -> bool {
        add_deleted(part, earlier)
    }

    fn execute(&self, tx: &Tx<'_>) -> rusqlite::Result<OperationResult<Self>> {
        let mut read = tx.connection.prepare_cached(FINISHED)?;
        let mut read = |job: &JobId| -> rusqlite::Result<Option<(i64, JobState, bool)>> {
            let columns = |row: &rusqlite::Row<'_>| Ok((row.get(0)?, state(row, 1)?, row.get(2)?));
            read.query_row([job.as_bytes()], columns).optional()
        };
        let mut unneeded = Vec::new();
        for job in &self.jobs {
            if let Some((seq, state, false)) = or_holder(tx, job, &mut read)? {
                unneeded.push((*job, seq, state));
            }
        }
        let mut deleted = HashSet::new();
        for state in [JobState::Succeeded, JobState::Dead, JobState::Cancelled] {
            let mut seqs = unneeded.iter().filter(|it| it.2 == state).map(|it| it.1).collect();
            take_part(tx, &mut seqs)?;
            remove(tx, &mut seqs, state)?;
            deleted.extend(seqs);
        }
        Ok(Ok(unneeded.into_iter().filter(|it| deleted.remove(&it.1)).map(|it| it.0).collect()))
    }
}
