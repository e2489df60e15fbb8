//! Starts children, reports their outcomes, and handles the children and compensations of a
//! finished parent.

use meshwork_protocol::id::JobId;
use meshwork_protocol::job::JobState;
use meshwork_protocol::sort::OrderBy;
use meshwork_protocol::store::flows::compensation::{admit_undoer, close_job};
use meshwork_protocol::store::flows::family::{Ancestry, ReadAncestry};
use meshwork_protocol::store::flows::mailbox::{ChildKind, MailSource, outcome_json};
use meshwork_protocol::store::{Inserted, NewJob, SaveStep};
use rusqlite::OptionalExtension;

use super::compensation::{CompensationTx, drop_same_compensation, is_undoer};
use super::holds;
use super::mailbox::{arrived, encode_job};
use super::successors::start_successor;
use crate::store::sqlite::columns::number;
use crate::store::sqlite::database::Tx;
use crate::store::sqlite::jobs::duplicates::stored_id;
use crate::store::sqlite::jobs::lookup;
use crate::store::sqlite::operation::{Operation, OperationResult, Precedence, infallible};

const ADD_CHILD_ENTRY: &str = "
    INSERT INTO meshwork_mail (job, source, id, child, is_attached, at_ms, payload)
    VALUES (?1, ?2, ?3, (SELECT seq FROM jobs WHERE id = ?4), ?5, ?6, ?7)";
const ANY: &str = "
    SELECT 1 FROM meshwork_mail INDEXED BY meshwork_open_mail WHERE ready_ms IS NULL
    UNION ALL SELECT 1 FROM meshwork_holds UNION ALL SELECT 1 FROM meshwork_undo_waits
    UNION ALL SELECT 1 FROM meshwork_undoers
    UNION ALL SELECT 1 FROM meshwork_mail INDEXED BY meshwork_successors WHERE successor IS NOT NULL AND is_read = 0";
/// Selects two flags for each job in a JSON array of seqs. The first is set if the job has a serial
/// key. The second is set if the job may have a parent, a mailbox, or a part in unwinding a flow.
const FAMILY_FLAGS: &str = "
    SELECT s.seq, s.serial_key IS NOT NULL, s.has_steps
        OR EXISTS (SELECT 1 FROM meshwork_mail WHERE child = s.seq AND ready_ms IS NULL)
        OR EXISTS (SELECT 1 FROM meshwork_undoers u WHERE u.seq = s.seq)
        OR EXISTS (SELECT 1 FROM meshwork_undo_waits)
            AND EXISTS (SELECT 1 FROM meshwork_undo_waits WHERE job = (SELECT id FROM jobs j WHERE j.seq = s.seq))
    FROM json_each(?1) e CROSS JOIN job_states s ON s.seq = e.value";
/// Selects a finished job, with a flag that is set if it was cancelled or has compensations.
pub(crate) const FINISHED: &str = sql!("
    SELECT j.id, s.state, s.attempts, s.error, s.result, s.cause, s.progress,
        s.cancelled OR EXISTS (SELECT 1 FROM meshwork_mail WHERE job = ?1 AND " {IS_COMPENSATION("source")} ")
    FROM job_states s CROSS JOIN jobs j ON j.seq = s.seq WHERE s.seq = ?1 AND s.finished_ms IS NOT NULL");
pub(crate) const REPORT: &str = "
    UPDATE meshwork_mail SET ready_ms = ?2, payload = ?3 WHERE child = ?1 AND ready_ms IS NULL RETURNING job, source";
const REOPEN: &str =
    "UPDATE meshwork_mail SET ready_ms = NULL, payload = NULL WHERE child = ?1 RETURNING job";
const WITH_PARENTS: &str = "SELECT value FROM json_each(?1) WHERE EXISTS (SELECT 1 FROM meshwork_mail WHERE child = value)";
/// Reattaches the children of job `?1` to that job's parent, before the job is deleted. The job's
/// own entry in the parent's mailbox is kept while a wait can refer to the entry, or while the
/// job's compensations are unfinished.
const HAND_OVER: [&str; 3] = [
    sql!("UPDATE meshwork_mail AS m SET job = own.job, payload = NULL,
        source = iif(" {IS_CHILD("own.source")} ", " {ADOPTED_SOURCE("own.source")} ", own.source)
    FROM (SELECT job, source FROM meshwork_mail WHERE child = ?1 AND is_attached) own WHERE m.job = ?1 AND m.is_attached
        AND (m.child IS NOT NULL OR EXISTS (SELECT 1 FROM meshwork_undo_waits WHERE hex(flow) = upper(replace(m.id, '-', ''))))"),
    sql!("DELETE FROM meshwork_mail WHERE child = ?1 AND " {IS_ADOPTED("source")} "
        AND NOT EXISTS (SELECT 1 FROM meshwork_undo_waits WHERE hex(flow) = upper(replace(id, '-', '')))"),
    "UPDATE meshwork_mail SET child = NULL WHERE child = ?1",
];

/// Adds the jobs of a new step to the mailbox of `parent`, and inserts them if they are children.
pub(crate) fn add_child_entries(
    tx: &Tx<'_>,
    parent: i64,
    step: &SaveStep,
) -> rusqlite::Result<Vec<Inserted>> {
    let mut children = Vec::new();
    if step.child_kind != ChildKind::Undo {
        children = insert_children(tx, step)?;
        if is_undoer(tx, parent)? {
            step.jobs
                .iter()
                .try_for_each(|job| admit_undoer(&mut CompensationTx(tx), job.spec.id))?;
        }
    }
    let (MailSource(source), at_ms) =
        (MailSource::of_step(&step.name, step.child_kind), number(tx.now.unix_ms));
    for job @ NewJob { spec, .. } in &step.jobs {
        if step.child_kind == ChildKind::Undo {
            drop_same_compensation(tx, parent, &source, spec)?;
        }
        let payload = (step.child_kind == ChildKind::Undo).then(|| encode_job(job)).transpose()?;
        let (id, is_attached) = (spec.id, step.child_kind == ChildKind::Attached);
        let entry = (parent, &source, id.to_string(), id.as_bytes(), is_attached, at_ms, payload);
        tx.connection.prepare_cached(ADD_CHILD_ENTRY)?.execute(entry)?;
    }
    Ok(children)
}

fn insert_children(tx: &Tx<'_>, step: &SaveStep) -> rusqlite::Result<Vec<Inserted>> {
    let claimant = match step.claimant() {
        Some(owner) => tx.live(owner)?.map(|_| owner),
        None => None,
    };
    let children = infallible(step.insert(claimant).execute(tx)?)?;
    let unclaimed = step.jobs.iter().zip(&children).filter(|(_, it)| it.claim().is_none());
    if let Some(priority) = unclaimed.map(|(job, _)| job.spec.priority).max() {
        tx.wake_nodes(priority)?;
    }
    Ok(children)
}

/// Returns `true` if any child or compensation is unfinished, any serial key is held, or any
/// unread signal has a successor.
pub(crate) fn is_in_use(tx: &Tx<'_>) -> rusqlite::Result<bool> {
    tx.connection.prepare_cached(ANY)?.exists([])
}

/// Settles the families of the finished `jobs`, and appends to `jobs` any descendants that get
/// cancelled. If any of these jobs has a serial key, the key's next job moves to the front.
pub(crate) fn settle(tx: &Tx<'_>, jobs: &mut Vec<i64>) -> rusqlite::Result<()> {
    if jobs.is_empty() {
        return Ok(());
    }
    // The flags of all jobs are read with one statement, so jobs without a family cost little.
    let mut read = tx.connection.prepare_cached(FAMILY_FLAGS)?;
    let flags = read.query_map([serde_json::json!(jobs).to_string()], |row| row.try_into())?;
    let flags: Vec<(i64, bool, bool)> = flags.collect::<Result<_, _>>()?;
    let mut generation = Vec::new();
    for (seq, is_serial, has_family) in flags {
        if is_serial {
            holds::follow(tx, seq)?;
        }
        generation.extend(has_family.then_some(seq));
    }
    while !generation.is_empty() {
        generation.order_by(Ord::cmp);
        for seq in std::mem::take(&mut generation) {
            generation.extend(settle_one(tx, seq)?);
        }
        jobs.extend(&generation);
    }
    Ok(())
}

fn settle_one(tx: &Tx<'_>, seq: i64) -> rusqlite::Result<Vec<i64>> {
    let mut read = tx.connection.prepare_cached(FINISHED)?;
    let found = read.query_row([seq], |row| Ok((lookup::job(row)?, row.get(7)?))).optional()?;
    let Some((job, is_abandoned)) = found else { return Ok(Vec::new()) };
    let report = (seq, number(tx.now.monotonic_ms), job.recorded.as_ref().map(outcome_json));
    let entry = tx.connection.prepare_cached(REPORT)?.query_row(report, |row| row.try_into());
    if let Some((parent, source)) = entry.optional()? {
        arrived(tx, parent, &MailSource(source))?;
    }
    if job.state == JobState::Succeeded {
        start_successor(tx, seq, job.id)?;
    }
    close_job(&mut CompensationTx(tx), seq, job.id, job.state, is_abandoned)
}

/// Makes a requeued child's entry in its parent's mailbox pending again. If the parent is an undoer
/// (runs as part of a compensation), the child becomes an undoer again.
pub(crate) fn reopen_entry(tx: &Tx<'_>, child: i64, id: JobId) -> rusqlite::Result<()> {
    let parent = tx.connection.prepare_cached(REOPEN)?.query_row([child], |row| row.get(0));
    match parent.optional()? {
        Some(parent) if is_undoer(tx, parent)? => admit_undoer(&mut CompensationTx(tx), id),
        _ => Ok(()),
    }
}

/// Moves the attached children of each job in `seqs` to that job's parent, before the job is
/// deleted. `seqs` is a JSON array.
pub(crate) fn hand_over(tx: &Tx<'_>, seqs: &str) -> rusqlite::Result<()> {
    let mut read = tx.connection.prepare_cached(WITH_PARENTS)?;
    let children: Vec<i64> = read.query_map([seqs], |row| row.get(0))?.collect::<Result<_, _>>()?;
    for child in children {
        for sql in HAND_OVER {
            tx.connection.prepare_cached(sql)?.execute([child])?;
        }
    }
    Ok(())
}

const JOB: &str = sql!("
    SELECT (SELECT p.id FROM meshwork_mail m CROSS JOIN jobs p ON p.seq = m.job WHERE m.child = s.seq),
        s.tenant, iif(s.finished_ms IS NULL, coalesce(s.serial_key, s.deferred_key), NULL), s.seq,
        EXISTS (SELECT 1 FROM meshwork_mail m WHERE m.child = s.seq AND m.is_attached),
        s.state = " CANCELLED " OR s.cancelled AND s.state IN (" RUNNING ", " DEAD "), s.undone IS 1 AND s.state = " RUNNING "
    FROM jobs j CROSS JOIN job_states s ON s.seq = j.seq WHERE j.id = ?1");
const UNDO_KEYS: &str = sql!("
    SELECT payload ->> 2 ->> 'serial' FROM meshwork_mail INDEXED BY meshwork_mailboxes
    WHERE job = ?1 AND " {IS_COMPENSATION("source")} " AND ready_ms IS NULL ORDER BY seq");

impl Operation for ReadAncestry {
    const PRECEDENCE: Precedence = Precedence::Read;

    fn execute(&self, tx: &Tx<'_>) -> rusqlite::Result<OperationResult<Self>> {
        let id = stored_id(tx, &self.job)?;
        let mut read = tx.connection.prepare_cached(JOB)?;
        let mut rows = read.query([id.as_bytes()])?;
        let Some(row) = rows.next()? else { return Ok(Ok(Ancestry::default())) };
        let seq: i64 = row.get(3)?;
        let mut read = tx.connection.prepare_cached(UNDO_KEYS)?;
        let undo_keys = read.query_map([seq], |row| row.get::<_, Option<String>>(0))?;
        Ok(Ok(Ancestry {
            parent: row.get::<_, Option<_>>(0)?.map(JobId::from_bytes),
            is_attached: row.get(4)?,
            is_cancelled: row.get(5)?,
            is_undone: row.get(6)?,
            key: row.get::<_, Option<String>>(1)?.zip(row.get::<_, Option<String>>(2)?),
            undo_keys: undo_keys.filter_map(Result::transpose).collect::<Result<_, _>>()?,
        }))
    }
}
