//! Requeues dead and cancelled jobs, and finds the jobs that were cancelled because of them.

use std::collections::BTreeMap;

use meshwork_protocol::id::JobId;
use meshwork_protocol::store::jobs::retry::{
    DependencyEdge, RequeuedJob, RetryCandidate, RetryPlan, plan,
};
use meshwork_protocol::store::{CancelledDependants, CheckRetry, ReadBursts, RetryJobs};
use rusqlite::OptionalExtension;

use super::debounce::{self, waiting_for, with_bursts};
use super::expiry::expire;
use super::lookup::state;
use super::prerequisites::{AFTER, CLOSE_EDGES};
use super::serial_keys::{BEHIND, STEP_BACK};
use super::settle::may_have_ended;
use crate::store::sqlite::columns::{number, unsigned};
use crate::store::sqlite::database::Tx;
use crate::store::sqlite::flows::family::reopen_entry;
use crate::store::sqlite::operation::{Operation, OperationResult, Precedence};

/// Selects a candidate for a manual retry.
///
/// Older versions store no dependency edge for a missing prerequisite. So a job also has a missing
/// prerequisite if it was cancelled because of a prerequisite (cause 3), but none of its edges
/// explains the cancellation.
pub(crate) const CANDIDATE: &str = sql!("
    SELECT s.seq, s.unique_of || ' ' || s.tenant || ' ' || s.unique_key, (
        SELECT h.id FROM job_states o INDEXED BY unique_keys CROSS JOIN jobs h ON h.seq = o.seq
        WHERE o.unique_of = s.unique_of AND o.tenant = s.tenant AND o.unique_key = s.unique_key
            AND o.state IN " UNFINISHED "
    ), EXISTS (
        SELECT 1 FROM jobs n CROSS JOIN job_states o ON o.seq = n.seq WHERE n.id = s.replaced_by AND o.state = " SUCCEEDED "
    ), EXISTS (SELECT 1 FROM untold u WHERE u.seq = s.seq),
    EXISTS (SELECT 1 FROM prerequisites p WHERE p.job = s.seq AND p.awaited + 0 = 0)
        OR s.cause = " PREREQUISITE_FAILED " AND NOT EXISTS (SELECT 1 FROM prerequisites p WHERE p.job = s.seq AND p.must_succeed),
    s.replaced_by, EXISTS (SELECT 1 FROM meshwork_mail m WHERE m.job = s.seq AND " {IS_COMPENSATION("m.source")} ")
        OR s.undone IS NOT NULL
    FROM jobs j CROSS JOIN job_states s ON s.seq = j.seq WHERE j.id = ?1 AND s.state IN (" DEAD ", " CANCELLED ")");
pub(crate) const EDGES: &str = "
    SELECT p.nth, j.id, s.state, p.must_succeed FROM prerequisites p
    CROSS JOIN job_states s ON s.seq = p.awaited CROSS JOIN jobs j ON j.seq = p.awaited
    WHERE p.job = ?1 ORDER BY p.nth";
const OPEN_EDGE: &str = "UPDATE prerequisites SET has_ended = 0 WHERE job = ?1 AND nth = ?2";
/// Requeues a dead or cancelled job. The flag `?3` is added to `due_by` if the job has a serial
/// key, and `?4` is the flag for unfinished prerequisites. A job that was cancelled because of its
/// prerequisite keeps its start time if that is still in the future, and so does a timer.
const REQUEUE: &str = sql!("
    UPDATE job_states SET
        (state, due_by, due_ms) = (
            SELECT serial_key IS NULL AND ?4 = 0 AND NOT is_early,
                iif(is_early, due_by & 1, 1) + iif(serial_key IS NULL, 0, ?3) + ?4, iif(is_early, due_ms, ?2)
            FROM (SELECT due_ms > iif(due_by & 1, ?2, ?5) AND (
                cause = " PREREQUISITE_FAILED " OR (SELECT " {IS_TIMER("j.origin")} " FROM jobs j WHERE j.seq = ?1)
            ) AS is_early)
        ),
        owner = NULL, token = token + 1, attempts = 0, failing_ms = NULL, postponement = NULL, crashes = 0, lapses = 0,
        error = NULL, finished_ms = NULL, cause = 0, cancelled = 0, started = 0, suspect = 0,
        expires_ms = NULL, progress = NULL, burst = NULL
    WHERE seq = ?1");
const COVER: &str = sql!("
    UPDATE job_states SET state = " SUCCEEDED ", cause = 0, error = NULL, burst = NULL, replaced_by = ?2,
        (result, finished_ms) = (
            SELECT l.result, l.finished_ms FROM jobs j CROSS JOIN job_states l ON l.seq = j.seq WHERE j.id = ?2
        )
    WHERE seq = (SELECT seq FROM jobs WHERE id = ?1)");
pub(crate) const DEPENDANTS: &str = sql!("
    SELECT s.seq, d.id FROM jobs j
    CROSS JOIN prerequisites p INDEXED BY awaited_by ON p.awaited = j.seq
    CROSS JOIN job_states s ON s.seq = p.job CROSS JOIN jobs d ON d.seq = p.job
    WHERE j.id = ?1 AND p.must_succeed AND s.state = " CANCELLED " AND s.cause = " PREREQUISITE_FAILED);

fn candidate(tx: &Tx<'_>, id: JobId) -> rusqlite::Result<Option<RetryCandidate>> {
    let mut edges = tx.connection.prepare_cached(EDGES)?;
    let mut read = tx.connection.prepare_cached(CANDIDATE)?;
    let found = read.query_row([id.as_bytes()], |row| {
        let seq = unsigned(row, 0)?;
        let after = edges.query_map([number(seq)], |row| {
            let (job, state) = (JobId::from_bytes(row.get(1)?), state(row, 2)?);
            Ok(DependencyEdge { nth: row.get(0)?, job, state, must_succeed: row.get(3)? })
        })?;
        Ok(RetryCandidate {
            id,
            seq,
            unique: row.get(1)?,
            holder: row.get::<_, Option<_>>(2)?.map(JobId::from_bytes),
            is_covered: row.get(3)?,
            is_compensated: row.get(7)?,
            is_settling: row.get(4)?,
            has_missing_prerequisite: row.get(5)?,
            replaced_by: row.get::<_, Option<_>>(6)?.map(JobId::from_bytes),
            after: after.collect::<rusqlite::Result<_>>()?,
        })
    });
    found.optional()
}

fn plan_retry(tx: &Tx<'_>, jobs: &[JobId]) -> rusqlite::Result<RetryPlan> {
    let jobs = with_bursts(tx, jobs)?;
    let candidates = jobs.iter().filter_map(|job| candidate(tx, *job).transpose());
    candidates.collect::<rusqlite::Result<_>>().map(plan)
}

impl Operation for RetryJobs {
    const PRECEDENCE: Precedence = Precedence::Write;

    fn units(&self) -> usize {
        self.jobs.len()
    }

    fn execute(&self, tx: &Tx<'_>) -> rusqlite::Result<OperationResult<Self>> {
        expire(tx)?;
        let plan = plan_retry(tx, &self.jobs)?;
        for (job, by) in &plan.covered {
            tx.connection.prepare_cached(COVER)?.execute((job.as_bytes(), by.as_bytes()))?;
        }
        let mut close_edges = tx.connection.prepare_cached(CLOSE_EDGES)?;
        let mut open_edge = tx.connection.prepare_cached(OPEN_EDGE)?;
        let mut requeue = tx.connection.prepare_cached(REQUEUE)?;
        let due_ms = number(tx.now.after(0).ms);
        for RequeuedJob { id, seq, open } in &plan.requeued {
            let seq = number(*seq);
            close_edges.execute([seq])?;
            open.iter().try_for_each(|nth| open_edge.execute((seq, nth)).map(drop))?;
            let after = if open.is_empty() { 0 } else { AFTER };
            requeue.execute((seq, due_ms, BEHIND, after, number(tx.now.unix_ms)))?;
            tx.connection.prepare_cached(STEP_BACK)?.execute([seq])?;
            reopen_entry(tx, seq, *id)?;
        }
        debounce::retried(tx, plan.requeued.iter().map(|job| number(job.seq)))?;
        // This releases the first job of each serial key.
        may_have_ended(tx, plan.requeued.iter().map(|job| &job.id))?;
        if !plan.requeued.is_empty() {
            tx.wake_nodes(i16::MIN)?;
        }
        Ok(Ok(plan.response(self)))
    }
}

impl Operation for CheckRetry {
    const PRECEDENCE: Precedence = Precedence::Read;

    fn units(&self) -> usize {
        self.jobs.len()
    }

    fn execute(&self, tx: &Tx<'_>) -> rusqlite::Result<OperationResult<Self>> {
        Ok(Ok(plan_retry(tx, &self.jobs)?.refusals(self)))
    }
}

impl Operation for CancelledDependants {
    const PRECEDENCE: Precedence = Precedence::Read;

    fn units(&self) -> usize {
        self.jobs.len()
    }

    fn execute(&self, tx: &Tx<'_>) -> rusqlite::Result<OperationResult<Self>> {
        let mut read = tx.connection.prepare_cached(DEPENDANTS)?;
        let mut dependants = BTreeMap::new();
        for job in with_bursts(tx, &self.jobs)? {
            let mut rows = read.query([job.as_bytes()])?;
            while dependants.len() < self.max
                && let Some(row) = rows.next()?
            {
                dependants.insert(unsigned(row, 0)?, JobId::from_bytes(row.get(1)?));
            }
        }
        Ok(Ok(dependants.into_iter().collect()))
    }
}

impl Operation for ReadBursts {
    const PRECEDENCE: Precedence = Precedence::Read;

    fn units(&self) -> usize {
        self.jobs.len()
    }

    fn execute(&self, tx: &Tx<'_>) -> rusqlite::Result<OperationResult<Self>> {
        let mut all = with_bursts(tx, &self.jobs)?;
        // Replaced jobs may still be waiting after the job that ran in their place has finished,
        // because a long burst receives the outcome over several transactions.
        for job in &self.jobs {
            all.extend(waiting_for(tx, job)?);
        }
        Ok(Ok(all))
    }
}
