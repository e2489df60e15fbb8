//! SQLite's rows for the rules of [compensation](meshwork_protocol::store::flows::compensation).

use crate::store::sqlite::operation::{Operation, OperationResult, Precedence};
use meshwork_protocol::store::flows::compensation::IsKeyUnwinding;
use meshwork_protocol::store::flows::compensation::{DropCompensations, drop_for_family};
use std::collections::BTreeMap;

use meshwork_protocol::id::JobId;
use meshwork_protocol::job::{JobSpec, JobState};
use meshwork_protocol::store::NewJob;
use meshwork_protocol::store::clock::StoreTime;
use meshwork_protocol::store::flows::compensation::{CompensationRows, Descendant, UndoWait};
use rusqlite::{OptionalExtension, Row};

use super::holds;
use super::mailbox::{decode_job, insert, remove_entry};
use crate::store::sqlite::columns::{name, number};
use crate::store::sqlite::database::Tx;
use crate::store::sqlite::jobs::lookup::state;
use crate::store::sqlite::jobs::prerequisites::unblock;

const CHILDREN: &str = "SELECT child, id FROM meshwork_mail INDEXED BY meshwork_mailboxes WHERE job = ?1 AND is_attached";
const STORED_CHILDREN: &str = "
    SELECT child, id FROM meshwork_mail INDEXED BY meshwork_mailboxes WHERE job = ?1 AND child IS NOT NULL";
const MARK_UNDONE: &str = sql!("UPDATE job_states SET undone = 1 WHERE seq = ?1 AND undone IS NULL AND state <> " SUCCEEDED);
const CANCEL: &str = sql!("
    UPDATE job_states SET cancelled = 1, state = iif(state = " RUNNING ", state, " CANCELLED "),
        owner = iif(state = " RUNNING ", owner, NULL), finished_ms = iif(state = " RUNNING ", NULL, ?2),
        error = iif(state = " SCHEDULED ", NULL, error)
    WHERE seq = ?1 AND finished_ms IS NULL RETURNING state");
const IS_BUSY: &str = sql!("
    SELECT 1 FROM job_states WHERE seq = ?1 AND state = " RUNNING " UNION ALL
    SELECT 1 FROM meshwork_undo_waits WHERE flow = ?2 UNION ALL
    SELECT 1 FROM meshwork_mail INDEXED BY meshwork_mailboxes WHERE job = ?1 AND " {IS_COMPENSATION("source")} " AND ready_ms IS NULL");
const IS_UNWINDING: &str = sql!("
    SELECT 1 FROM meshwork_undo_waits WHERE flow = ?2 UNION ALL
    SELECT 1 FROM job_states s CROSS JOIN meshwork_mail m INDEXED BY meshwork_mailboxes ON m.job = s.seq
    WHERE s.seq = ?1 AND s.finished_ms IS NOT NULL AND s.state <> " SUCCEEDED "
        AND " {IS_COMPENSATION("m.source")} " AND m.ready_ms IS NULL");
const AWAIT_DESCENDANT: &str =
    "INSERT OR IGNORE INTO meshwork_undo_waits (flow, nth, job) VALUES (?1, 0, ?2)";
const BLOCK: &str = sql!("
    UPDATE job_states SET state = " SCHEDULED ", due_by = (due_by & " MONOTONIC ") | " BLOCKED ",
        deferred_key = serial_key, serial_key = NULL
    WHERE seq = (SELECT seq FROM jobs WHERE id = ?2) AND state IN (" SCHEDULED ", " QUEUED ")
        AND EXISTS (SELECT 1 FROM meshwork_undo_waits WHERE flow = ?1)");
const JOIN_KEY: &str = sql!("
    UPDATE job_states SET serial_key = deferred_key, deferred_key = NULL, due_by = due_by | " BEHIND "
    WHERE seq = (SELECT seq FROM jobs WHERE id = ?1) AND deferred_key IS NOT NULL");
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
const OF_SOURCE: &str = "SELECT seq, payload FROM meshwork_mail WHERE job = ?1 AND source = ?2";
const DROP_COMPENSATIONS: &str =
    sql!("DELETE FROM meshwork_mail WHERE job = ?1 AND " {IS_COMPENSATION("source")});
/// Marks the pending compensations of flow `?1` as enqueued, and returns them.
const TAKE_COMPENSATIONS: &str = sql!("
    UPDATE meshwork_mail INDEXED BY meshwork_mailboxes SET ready_ms = ?2
    WHERE job = ?1 AND " {IS_COMPENSATION("source")} " AND ready_ms IS NULL RETURNING seq, payload");
const NOTE_DEAD_COMPENSATION: &str = "
    INSERT OR IGNORE INTO meshwork_dead_undos (seq) SELECT ?1 FROM meshwork_undo_waits WHERE job = ?2 AND nth > 0";

/// Reads a descendant from the columns `child` and `id` of a mailbox entry.
pub(crate) fn member(row: &Row<'_>) -> rusqlite::Result<Descendant<i64>> {
    Ok((row.get(0)?, name(row, 1, str::parse)?))
}

/// Returns `true` if a descendant runs, or has compensations to enqueue or to wait for.
pub(crate) fn is_busy(tx: &Tx<'_>, (seq, id): &Descendant<i64>) -> rusqlite::Result<bool> {
    tx.connection.prepare_cached(IS_BUSY)?.exists((seq, id.as_bytes()))
}

pub(crate) fn is_undoer(tx: &Tx<'_>, seq: i64) -> rusqlite::Result<bool> {
    tx.connection.prepare_cached(IS_UNDOER)?.exists([seq])
}

/// Reads a compensation from the columns `seq` and `payload` of its mailbox entry.
fn compensation(row: &Row<'_>) -> rusqlite::Result<(i64, NewJob)> {
    Ok((row.get(0)?, decode_job(row, 1)?))
}

/// Removes an earlier copy of the compensation `new`, which the same step registered before the
/// flow was rewound.
pub(crate) fn drop_same_compensation(
    tx: &Tx<'_>,
    parent: i64,
    source: &str,
    new: &JobSpec,
) -> rusqlite::Result<()> {
    let mut read = tx.connection.prepare_cached(OF_SOURCE)?;
    let earlier: Vec<_> =
        read.query_map((parent, source), compensation)?.collect::<Result<_, _>>()?;
    for (entry, NewJob { spec, .. }) in earlier {
        if (&spec.handler, &spec.arguments) == (&new.handler, &new.arguments) {
            remove_entry(tx, entry)?;
        }
    }
    Ok(())
}

/// A transaction that undoes families.
pub(crate) struct CompensationTx<'a>(pub(super) &'a Tx<'a>);

impl CompensationRows for CompensationTx<'_> {
    type Seq = i64;
    type Error = rusqlite::Error;

    fn now(&self) -> StoreTime {
        self.0.now
    }

    fn attached_children(&self, seq: i64) -> rusqlite::Result<Vec<Descendant<i64>>> {
        self.0.connection.prepare_cached(CHILDREN)?.query_map([seq], member)?.collect()
    }

    fn stored_children(&self, seq: i64) -> rusqlite::Result<Vec<Descendant<i64>>> {
        self.0.connection.prepare_cached(STORED_CHILDREN)?.query_map([seq], member)?.collect()
    }

    fn is_busy(&self, job: Descendant<i64>) -> rusqlite::Result<bool> {
        is_busy(self.0, &job)
    }

    fn is_unwinding(&self, (seq, id): Descendant<i64>) -> rusqlite::Result<bool> {
        self.0.connection.prepare_cached(IS_UNWINDING)?.exists((seq, id.as_bytes()))
    }

    fn mark_undone(&mut self, seq: i64) -> rusqlite::Result<()> {
        self.0.connection.prepare_cached(MARK_UNDONE)?.execute([seq]).map(drop)
    }

    fn cancel(&mut self, seq: i64) -> rusqlite::Result<Option<JobState>> {
        let mut cancel = self.0.connection.prepare_cached(CANCEL)?;
        let params = (seq, number(self.0.now.unix_ms));
        let new_state = cancel.query_row(params, |row| state(row, 0)).optional()?;
        if new_state == Some(JobState::Cancelled) {
            holds::follow(self.0, seq)?;
        }
        Ok(new_state)
    }

    fn drop_compensations(&mut self, seq: i64) -> rusqlite::Result<()> {
        self.0.connection.prepare_cached(DROP_COMPENSATIONS)?.execute([seq]).map(drop)
    }

    fn take_compensations(&mut self, seq: i64) -> rusqlite::Result<Vec<NewJob>> {
        let mut take = self.0.connection.prepare_cached(TAKE_COMPENSATIONS)?;
        let taken = take.query_map((seq, number(self.0.now.monotonic_ms)), compensation)?;
        let by_entry: BTreeMap<i64, NewJob> = taken.collect::<rusqlite::Result<_>>()?;
        Ok(by_entry.into_values().collect())
    }

    fn enqueue(&mut self, flow: JobId, jobs: Vec<NewJob>) -> rusqlite::Result<()> {
        insert(self.0, jobs.clone())?;
        for job in jobs {
            let wait = (flow.as_bytes(), job.spec.id.as_bytes());
            self.0.connection.prepare_cached(BLOCK)?.execute(wait)?;
            self.0.connection.prepare_cached(AWAIT_COMPENSATION)?.execute(wait)?;
        }
        Ok(())
    }

    fn note_dead_compensation(&mut self, seq: i64, job: JobId) -> rusqlite::Result<()> {
        let mut note = self.0.connection.prepare_cached(NOTE_DEAD_COMPENSATION)?;
        note.execute((seq, job.as_bytes())).map(drop)
    }

    fn first_wait(&self, flow: JobId) -> rusqlite::Result<Option<UndoWait>> {
        let mut read = self.0.connection.prepare_cached(FIRST_WAIT)?;
        Ok(match read.query_row([flow.as_bytes()], |row| row.try_into()).optional()? {
            Some((job, true)) => Some(UndoWait::Compensation(JobId::from_bytes(job))),
            Some((_, false)) => Some(UndoWait::Descendant),
            None => None,
        })
    }

    fn await_descendant(&mut self, flow: JobId, job: JobId) -> rusqlite::Result<()> {
        let wait = (flow.as_bytes(), job.as_bytes());
        self.0.connection.prepare_cached(AWAIT_DESCENDANT)?.execute(wait).map(drop)
    }

    fn end_waits_for(&mut self, job: JobId) -> rusqlite::Result<Vec<JobId>> {
        let mut end = self.0.connection.prepare_cached(END_WAITS)?;
        end.query_map([job.as_bytes()], |row| row.get(0).map(JobId::from_bytes))?.collect()
    }

    fn has_hold(&self, flow: JobId) -> rusqlite::Result<bool> {
        holds::has_hold(self.0, flow)
    }

    fn release_hold(&mut self, flow: JobId) -> rusqlite::Result<()> {
        holds::release(self.0, flow)
    }

    fn join_key(&mut self, job: JobId) -> rusqlite::Result<()> {
        self.0.connection.prepare_cached(JOIN_KEY)?.execute([job.as_bytes()]).map(drop)
    }

    fn add_undoer(&mut self, job: JobId) -> rusqlite::Result<Option<i64>> {
        let mut add = self.0.connection.prepare_cached(ADD_UNDOER)?;
        let added = add.query_row([job.as_bytes()], |row| row.get(0)).optional()?;
        if let Some(seq) = added {
            unblock(self.0, seq)?;
            holds::follow(self.0, seq)?;
        }
        Ok(added)
    }

    fn remove_undoer(&mut self, seq: i64) -> rusqlite::Result<()> {
        self.0.connection.prepare_cached(REMOVE_UNDOER)?.execute([seq]).map(drop)
    }
}

const FAILED_WITH_KEY: &str = sql!("
    SELECT s.seq, j.id FROM job_states s INDEXED BY meshwork_failed_keys CROSS JOIN jobs j ON j.seq = s.seq
    WHERE s.unique_of = ?1 AND s.tenant = ?2 AND s.unique_key = ?3 AND s.state IN (" DEAD ", " CANCELLED ") AND s.has_steps");

impl Operation for IsKeyUnwinding {
    const PRECEDENCE: Precedence = Precedence::Read;

    fn execute(&self, tx: &Tx<'_>) -> rusqlite::Result<OperationResult<Self>> {
        let mut failed = tx.connection.prepare_cached(FAILED_WITH_KEY)?;
        let key = (tx.handler(&self.handler)?, self.tenant.as_str(), &self.key);
        for flow in failed.query_map(key, |row| <(i64, [u8; 16])>::try_from(row))? {
            if tx.connection.prepare_cached(IS_UNWINDING)?.exists(flow?)? {
                return Ok(Ok(true));
            }
        }
        Ok(Ok(false))
    }
}

const UNFINISHED_SEQ: &str = sql!("
    SELECT s.seq FROM jobs j CROSS JOIN job_states s ON s.seq = j.seq WHERE j.id = ?1 AND s.state IN " UNFINISHED);

impl Operation for DropCompensations {
    const PRECEDENCE: Precedence = Precedence::Write;

    fn execute(&self, tx: &Tx<'_>) -> rusqlite::Result<OperationResult<Self>> {
        for job in &self.jobs {
            let seq = tx
                .connection
                .prepare_cached(UNFINISHED_SEQ)?
                .query_row([job.as_bytes()], |row| row.get(0));
            if let Some(seq) = seq.optional()? {
                drop_for_family(&mut CompensationTx(tx), seq)?;
            }
        }
        Ok(Ok(()))
    }
}
