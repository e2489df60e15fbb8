//! The requests that insert and update jobs.
//!
//! Every update of an existing job is a single `UPDATE`. Its `WHERE` clause checks the state, the
//! fencing token and, if there is one, the owner that the caller expects. A stale caller therefore
//! matches no row.

use std::time::Duration;

use meshwork_protocol::id::{FencingToken, JobId, NodeId, Owner, QueueName};
use meshwork_protocol::job::{Claim, ClaimedJob, Disposition, JobSpec, JobState, Overrides};
use meshwork_protocol::metadata::Metadata;
use meshwork_protocol::store::attempts::AttemptDetails;
use meshwork_protocol::store::gates::{InsertAdmission, admit_insert};
use meshwork_protocol::store::limits::{ATTEMPT_ERRORS_MAX, NUMBER_MAX};
use meshwork_protocol::store::mailbox::Receiver;
use meshwork_protocol::store::prerequisites::waiting;
use meshwork_protocol::store::rules::insert_units;
use meshwork_protocol::store::{
    Cancel, Cancelled, Finish, FinishedAttempt, Insert, Inserted, NewJob, NoteProgress, Readopt,
    Release, Retake, Start, StoreError, Transfer, Transferred, Unstart,
};
use meshwork_protocol::time::micros;
use meshwork_protocol::trace::TraceContext;
use rusqlite::{OptionalExtension, ToSql, params};

use super::announcements::announce;
use super::columns::{name, number};
use super::database::Tx;
use super::debounce;
use super::defaults::with_defaults;
use super::duplicates::holder_of;
use super::ends::{BEHIND, expire_if_late, is_behind, may_have_ended, rows_may_have_ended};
use super::gates::{PARKED, debit, parks};
use super::mailbox;
use super::operation::{Operation, OperationResult, Precedence};
use super::prerequisites::wait_for;
use super::timers;
use super::whole::{BY_ID, claimed_job, due_columns, millis};

/// Matches the row of the job with id `?1`.
macro_rules! of_job {
    () => {
        " WHERE seq = (SELECT seq FROM jobs WHERE id = ?1)"
    };
}

/// Matches job `?1` if owner `?3` has claimed it with token `?2` and has not started it.
macro_rules! unstarted {
    () => {
        concat!(of_job!(), sql!(" AND state = " CLAIMED " AND token = ?2 AND owner = ?3"))
    };
}

const INSERT_JOB: &str = "
    INSERT INTO jobs (
        id, handler, arguments, key, tenant, priority, run_at_ms, max_attempts, pinned, origin,
        enqueued_ms, backoff_ms, backoff_max_ms, timeout_ms, delay_ms, at_most_once, expires_at_ms,
        expires_after_ms, trace, queue, metadata
    ) VALUES (?1, ?2, ?3, ?4, ?5, ?6, ?7, ?8, ?9, ?10, ?11, ?12, ?13, ?14, ?15, ?16, ?17, ?18, ?19, ?20, ?21)
    ON CONFLICT (id) DO NOTHING";
const INSERT_STATE: &str = "
    INSERT INTO job_states (
        seq, state, affinity, priority, due_ms, owner, token, handler, due_by, tenant, unique_key,
        expires_ms, expires_by, serial_key, attempts, started, unique_of, limit_key, started_ms, is_message
    ) VALUES (?1, ?2, ?3, ?4, ?5, ?6, ?7, ?8, ?9, ?10, ?11, ?12, ?13, ?14, ?15, ?16, ?17, ?18, ?19, ?20)";
pub(super) const HOLDER: &str = sql!("
    SELECT j.id, s.seq, s.expires_ms IS NOT NULL
    FROM job_states s INDEXED BY unique_keys CROSS JOIN jobs j ON j.seq = s.seq
    WHERE s.unique_of = ?1 AND s.tenant = ?2 AND s.unique_key = ?3 AND s.state IN " UNFINISHED);
pub(super) const START: &str = concat!(
    sql!("UPDATE job_states SET state = " RUNNING ", attempts = attempts + 1, started = ?4, started_ms = ?5"),
    unstarted!(),
    " AND (expires_ms IS NULL OR expires_ms > iif(expires_by = 0, ?5, ?6))"
);
/// Returns a running job to the waiting state `$state`. If the job was cancelled while it ran, it
/// finishes at time `?4` instead.
macro_rules! waits {
    ($state:ident) => {
        sql!("UPDATE job_states SET state = iif(cancelled, " CANCELLED ", " $state
            "), finished_ms = iif(cancelled, ?4, NULL), owner = NULL, ")
    };
}

pub(super) const UNSTART: &str = concat!(
    waits!(QUEUED),
    "token = token + 1, attempts = attempts - 1, started = 0",
    of_job!(),
    sql!(" AND state = " RUNNING " AND token = ?2 AND owner = ?3")
);
pub(super) const MOVE_CLAIM: &str =
    concat!("UPDATE job_states SET owner = ?4, token = token + 1", unstarted!());
pub(super) const RELEASE: &str = concat!(
    sql!("UPDATE job_states SET state = " QUEUED ", owner = NULL, token = token + 1"),
    unstarted!()
);
/// Releases a claim if the job's queue is paused.
pub(super) const RELEASE_IF_PAUSED: &str = concat!(
    sql!("UPDATE job_states SET state = " QUEUED ", owner = NULL, token = token + 1"),
    unstarted!(),
    " AND EXISTS (
        SELECT 1 FROM handlers h CROSS JOIN paused p ON p.queue = h.queue
        WHERE h.seq = job_states.handler
    )"
);
pub(super) const SUCCEED: &str = concat!(
    sql!("UPDATE job_states SET state = " SUCCEEDED ", error = NULL, result = ?3, finished_ms = ?4,
    started_ms = started_ms + ?5, ran_ms = ?6"),
    of_job!(),
    sql!(" AND state = " RUNNING " AND token = ?2")
);
pub(super) const RETRY: &str = concat!(
    waits!(FAILED),
    "error = ?3, due_ms = ?5, due_by = 1, suspect = 0, expires_ms = NULL",
    of_job!(),
    sql!(" AND state = " RUNNING " AND token = ?2")
);
pub(super) const REASSIGN: &str = concat!(
    "UPDATE job_states SET affinity = ?3",
    of_job!(),
    sql!(" AND state = " RUNNING " AND token = ?2")
);
pub(super) const GIVE_UP: &str = concat!(
    waits!(FAILED),
    "error = ?3, due_ms = ?5, due_by = 1, suspect = 0, expires_ms = NULL, attempts = attempts - 1",
    of_job!(),
    sql!(" AND state = " RUNNING " AND token = ?2")
);
/// A scheduled job keeps the reason for its snooze in `error`.
pub(super) const SNOOZE: &str = concat!(
    waits!(SCHEDULED),
    "error = iif(cancelled, error, ?3), due_ms = ?5, due_by = 1, suspect = 0, expires_ms = NULL,
    attempts = attempts - 1",
    of_job!(),
    sql!(" AND state = " RUNNING " AND token = ?2")
);
pub(super) const DEAD_LETTER: &str = concat!(
    sql!("UPDATE job_states SET state = " DEAD ", error = ?3, finished_ms = ?4"),
    of_job!(),
    sql!(" AND state = " RUNNING " AND token = ?2")
);
pub(super) const RUNNING: &str = concat!(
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
const CANCEL: &str = concat!(
    sql!("UPDATE job_states SET state = " CANCELLED ", owner = NULL, finished_ms = ?2, error = iif(state = " SCHEDULED ", NULL, error)"),
    of_job!(),
    sql!(" AND state IN (" SCHEDULED ", " QUEUED ", " CLAIMED ", " FAILED ")")
);
const CANCEL_RUNNING: &str = concat!(
    "UPDATE job_states SET cancelled = 1",
    of_job!(),
    sql!(" AND state = " RUNNING " RETURNING (SELECT id FROM nodes WHERE seq = owner)")
);

impl Operation for Insert {
    const PRECEDENCE: Precedence = Precedence::Write;

    fn units(&self) -> usize {
        self.jobs.iter().map(|job| insert_units(&job.spec)).sum()
    }

    fn follows_inbox(&self) -> bool {
        let mut terms = self.jobs.iter().map(|job| &job.spec.terms);
        terms.any(|it| {
            it.after.is_some()
                || it.serial.is_some()
                || it.unique.is_some()
                || it.debounce.is_some()
        })
    }

    fn execute(&self, tx: &Tx<'_>) -> rusqlite::Result<OperationResult<Self>> {
        let owner = if self.jobs.iter().any(|job| job.claim) {
            match tx.live(&self.owner)? {
                Some(owner) => Some(owner),
                None => return Ok(lost(&self.owner)),
            }
        } else {
            None
        };
        let may_flood = self.jobs.iter().filter(|job| job.spec.terms.limit.is_some()).count() > 1;
        // Only the check of a lease refreshes the cached rules.
        let rules = if owner.is_none() && may_flood { tx.read_limits()? } else { tx.limits() };
        let admitted = rules.map(|rules| admit_insert(&rules, tx, self, tx.now.monotonic_ms));
        let mut admitted = admitted.transpose()?.into_iter().flatten();
        let inserted = self.jobs.iter().map(|job| {
            let admission = admitted.next().unwrap_or_default();
            with_defaults(tx, job, |job| insert(tx, owner, job, admission))
        });
        let inserted: Vec<Inserted> = inserted.collect::<rusqlite::Result<_>>()?;
        debit(tx, self.gated_starts(&inserted), None)?;
        for waiting in waiting(self.jobs.iter(), &inserted) {
            if let Some(failed) = wait_for(tx, &waiting)? {
                rows_may_have_ended(tx, [failed])?;
            }
        }
        // A node notifies its peers itself.
        if self.owner.generation.0 == 0 {
            announce(tx.connection, tx.node(&self.owner.node)?)?;
        }
        Ok(Ok(inserted))
    }
}

fn insert(
    tx: &Tx<'_>,
    owner: Option<i64>,
    job: &NewJob,
    admission: InsertAdmission,
) -> rusqlite::Result<Inserted> {
    let spec = &*job.spec;
    let handler = tx.handler(&spec.handler)?;
    if let Some(key) = &spec.terms.unique
        && let Some(inserted) = unique_conflict(tx, spec, handler, key)?
    {
        return Ok(inserted);
    }
    let Some(seq) = insert_spec(tx, spec)? else { return Ok(Inserted::Duplicate) };
    let (first, due) = tx.now.first_state(spec.due);
    let expires = spec.terms.expires.map(|expires| tx.now.expiry(expires));
    let is_behind = is_behind(tx, spec)?;
    let first = if is_behind { JobState::Scheduled } else { first };
    let in_queue = match &spec.terms.queue {
        Some(queue) => tx.row_in(&spec.handler, queue)?,
        None => handler,
    };
    let is_due = first == JobState::Queued && spec.terms.prerequisites().is_empty();
    let is_parked = is_due && parks(tx, spec, in_queue, admission)?;
    let first = if is_parked { JobState::Scheduled } else { first };
    let due_by = due.clock as u8 + if is_behind { BEHIND } else { 0 };
    let is_free = |_: &_| {
        is_due
            && !is_parked
            && (admission == InsertAdmission::Granted
                || tx.limits().is_none_or(|rules| !rules.restricts(spec)))
            && !tx.is_paused(spec.terms.queue.as_ref())
    };
    let owner = owner.filter(|_| job.claim).filter(is_free);
    let is_started =
        owner.is_some() && job.start && spec.terms.may_start_at_once() && !spec.is_timer();
    let state = match owner {
        Some(_) if is_started => JobState::Running,
        Some(_) => JobState::Claimed,
        None => first,
    };
    let token = u64::from(owner.is_some());
    tx.connection.prepare_cached(INSERT_STATE)?.execute(params![
        seq,
        state.number(),
        tx.node(&job.affinity)?,
        spec.priority,
        number(due.ms),
        owner,
        number(token),
        in_queue,
        if is_parked { PARKED } else { due_by.cast_signed() },
        spec.tenant.as_str(),
        spec.terms.unique,
        expires.map(|expires| number(expires.ms)),
        expires.map(|expires| expires.clock as u8),
        spec.terms.serial,
        u32::from(is_started),
        if is_started { tx.next_start() } else { 0 },
        spec.terms.unique.is_some().then_some(handler),
        spec.terms.limit,
        is_started.then_some(number(tx.now.unix_ms)),
        spec.is_message(),
    ])?;
    timers::inserted(tx, seq, spec, due)?;
    debounce::inserted(tx, seq, spec)?;
    Ok(match owner {
        Some(_) => {
            Inserted::held(FencingToken(token), is_started, admission == InsertAdmission::Granted)
        }
        None => Inserted::Unclaimed,
    })
}

/// Inserts a job's row of `jobs` and returns its seq, unless the id exists.
pub(super) fn insert_spec(tx: &Tx<'_>, spec: &JobSpec) -> rusqlite::Result<Option<i64>> {
    let Overrides { retry, timeout } = spec.overrides;
    let (run_at_ms, delay_ms) = due_columns(spec.due);
    let (expires_at_ms, expires_after_ms) = spec.terms.expires.map(due_columns).unzip();
    let inserted = tx.connection.prepare_cached(INSERT_JOB)?.execute(params![
        spec.id.as_bytes(),
        spec.handler.as_str(),
        spec.arguments,
        spec.key,
        spec.tenant.as_str(),
        spec.priority,
        run_at_ms,
        spec.max_attempts,
        spec.pinned,
        spec.origin.as_str(),
        number(spec.enqueued_ms.min(NUMBER_MAX)),
        retry.map(|retry| millis(retry.backoff)),
        retry.map(|retry| millis(retry.backoff_max)),
        timeout.map(millis),
        delay_ms,
        spec.terms.at_most_once,
        expires_at_ms,
        expires_after_ms.flatten(),
        spec.terms.trace.as_ref().map(TraceContext::as_str),
        spec.terms.queue.as_ref().map(QueueName::as_str),
        spec.terms.metadata.as_ref().map(Metadata::to_json),
    ])?;
    Ok((inserted == 1).then(|| tx.connection.last_insert_rowid()))
}

/// Returns the conflict, if any, that prevents inserting a job with a unique key. The transaction
/// is the only writer, so no conflict can appear between this check and the insert.
fn unique_conflict(
    tx: &Tx<'_>,
    spec: &JobSpec,
    handler: i64,
    key: &str,
) -> rusqlite::Result<Option<Inserted>> {
    let mut known = tx.connection.prepare_cached("SELECT 1 FROM jobs WHERE id = ?1")?;
    if known.exists([spec.id.as_bytes()])? {
        return Ok(Some(Inserted::Duplicate));
    }
    let mut holder = tx.connection.prepare_cached(HOLDER)?;
    let holder = holder.query_row((handler, spec.tenant.as_str(), key), |row| row.try_into());
    let Some((id, seq, may_expire)) = holder.optional()? else { return Ok(None) };
    if may_expire && expire_if_late(tx, seq)? {
        return rows_may_have_ended(tx, [seq]).map(|()| None);
    }
    Ok(Some(Inserted::Another(JobId::from_bytes(id))))
}

impl Operation for Start {
    const PRECEDENCE: Precedence = Precedence::Write;

    fn units(&self) -> usize {
        self.claims.len()
    }

    fn execute(&self, tx: &Tx<'_>) -> rusqlite::Result<OperationResult<Self>> {
        let Some(owner) = tx.live(&self.owner)? else { return Ok(lost(&self.owner)) };
        let mut start = tx.connection.prepare_cached(START)?;
        let (unix_ms, monotonic_ms) = (number(tx.now.unix_ms), number(tx.now.monotonic_ms));
        let is_any_paused = tx.is_any_paused();
        let started = self.claims.iter().map(|claim| {
            let (job, token) = (claim.job.as_bytes(), number(claim.token.0));
            if is_any_paused {
                tx.connection.prepare_cached(RELEASE_IF_PAUSED)?.execute((job, token, owner))?;
            }
            let nth = tx.next_start();
            Ok(start.execute((job, token, owner, nth, unix_ms, monotonic_ms))? == 1)
        });
        let started: Vec<bool> = started.collect::<rusqlite::Result<_>>()?;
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
            // Checking the lease also brings the cached rules up to date.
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
        let units = self.ended.iter().map(|ended| 1 + ended.disposition.text().len() / 1_024);
        units.sum()
    }

    fn execute(&self, tx: &Tx<'_>) -> rusqlite::Result<OperationResult<Self>> {
        let now_ms = number(tx.now.unix_ms);
        let due = |delay: &Duration| number(tx.now.after(micros(*delay).div_ceil(1_000)).ms);
        for (claim, node) in &self.reassigned {
            let of = (claim.job.as_bytes(), number(claim.token.0), tx.node(node)?);
            tx.connection.prepare_cached(REASSIGN)?.execute(of)?;
        }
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
                        change(SUCCEED, &[result, &now_ms, &ahead_ms, &ran_ms])
                    }
                    Disposition::Dead(error) => change(DEAD_LETTER, &[error, &now_ms]),
                    Disposition::Interrupted(error) => change(INTERRUPT, &[error, &now_ms]),
                    Disposition::Cancelled => change(END_CANCELLED, &[&now_ms]),
                    Disposition::RetryAfter { delay, error } => {
                        change(RETRY, &[error, &now_ms, &due(delay)])
                    }
                    Disposition::Snoozed { delay, reason } => {
                        let changed = change(SNOOZE, &[reason, &now_ms, &due(delay)])?;
                        if let Some((seq, ..)) =
                            mailbox::find(tx, &Receiver::Job { job: claim.job })?
                        {
                            mailbox::wake(tx, seq, None)?;
                        }
                        Ok(changed)
                    }
                    Disposition::GivenUp { delay, error } => {
                        change(GIVE_UP, &[error, &now_ms, &due(delay)])
                    }
                };
                Ok(changed? == 1)
            });
        let finished: Vec<bool> = finished.collect::<rusqlite::Result<_>>()?;
        // A repeated request must not cancel the children that were retried since the first one.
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
pub(super) fn note_error(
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

impl Operation for Transfer {
    const PRECEDENCE: Precedence = Precedence::Write;

    fn units(&self) -> usize {
        self.claims.len()
    }

    fn execute(&self, tx: &Tx<'_>) -> rusqlite::Result<OperationResult<Self>> {
        let Some(to) = tx.live(&self.to)? else { return Ok(lost(&self.to)) };
        let Some(from) = tx.registered(&self.from)? else { return Ok(Ok(Vec::new())) };
        let mut transferred = Vec::with_capacity(self.claims.len());
        for &Claim { job, token } in &self.claims {
            if let Some(claim) = move_claim(tx, Claim { job, token }, from, to)? {
                let job =
                    if self.fetch.contains(&job) { Some(read_claimed_job(tx, job)?) } else { None };
                transferred.push(Transferred { claim, job });
            }
        }
        Ok(Ok(transferred))
    }
}

impl Operation for Retake {
    const PRECEDENCE: Precedence = Precedence::Write;

    fn units(&self) -> usize {
        self.claims.len()
    }

    fn execute(&self, tx: &Tx<'_>) -> rusqlite::Result<OperationResult<Self>> {
        let Some(owner) = tx.live(&self.owner)? else { return Ok(lost(&self.owner)) };
        let mut retaken = Vec::with_capacity(self.claims.len());
        for &claim in &self.claims {
            retaken.extend(move_claim(tx, claim, owner, owner)?);
        }
        Ok(Ok(retaken))
    }
}

impl Operation for Readopt {
    const PRECEDENCE: Precedence = Precedence::Write;

    fn units(&self) -> usize {
        self.claims.len()
    }

    fn execute(&self, tx: &Tx<'_>) -> rusqlite::Result<OperationResult<Self>> {
        let Some(owner) = tx.live(&self.owner)? else { return Ok(lost(&self.owner)) };
        let mut adopted = Vec::with_capacity(self.claims.len());
        for &claim in &self.claims {
            if let Some(claim) = move_claim(tx, claim, owner, owner)? {
                adopted.push(read_claimed_job(tx, claim.job)?);
            }
        }
        Ok(Ok(adopted))
    }
}

/// Moves an unstarted claim from node `from` to node `to`, with a new token. The nodes may be the
/// same.
fn move_claim(tx: &Tx<'_>, claim: Claim, from: i64, to: i64) -> rusqlite::Result<Option<Claim>> {
    let moved = tx.connection.prepare_cached(MOVE_CLAIM)?.execute((
        claim.job.as_bytes(),
        number(claim.token.0),
        from,
        to,
    ))?;
    Ok((moved == 1).then(|| Claim { job: claim.job, token: claim.token.next() }))
}

/// Reads a complete job, which must exist.
pub(super) fn read_claimed_job(tx: &Tx<'_>, job: JobId) -> rusqlite::Result<ClaimedJob> {
    let mut read = tx.connection.prepare_cached(BY_ID)?;
    let job = read.query_row([job.as_bytes()], |row| claimed_job(tx, row))?;
    let permit = tx.limits().map(|rules| rules.kept_permit(&job.spec)).unwrap_or_default();
    Ok(ClaimedJob { permit, ..job })
}

impl Operation for Release {
    const PRECEDENCE: Precedence = Precedence::Write;

    fn units(&self) -> usize {
        self.claims.len()
    }

    fn execute(&self, tx: &Tx<'_>) -> rusqlite::Result<OperationResult<Self>> {
        let Some(owner) = tx.registered(&self.owner)? else { return Ok(Ok(0)) };
        let mut release = tx.connection.prepare_cached(RELEASE)?;
        let mut released = 0;
        for claim in &self.claims {
            released += release.execute((claim.job.as_bytes(), number(claim.token.0), owner))?;
        }
        Ok(Ok(released))
    }
}

impl Operation for Cancel {
    const PRECEDENCE: Precedence = Precedence::Write;

    fn follows_inbox(&self) -> bool {
        true
    }

    fn units(&self) -> usize {
        self.jobs.len()
    }

    fn execute(&self, tx: &Tx<'_>) -> rusqlite::Result<OperationResult<Self>> {
        let mut cancel = tx.connection.prepare_cached(CANCEL)?;
        let mut cancel_running = tx.connection.prepare_cached(CANCEL_RUNNING)?;
        let mut cancelled = Cancelled::default();
        for job in &self.jobs {
            let job = &holder_of(tx, job)?.unwrap_or(*job);
            if cancel.execute((job.as_bytes(), number(tx.now.unix_ms)))? == 1 {
                cancelled.ended.push(*job);
                continue;
            }
            let runs = cancel_running.query_row([job.as_bytes()], |row| name(row, 0, NodeId::new));
            cancelled.running.extend(runs.optional()?.map(|node| (*job, node)));
        }
        may_have_ended(tx, &cancelled.ended)?;
        Ok(Ok(cancelled))
    }
}

pub(super) fn lost<T>(owner: &Owner) -> Result<T, StoreError> {
    Err(StoreError::LeaseLost(owner.clone()))
}
