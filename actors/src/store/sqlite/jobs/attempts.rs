//! Executes the requests that start and finish attempts, and record their progress and errors.

use std::collections::BTreeSet;
use std::time::Duration;

use meshwork_protocol::id::JobId;
use meshwork_protocol::job::Disposition;
use meshwork_protocol::job::Postponement;
use meshwork_protocol::store::flows::signals::Receiver;
use meshwork_protocol::store::jobs::attempts::{ATTEMPT_ERRORS_MAX, AttemptDetails};
use meshwork_protocol::store::{Finish, FinishedAttempt, NoteProgress, Start, Unstart};
use meshwork_protocol::time::micros;
use rusqlite::{OptionalExtension, ToSql};

use super::failures::report_deaths;
use super::settle::{SEQ, may_have_ended};
use crate::store::sqlite::columns::number;
use crate::store::sqlite::database::Tx;
use crate::store::sqlite::flows::mailbox;
use crate::store::sqlite::limits::gates::debit;
use crate::store::sqlite::operation::{Operation, OperationResult, Precedence, lost};

/// Selects a job if its owner may start it. `?4` and `?5` are the wall-clock and the monotonic time.
pub(crate) const MAY_START: &str = concat!(
    "SELECT seq FROM job_states",
    unstarted!(),
    " AND (expires_ms IS NULL OR expires_ms > iif(expires_by = 0, ?4, ?5))"
);
/// Starts the jobs in the JSON array `?1`, and numbers their starts in that order from `?2`.
pub(crate) const START: &str = sql!("
    UPDATE job_states SET state = " RUNNING ", attempts = attempts + 1, started = ?2 + e.key, started_ms = ?3
    FROM json_each(?1) e WHERE seq = e.value");

/// Returns a running job to the waiting state `$state`. If the job was cancelled while it ran, it
/// finishes at time `?4` instead.
macro_rules! waits {
    ($state:ident) => {
        sql!("UPDATE job_states SET state = iif(cancelled, " CANCELLED ", " $state
            "), finished_ms = iif(cancelled, ?4, NULL), owner = NULL, ")
    };
}

pub(crate) const UNSTART: &str = concat!(
    waits!(QUEUED),
    "token = token + 1, attempts = attempts - 1, started = 0",
    of_job!(),
    sql!(" AND state = " RUNNING " AND token = ?2 AND owner = ?3")
);
/// Releases a claim if the job's queue is paused.
pub(crate) const RELEASE_IF_PAUSED: &str = concat!(
    sql!("UPDATE job_states SET state = " QUEUED ", owner = NULL, token = token + 1"),
    unstarted!(),
    " AND EXISTS (
        SELECT 1 FROM handlers h CROSS JOIN paused p ON p.queue = h.queue
        WHERE h.seq = job_states.handler
    )"
);
pub(crate) const SUCCEED: &str = concat!(
    sql!("UPDATE job_states SET state = " SUCCEEDED ", error = NULL, result = ?3, finished_ms = ?4,
    started_ms = started_ms + ?5, ran_ms = ?6"),
    of_job!(),
    sql!(" AND state = " RUNNING " AND token = ?2")
);
pub(crate) const RETRY: &str = concat!(
    waits!(FAILED),
    "error = ?3, due_ms = ?5, due_by = 1, suspect = 0, expires_ms = NULL,
    failing_ms = coalesce(failing_ms, ?6), postponement = NULL",
    of_job!(),
    sql!(" AND state = " RUNNING " AND token = ?2")
);
pub(crate) const REASSIGN: &str = concat!(
    "UPDATE job_states SET affinity = ?3",
    of_job!(),
    sql!(" AND state = " RUNNING " AND token = ?2")
);
pub(crate) const GIVE_UP: &str = concat!(
    waits!(FAILED),
    "error = ?3, due_ms = ?5, due_by = 1, suspect = 0, expires_ms = NULL, attempts = attempts - 1,
    postponement = ?6",
    of_job!(),
    sql!(" AND state = " RUNNING " AND token = ?2")
);
/// Snoozes a running job. While the job is scheduled, its `error` column holds the reason for the
/// snooze.
pub(crate) const SNOOZE: &str = concat!(
    waits!(SCHEDULED),
    sql!("error = iif(cancelled, error, ?3), due_ms = ?5, due_by = 1, suspect = 0, expires_ms = NULL,
    attempts = attempts - 1, failing_ms = NULL,
    postponement = coalesce(?6, (SELECT " REPLAY " FROM meshwork_steps WHERE job = job_states.seq))"),
    of_job!(),
    sql!(" AND state = " RUNNING " AND token = ?2")
);
pub(crate) const DEAD_LETTER: &str = concat!(
    sql!("UPDATE job_states SET state = " DEAD ", error = ?3, finished_ms = ?4"),
    of_job!(),
    sql!(" AND state = " RUNNING " AND token = ?2")
);
pub(crate) const RUNNING: &str = concat!(
    "SELECT seq FROM job_states",
    of_job!(),
    sql!(" AND state = " RUNNING " AND token = ?2")
);
const NOTE_PROGRESS: &str = concat!(
    "UPDATE job_states SET progress = ?3",
    of_job!(),
    sql!(" AND state = " RUNNING " AND token = ?2")
);
const NOTE_ERROR: &str = "
    INSERT OR REPLACE INTO attempt_errors (seq, token, attempt, node, at_ms, error, started_ms, ran_ms, log)
    SELECT seq, token, attempts, owner, ?2, ?3, started_ms + ?4, ?5, ?6 FROM job_states
    WHERE seq = ?1 AND owner IS NOT NULL";
const FORGET_ERRORS: &str = "
    DELETE FROM attempt_errors WHERE seq = ?1 AND token <= (
        SELECT token FROM attempt_errors WHERE seq = ?1 ORDER BY token DESC LIMIT 1 OFFSET ?2
    )";
const INTERRUPT: &str = concat!(
    sql!("UPDATE job_states SET state = " DEAD ", cause = " INTERRUPTED ", error = ?3, finished_ms = ?4"),
    of_job!(),
    sql!(" AND state = " RUNNING " AND token = ?2")
);
const END_CANCELLED: &str = concat!(
    sql!("UPDATE job_states SET state = " CANCELLED ", finished_ms = ?3"),
    of_job!(),
    sql!(" AND state = " RUNNING " AND token = ?2")
);

impl Operation for Start {
    const PRECEDENCE: Precedence = Precedence::Write;

    fn units(&self) -> usize {
        self.claims.len()
    }

    fn execute(&self, tx: &Tx<'_>) -> rusqlite::Result<OperationResult<Self>> {
        let Some(owner) = tx.live(&self.owner)? else { return Ok(lost(&self.owner)) };
        let mut may_start = tx.connection.prepare_cached(MAY_START)?;
        let (unix_ms, monotonic_ms) = (number(tx.now.unix_ms), number(tx.now.monotonic_ms));
        let is_any_paused = tx.is_any_paused();
        let (mut seqs, mut seen) = (Vec::new(), BTreeSet::<i64>::new());
        let started = self.claims.iter().map(|claim| {
            let (job, token) = (claim.job.as_bytes(), number(claim.token.0));
            if is_any_paused {
                tx.connection.prepare_cached(RELEASE_IF_PAUSED)?.execute((job, token, owner))?;
            }
            let seq =
                may_start.query_row((job, token, owner, unix_ms, monotonic_ms), |row| row.get(0));
            // A claim that is listed twice starts only once.
            let seq = seq.optional()?.filter(|seq| seen.insert(*seq));
            seqs.extend(seq);
            Ok(seq.is_some())
        });
        let started: Vec<bool> = started.collect::<rusqlite::Result<_>>()?;
        let of = (serde_json::json!(seqs).to_string(), tx.next_starts(seqs.len()), unix_ms);
        tx.connection.prepare_cached(START)?.execute(of)?;
        let claims = self.claims.iter().zip(&started).filter(|(_, is_started)| **is_started);
        debit(tx, claims.map(|(claim, _)| claim.job), None)?;
        Ok(Ok(started))
    }
}

impl Operation for Unstart {
    const PRECEDENCE: Precedence = Precedence::Write;

    fn units(&self) -> usize {
        self.claims.len()
    }

    fn execute(&self, tx: &Tx<'_>) -> rusqlite::Result<OperationResult<Self>> {
        let Some(owner) = tx.registered(&self.owner)? else { return Ok(Ok(0)) };
        let mut unstart = tx.connection.prepare_cached(UNSTART)?;
        let mut jobs = Vec::new();
        for claim in &self.claims {
            let (job, token) = (claim.job.as_bytes(), number(claim.token.0));
            if unstart.execute((job, token, owner, number(tx.now.unix_ms)))? == 1 {
                jobs.push(claim.job);
            }
        }
        if self.due_for.is_some() {
            // The lease is checked only because that refreshes the cached limit rules.
            tx.live(&self.owner)?;
            debit(tx, jobs.iter().copied(), self.due_for)?;
        }
        may_have_ended(tx, &jobs)?;
        Ok(Ok(jobs.len()))
    }
}

impl Operation for Finish {
    const PRECEDENCE: Precedence = Precedence::Write;

    fn units(&self) -> usize {
        let units = self.ended.iter().map(|ended| ended.disposition.units());
        units.sum()
    }

    fn execute(&self, tx: &Tx<'_>) -> rusqlite::Result<OperationResult<Self>> {
        let now_ms = number(tx.now.unix_ms);
        let due = |delay: &Duration| number(tx.now.after(micros(*delay).div_ceil(1_000)).ms);
        for (claim, node) in &self.reassigned {
            let of = (claim.job.as_bytes(), number(claim.token.0), tx.node(node)?);
            tx.connection.prepare_cached(REASSIGN)?.execute(of)?;
        }
        let mut succeed = tx.connection.prepare_cached(SUCCEED)?;
        let finished =
            self.ended.iter().enumerate().map(|(nth, FinishedAttempt { claim, disposition })| {
                let run = self.runs.get(nth);
                let (ahead_ms, ran_ms) = (run.map_or(0, |it| it.ahead_ms), run.map(|it| it.ran_ms));
                let (job, token) = (claim.job.as_bytes(), number(claim.token.0));
                let change = |sql, of: &[&dyn ToSql]| {
                    let of = [&[&job as &dyn ToSql, &token], of].concat();
                    tx.connection.prepare_cached(sql)?.execute(&of[..])
                };
                if !matches!(
                    disposition,
                    Disposition::Succeeded(_)
                        | Disposition::Snoozed { .. }
                        | Disposition::Cancelled
                ) {
                    let mut running = tx.connection.prepare_cached(RUNNING)?;
                    let running = running.query_row((job, token), |row| row.get(0)).optional()?;
                    let Some(seq) = running else { return Ok(false) };
                    note_error(tx, seq, disposition.text(), run)?;
                }
                let changed = match disposition {
                    Disposition::Succeeded(result) => {
                        succeed.execute((job, token, result, now_ms, ahead_ms, ran_ms))
                    }
                    Disposition::Dead(error) => change(DEAD_LETTER, &[error, &now_ms]),
                    Disposition::Interrupted(error) => change(INTERRUPT, &[error, &now_ms]),
                    Disposition::Cancelled => change(END_CANCELLED, &[&now_ms]),
                    Disposition::RetryAfter { delay, error } => {
                        change(RETRY, &[error, &now_ms, &due(delay), &number(tx.now.monotonic_ms)])
                    }
                    Disposition::Snoozed { delay, reason, kind } => change(
                        SNOOZE,
                        &[reason, &now_ms, &due(delay), &kind.map(Postponement::number)],
                    ),
                    Disposition::GivenUp { delay, error, kind } => change(
                        GIVE_UP,
                        &[error, &now_ms, &due(delay), &kind.map(Postponement::number)],
                    ),
                }?;
                if disposition.delay().is_some()
                    && let Some((seq, ..)) = mailbox::find(tx, &Receiver::Job { job: claim.job })?
                {
                    mailbox::wake(tx, seq, None)?;
                }
                Ok(changed == 1)
            });
        let finished: Vec<bool> = finished.collect::<rusqlite::Result<_>>()?;
        let seq = |job: JobId| {
            tx.connection.prepare_cached(SEQ)?.query_row([job.as_bytes()], |row| row.get(0))
        };
        report_deaths(tx, self.deaths(&finished).map(seq).collect::<rusqlite::Result<_>>()?)?;
        // Only the jobs that this request changed are settled. Otherwise a repeated request would
        // cancel children that were retried after the first request.
        let changed = self.ended.iter().zip(&finished).filter(|(_, is_changed)| **is_changed);
        may_have_ended(tx, changed.map(|(ended, _)| &ended.claim.job))?;
        Ok(Ok(finished))
    }
}

impl Operation for NoteProgress {
    const PRECEDENCE: Precedence = Precedence::Write;

    fn units(&self) -> usize {
        self.progress.len()
    }

    fn execute(&self, tx: &Tx<'_>) -> rusqlite::Result<OperationResult<Self>> {
        let mut note = tx.connection.prepare_cached(NOTE_PROGRESS)?;
        let mut noted = 0;
        for (claim, progress) in &self.progress {
            let (job, token) = (claim.job.as_bytes(), number(claim.token.0));
            noted += note.execute((job, token, progress.to_string()))?;
        }
        Ok(Ok(noted))
    }
}

/// Records the error of the attempt that is finishing. Call this before the job's owner is cleared.
pub(crate) fn note_error(
    tx: &Tx<'_>,
    seq: i64,
    error: &str,
    run: Option<&AttemptDetails>,
) -> rusqlite::Result<()> {
    let at_ms = number(tx.now.unix_ms);
    let AttemptDetails { ahead_ms, ran_ms, log } = run.cloned().unwrap_or_default();
    tx.connection.prepare_cached(NOTE_ERROR)?.execute((
        seq,
        at_ms,
        error,
        ahead_ms,
        run.and(Some(ran_ms)),
        log,
    ))?;
    tx.connection.prepare_cached(FORGET_ERRORS)?.execute((seq, ATTEMPT_ERRORS_MAX as i64))?;
    Ok(())
}
