//! Reads the times of a flow's steps, and the states of its children.

use std::collections::BTreeSet;
use std::sync::Arc;

use meshwork_protocol::id::JobId;
use meshwork_protocol::store::clock::{ClockKind, DueTime};
use meshwork_protocol::store::flows::mailbox::MailSource;
use meshwork_protocol::store::inspect::bounds::TRACED_MAIL_MAX;
use meshwork_protocol::store::inspect::trace::{
    ChildEntry, FindBusySteps, FindCompensated, ReadChildEntries, ReadStepTimes, StepTimes,
    TRACED_DESCENDANTS_MAX, state_of_outcome,
};
use rusqlite::{OptionalExtension, Row};

use crate::store::sqlite::columns::{number, unsigned};
use crate::store::sqlite::database::Tx;
use crate::store::sqlite::flows::compensation::{is_busy, member};
use crate::store::sqlite::jobs::duplicates::stored_id;
use crate::store::sqlite::jobs::lookup::state;
use crate::store::sqlite::operation::{Operation, OperationResult, Precedence};

const TIMES: &str = "
    SELECT name, ran_ms, answered_ms, wake_ms, has_undo IS 1 FROM meshwork_steps WHERE job = (SELECT seq FROM jobs WHERE id = ?1)";
const CHILD_ENTRIES: &str = sql!("
    SELECT m.source, m.id, m.at_ms, m.ready_ms, m.is_read, m.is_attached AND m.ready_ms IS NULL, s.state,
        iif(s.seq IS NULL AND " {IS_CHILD("m.source")} ", substr(m.payload, 1, 3), NULL),
        (" {IS_HALTED("s.state", "s.due_ms", "?2")} ") IS 1
    FROM meshwork_mail m INDEXED BY meshwork_mailboxes LEFT JOIN job_states s ON s.seq = m.child AND " {IS_CHILD("m.source")} "
    WHERE m.job = (SELECT seq FROM jobs WHERE id = ?1) AND " {NOT_ADOPTED("m.source")} " ORDER BY m.seq LIMIT ?3");
const DESCENDANTS: &str = "
    WITH RECURSIVE family (child, id, source) AS (
        SELECT child, id, source FROM meshwork_mail INDEXED BY meshwork_mailboxes
        WHERE job = (SELECT j.seq FROM jobs j WHERE j.id = ?1) AND is_attached
        UNION ALL SELECT m.child, m.id, f.source FROM family f
        CROSS JOIN meshwork_mail m INDEXED BY meshwork_mailboxes ON m.job = f.child WHERE m.is_attached
        LIMIT ?2
    ) SELECT child, id, source FROM family";
const COMPENSATED: &str = sql!("
    SELECT j.id FROM (SELECT seq, id FROM jobs WHERE id BETWEEN ?1 AND ?2 LIMIT ?4) j
    CROSS JOIN meshwork_mail m INDEXED BY meshwork_mailboxes ON m.job = j.seq
    WHERE " {IS_COMPENSATION("m.source")} " AND m.id = ?3");

fn optional(row: &Row<'_>, at: usize) -> rusqlite::Result<Option<u64>> {
    Ok(row.get::<_, Option<i64>>(at)?.map(i64::unsigned_abs))
}

/// Reads a time of the monotonic clock as a wall-clock time.
fn wall_ms(tx: &Tx<'_>, row: &Row<'_>, at: usize) -> rusqlite::Result<Option<u64>> {
    Ok(optional(row, at)?.map(|ms| tx.now.wall_ms(DueTime { clock: ClockKind::Monotonic, ms })))
}

impl Operation for ReadStepTimes {
    const PRECEDENCE: Precedence = Precedence::Read;

    fn execute(&self, tx: &Tx<'_>) -> rusqlite::Result<OperationResult<Self>> {
        let id = stored_id(tx, &self.job)?;
        let mut read = tx.connection.prepare_cached(TIMES)?;
        let times = read.query_map([id.as_bytes()], |row| {
            let (ran_ms, answered_ms) = (optional(row, 1)?, optional(row, 2)?);
            Ok((
                row.get::<_, Arc<str>>(0)?,
                StepTimes {
                    ran_ms,
                    answered_ms,
                    wake_ms: wall_ms(tx, row, 3)?,
                    has_undo: row.get(4)?,
                },
            ))
        })?;
        times.collect::<rusqlite::Result<_>>().map(Ok)
    }
}

impl Operation for ReadChildEntries {
    const PRECEDENCE: Precedence = Precedence::Read;

    fn execute(&self, tx: &Tx<'_>) -> rusqlite::Result<OperationResult<Self>> {
        let id = stored_id(tx, &self.job)?;
        let mut read = tx.connection.prepare_cached(CHILD_ENTRIES)?;
        let now_ms = number(tx.now.monotonic_ms);
        let entries = read.query_map((id.as_bytes(), now_ms, TRACED_MAIL_MAX as i64), |row| {
            Ok(ChildEntry {
                source: MailSource(row.get(0)?),
                id: row.get(1)?,
                at_ms: unsigned(row, 2)?,
                ready_ms: wall_ms(tx, row, 3)?,
                is_read: row.get(4)?,
                is_attached: row.get(5)?,
                state: match optional(row, 6)? {
                    Some(_) => Some(state(row, 6)?),
                    None => row.get_ref(7)?.as_str_or_null()?.map(state_of_outcome),
                },
                is_halted: row.get(8)?,
            })
        })?;
        entries.collect::<rusqlite::Result<_>>().map(Ok)
    }
}

impl Operation for FindBusySteps {
    const PRECEDENCE: Precedence = Precedence::Read;

    fn execute(&self, tx: &Tx<'_>) -> rusqlite::Result<OperationResult<Self>> {
        let id = stored_id(tx, &self.job)?;
        let mut read = tx.connection.prepare_cached(DESCENDANTS)?;
        let mut rows = read.query((id.as_bytes(), TRACED_DESCENDANTS_MAX as i64))?;
        let mut busy = BTreeSet::new();
        while let Some(row) = rows.next()? {
            if is_busy(tx, &member(row)?)? {
                busy.insert(MailSource(row.get(2)?));
            }
        }
        Ok(Ok(busy))
    }
}

impl Operation for FindCompensated {
    const PRECEDENCE: Precedence = Precedence::Read;

    fn execute(&self, tx: &Tx<'_>) -> rusqlite::Result<OperationResult<Self>> {
        let [low, high] = self.bounds();
        let values =
            (low.as_bytes(), high.as_bytes(), self.job.to_string(), TRACED_MAIL_MAX as i64);
        let mut read = tx.connection.prepare_cached(COMPENSATED)?;
        read.query_row(values, |row| row.get(0).map(JobId::from_bytes)).optional().map(Ok)
    }
}
