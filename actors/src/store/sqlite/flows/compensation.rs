//! Cancels the descendants of flows, and unblocks compensations in order.
//! [`meshwork_protocol::store::flows::compensation`] has the rules.

use meshwork_protocol::id::JobId;
use meshwork_protocol::sorted::SortedSet;
use rusqlite::{OptionalExtension, Row};

use super::holds;
use crate::store::sqlite::columns::{name, number};
use crate::store::sqlite::database::Tx;
use crate::store::sqlite::jobs::prerequisites::unblock;

const CHILDREN: &str = "SELECT child, id FROM meshwork_mail INDEXED BY meshwork_mailboxes WHERE job = ?1 AND is_attached";
const STORED_CHILDREN: &str = "
    SELECT child, id FROM meshwork_mail INDEXED BY meshwork_mailboxes WHERE job = ?1 AND child IS NOT NULL";
const MARK_UNDONE: &str = sql!("UPDATE job_states SET undone = 1 WHERE seq = ?1 AND undone IS NULL AND state <> " SUCCEEDED);
const CANCEL: &str = sql!("
    UPDATE job_states SET cancelled = 1, state = iif(state = " RUNNING ", state, " CANCELLED "),
        owner = iif(state = " RUNNING ", owner, NULL), finished_ms = iif(state = " RUNNING ", NULL, ?2),
        error = iif(state = " SCHEDULED ", NULL, error)
    WHERE seq = ?1 AND finished_ms IS NULL RETURNING state = " RUNNING);
const IS_BUSY: &str = sql!("
    SELECT 1 FROM job_states WHERE seq = ?1 AND state = " RUNNING " UNION ALL
    SELECT 1 FROM meshwork_undo_waits WHERE flow = ?2 UNION ALL
    SELECT 1 FROM meshwork_mail INDEXED BY meshwork_mailboxes WHERE job = ?1 AND source GLOB 'undo *' AND ready_ms IS NULL");
/// Finds a row if a job is still unwinding. The second query also covers a job that has failed in
/// the same request, and may not have enqueued its compensations yet.
const IS_UNWINDING: &str = sql!("
    SELECT 1 FROM meshwork_undo_waits WHERE flow = ?2 UNION ALL
    SELECT 1 FROM job_states s CROSS JOIN meshwork_mail m INDEXED BY meshwork_mailboxes ON m.job = s.seq
    WHERE s.seq = ?1 AND s.finished_ms IS NOT NULL AND s.state <> " SUCCEEDED "
        AND m.source GLOB 'undo *' AND m.ready_ms IS NULL");
const AWAIT_DESCENDANT: &str =
    "INSERT OR IGNORE INTO meshwork_undo_waits (flow, nth, job) VALUES (?1, 0, ?2)";
const BLOCK: &str = sql!("
    UPDATE job_states SET state = " SCHEDULED ", due_by = (due_by & (" MONOTONIC " | " BEHIND ")) | " BLOCKED "
    WHERE seq = (SELECT seq FROM jobs WHERE id = ?2) AND state IN (" SCHEDULED ", " QUEUED ")
        AND EXISTS (SELECT 1 FROM meshwork_undo_waits WHERE flow = ?1)");
const AWAIT_COMPENSATION: &str = sql!("
    INSERT INTO meshwork_undo_waits (flow, nth, job)
    SELECT ?1, coalesce((SELECT max(nth) FROM meshwork_undo_waits WHERE flow = ?1), 0) + 1, ?2 FROM job_states
    WHERE seq = (SELECT seq FROM jobs WHERE id = ?2) AND state IN (" SCHEDULED ", " QUEUED ")");
/// Selects the first job that an unwinding flow waits for, and whether that job is a compensation.
pub(crate) const FIRST_WAIT: &str =
    "SELECT job, nth > 0 FROM meshwork_undo_waits WHERE flow = ?1 ORDER BY nth LIMIT 1";
pub(crate) const END_WAITS: &str = "DELETE FROM meshwork_undo_waits WHERE job = ?1 RETURNING flow";
const IS_UNDOER: &str = "SELECT 1 FROM meshwork_undoers WHERE seq = ?1";
const ADD_UNDOER: &str = "
    INSERT OR IGNORE INTO meshwork_undoers (seq, tenant, serial_key) SELECT seq, tenant, serial_key FROM job_states
    WHERE seq = (SELECT seq FROM jobs WHERE id = ?1) AND finished_ms IS NULL RETURNING seq";
const REMOVE_UNDOER: &str = "DELETE FROM meshwork_undoers WHERE seq = ?1";

/// An attached descendant: its seq, or `None` if it was deleted, and its id.
pub(crate) type Descendant = (Option<i64>, JobId);

/// Reads a descendant from the columns `child` and `id` of a mailbox entry.
pub(crate) fn member(row: &Row<'_>) -> rusqlite::Result<Descendant> {
    Ok((row.get(0)?, name(row, 1, str::parse)?))
}

pub(crate) fn attached_children(tx: &Tx<'_>, parent: i64) -> rusqlite::Result<Vec<Descendant>> {
    tx.connection.prepare_cached(CHILDREN)?.query_map([parent], member)?.collect()
}

/// Returns `children` and their attached descendants.
pub(crate) fn members(
    tx: &Tx<'_>,
    mut children: Vec<Descendant>,
) -> rusqlite::Result<SortedSet<Descendant>> {
    let mut members = SortedSet::new();
    while let Some(member) = children.pop() {
        if let (true, Some(seq)) = (members.insert(member), member.0) {
            children.extend(attached_children(tx, seq)?);
        }
    }
    Ok(members)
}

/// Returns `true` if a descendant runs, or has compensations to enqueue or to wait for.
pub(crate) fn is_busy(tx: &Tx<'_>, (seq, id): &Descendant) -> rusqlite::Result<bool> {
    tx.connection.prepare_cached(IS_BUSY)?.exists((seq, id.as_bytes()))
}

/// Makes a flow keep its hold until its descendants have finished unwinding. This is for a flow
/// that is not being unwound itself.
pub(crate) fn await_unwindings(tx: &Tx<'_>, seq: i64, flow: JobId) -> rusqlite::Result<()> {
    if !holds::has_hold(tx, flow)? {
        return Ok(());
    }
    for (member, id) in members(tx, attached_children(tx, seq)?)? {
        if tx.connection.prepare_cached(IS_UNWINDING)?.exists((member, id.as_bytes()))? {
            tx.connection
                .prepare_cached(AWAIT_DESCENDANT)?
                .execute((flow.as_bytes(), id.as_bytes()))?;
        }
    }
    Ok(())
}

/// Jobs that have been cancelled together. The lists are oldest first.
#[derive(Default)]
pub(crate) struct CancelledFamily {
    members: SortedSet<Descendant>,
    pub(crate) running: Vec<JobId>,
    /// The members that the cancellation has finished. The caller has to settle them.
    pub(crate) ended: Vec<i64>,
}

impl CancelledFamily {
    /// Cancels `children` and their attached descendants.
    pub(crate) fn cancel(
        tx: &Tx<'_>,
        children: Vec<Descendant>,
        is_undone: bool,
    ) -> rusqlite::Result<Self> {
        let mut family = Self { members: members(tx, children)?, ..Self::default() };
        let mut cancel = tx.connection.prepare_cached(CANCEL)?;
        for (seq, id) in family.members.iter().filter_map(|&(seq, id)| Some((seq?, id))) {
            if is_undone {
                tx.connection.prepare_cached(MARK_UNDONE)?.execute([seq])?;
            }
            match cancel.query_row((seq, number(tx.now.unix_ms)), |row| row.get(0)).optional()? {
                Some(true) => family.running.push(id),
                Some(false) => {
                    family.ended.push(seq);
                    holds::follow(tx, seq)?;
                }
                None => {}
            }
        }
        Ok(family)
    }

    /// Makes the unwinding of `flow` wait for those of its cancelled descendants that are still
    /// running or unwinding.
    pub(crate) fn add_waits(
        &self,
        tx: &Tx<'_>,
        flow: JobId,
        has_compensations: bool,
    ) -> rusqlite::Result<()> {
        if !has_compensations && !holds::has_hold(tx, flow)? {
            return Ok(());
        }
        for member @ (_, id) in &self.members {
            if is_busy(tx, member)? {
                let wait = (flow.as_bytes(), id.as_bytes());
                tx.connection.prepare_cached(AWAIT_DESCENDANT)?.execute(wait)?;
            }
        }
        Ok(())
    }
}

/// Adds a compensation to the jobs that its unwinding flow waits for. The compensation is blocked
/// unless it is the first of those jobs.
pub(crate) fn queue_compensation(tx: &Tx<'_>, flow: JobId, job: JobId) -> rusqlite::Result<()> {
    for sql in [BLOCK, AWAIT_COMPENSATION] {
        tx.connection.prepare_cached(sql)?.execute((flow.as_bytes(), job.as_bytes()))?;
    }
    Ok(())
}

/// Unblocks the next compensation of a finished job. If the job has nothing left to wait for,
/// releases its hold and advances the flows that wait for it.
pub(crate) fn advance(tx: &Tx<'_>, seq: i64, job: JobId) -> rusqlite::Result<()> {
    tx.connection.prepare_cached(REMOVE_UNDOER)?.execute([seq])?;
    let (mut first, mut flows) =
        (tx.connection.prepare_cached(FIRST_WAIT)?, SortedSet::from([job]));
    while let Some(flow) = flows.pop_first() {
        match first.query_row([flow.as_bytes()], |row| row.try_into()).optional()? {
            Some((job, true)) => admit_undoer(tx, JobId::from_bytes(job))?,
            Some((_, false)) => {}
            None => {
                holds::release(tx, flow)?;
                let mut end = tx.connection.prepare_cached(END_WAITS)?;
                for waiting in end.query_map([flow.as_bytes()], |row| row.get(0))? {
                    flows.insert(JobId::from_bytes(waiting?));
                }
            }
        }
    }
    Ok(())
}

pub(crate) fn is_undoer(tx: &Tx<'_>, seq: i64) -> rusqlite::Result<bool> {
    tx.connection.prepare_cached(IS_UNDOER)?.exists([seq])
}

/// Marks an unfinished job and its unfinished descendants as undoers: jobs that run as part of a
/// compensation.
pub(crate) fn admit_undoer(tx: &Tx<'_>, job: JobId) -> rusqlite::Result<()> {
    let (mut add, mut jobs) =
        (tx.connection.prepare_cached(ADD_UNDOER)?, SortedSet::from([(None, job)]));
    while let Some((_, job)) = jobs.pop_first() {
        let Some(seq) = add.query_row([job.as_bytes()], |row| row.get(0)).optional()? else {
            continue;
        };
        unblock(tx, seq)?;
        holds::follow(tx, seq)?;
        for child in tx.connection.prepare_cached(STORED_CHILDREN)?.query_map([seq], member)? {
            jobs.insert(child?);
        }
    }
    Ok(())
}
