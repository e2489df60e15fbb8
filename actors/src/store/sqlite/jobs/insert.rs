//! Executes the requests that insert jobs.

use meshwork_protocol::id::{FencingToken, JobId, QueueName};
use meshwork_protocol::job::costs::LimitCosts;
use meshwork_protocol::job::metadata::Metadata;
use meshwork_protocol::job::trace::TraceContext;
use meshwork_protocol::job::{JobSpec, JobState, Overrides};
use meshwork_protocol::store::bounds::NUMBER_MAX;
use meshwork_protocol::store::jobs::insert::insert_units;
use meshwork_protocol::store::jobs::prerequisites::waiting;
use meshwork_protocol::store::limits::gates::{InsertAdmission, admit_insert};
use meshwork_protocol::store::{Insert, Inserted, NewJob};
use rusqlite::{CachedStatement, OptionalExtension, Statement, params};

use super::announcements::announce;
use super::debounce;
use super::defaults::with_defaults;
use super::expiry::expire_if_late;
use super::prerequisites::wait_for;
use super::rows::{due_columns, millis};
use super::serial_keys::{BEHIND, is_behind};
use super::settle::rows_may_have_ended;
use crate::store::sqlite::actors::timers;
use crate::store::sqlite::columns::number;
use crate::store::sqlite::database::Tx;
use crate::store::sqlite::limits::gates::{PARKED, debit, parks};
use crate::store::sqlite::operation::{Operation, OperationResult, Precedence, lost};

pub(crate) const INSERT_JOB: &str = "
    INSERT INTO jobs (
        id, handler, arguments, key, tenant, priority, run_at_ms, max_attempts, pinned, origin,
        enqueued_ms, backoff_ms, backoff_max_ms, timeout_ms, delay_ms, at_most_once, expires_at_ms,
        expires_after_ms, trace, queue, metadata
    ) VALUES (?1, ?2, ?3, ?4, ?5, ?6, ?7, ?8, ?9, ?10, ?11, ?12, ?13, ?14, ?15, ?16, ?17, ?18, ?19, ?20, ?21)
    ON CONFLICT (id) DO NOTHING";
const INSERT_STATE: &str = "
    INSERT INTO job_states (
        seq, state, affinity, priority, due_ms, owner, token, handler, due_by, tenant, unique_key,
        expires_ms, expires_by, serial_key, attempts, started, unique_of, limit_key, started_ms, is_message,
        named_by, named_run, has_key, limit_costs
    ) VALUES (?1, ?2, ?3, ?4, ?5, ?6, ?7, ?8, ?9, ?10, ?11, ?12, ?13, ?14, ?15, ?16, ?17, ?18, ?19, ?20, ?21, ?22, ?23, ?24)";
pub(crate) const HOLDER: &str = sql!("
    SELECT j.id, s.seq, s.expires_ms IS NOT NULL
    FROM job_states s INDEXED BY unique_keys CROSS JOIN jobs j ON j.seq = s.seq
    WHERE s.unique_of = ?1 AND s.tenant = ?2 AND s.unique_key = ?3 AND s.state IN " UNFINISHED);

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
        // If this insert claims nothing, it has not checked a lease, so the cached limit rules may
        // be stale. Reread them if several jobs have limit keys.
        let rules = if owner.is_none() && may_flood { tx.read_limits()? } else { tx.limits() };
        let admitted = rules.map(|rules| admit_insert(&rules, tx, self, tx.now.monotonic_ms));
        let mut admitted = admitted.transpose()?.into_iter().flatten();
        let mut statements = InsertStatements {
            job: tx.connection.prepare_cached(INSERT_JOB)?,
            state: tx.connection.prepare_cached(INSERT_STATE)?,
        };
        let inserted = self.jobs.iter().map(|job| {
            let admission = admitted.next().unwrap_or_default();
            with_defaults(tx, job, |job| insert(tx, &mut statements, owner, job, admission))
        });
        let inserted: Vec<Inserted> = inserted.collect::<rusqlite::Result<_>>()?;
        // Return the statements to the cache, because settling can insert further jobs.
        drop(statements);
        debit(tx, self.gated_starts(&inserted), None)?;
        for waiting in waiting(self.jobs.iter(), &inserted) {
            if let Some(failed) = wait_for(tx, &waiting)? {
                rows_may_have_ended(tx, [failed])?;
            }
        }
        // Only a process without a lease announces its inserts. A node notifies its peers directly.
        if self.owner.generation.0 == 0 {
            announce(tx.connection, tx.node(&self.owner.node)?)?;
        }
        Ok(Ok(inserted))
    }
}

/// The statements that run for every job. A batch takes them from the cache once, because each
/// lookup hashes the statement's text twice.
struct InsertStatements<'a> {
    job: CachedStatement<'a>,
    state: CachedStatement<'a>,
}

fn insert(
    tx: &Tx<'_>,
    statements: &mut InsertStatements<'_>,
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
    let Some(seq) = insert_spec(tx, &mut statements.job, spec)? else {
        return Ok(Inserted::Duplicate);
    };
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
            && spec.terms.limit_costs.is_none()
            && (admission == InsertAdmission::Granted
                || tx.limits().is_none_or(|rules| !rules.restricts(spec)))
            && !tx.is_paused(spec.terms.queue.as_ref())
    };
    let owner = owner.filter(|_| job.claim).filter(is_free);
    let is_started = owner.is_some() && job.start && spec.may_start_at_once() && !spec.is_timer();
    let state = match owner {
        Some(_) if is_started => JobState::Running,
        Some(_) => JobState::Claimed,
        None => first,
    };
    let token = u64::from(owner.is_some());
    statements.state.execute(params![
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
        spec.terms.named_by.as_ref().map(|it| it.0.as_bytes()),
        spec.terms.named_by.as_ref().map(|it| it.1),
        spec.key.is_some(),
        spec.terms.limit_costs.as_ref().map(LimitCosts::to_json),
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

/// Inserts a job's row of `jobs` and returns its seq, unless the id exists. `statement` is
/// [`INSERT_JOB`].
pub(crate) fn insert_spec(
    tx: &Tx<'_>,
    statement: &mut Statement<'_>,
    spec: &JobSpec,
) -> rusqlite::Result<Option<i64>> {
    let Overrides { retry, timeout } = spec.overrides;
    let (run_at_ms, delay_ms) = due_columns(spec.due);
    let (expires_at_ms, expires_after_ms) = spec.terms.expires.map(due_columns).unzip();
    let inserted = statement.execute(params![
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
    if may_expire && expire_if_late(tx, &[seq])? {
        return rows_may_have_ended(tx, [seq]).map(|()| None);
    }
    Ok(Some(Inserted::Another(JobId::from_bytes(id))))
}
