//! Reads the times of a flow's steps, and the states of its children.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use meshwork_protocol::id::JobId;
use meshwork_protocol::job::JobState;
use meshwork_protocol::store::flows::mailbox::MailSource;
use meshwork_protocol::store::inspect::bounds::TRACED_MAIL_MAX;
use meshwork_protocol::store::inspect::trace::{
    ChildEntry, FindBusySteps, FindCompensated, ReadChildEntries, ReadStepTimes, StepTimes,
    TRACED_DESCENDANTS_MAX, state_of_outcome,
};
use tokio_postgres::Row;

use crate::store::postgres::query::{Query, query};
use crate::store::postgres::read::Read;
use crate::store::postgres::rows::{RowError, job_id, unsigned, uuid};

const TIMES: &str = "
    SELECT t.name, t.ran_ms, t.answered_ms, meshwork.after(c.unix_ms, t.wake_ms - c.steady_ms), t.has_undo IS TRUE
    FROM meshwork.clock() c CROSS JOIN meshwork.steps t WHERE t.job = $1";

/// Reads a flow's mailbox entries with the states of its children. A signal that was stored several
/// times is returned once.
const CHILD_ENTRIES: &str = "
    SELECT m.source, m.id, m.at_ms, m.ready_ms - c.steady_ms + c.unix_ms, m.is_read, m.is_attached AND m.ready_ms IS NULL,
        (s.state + (s.state = {CLAIMED} AND s.started IS NOT NULL)::integer)::bigint, m.outcome,
        ({IS_HALTED(s, c.steady_ms)}) IS TRUE
    FROM meshwork.clock() c CROSS JOIN (
        SELECT DISTINCT ON (source, id) source, id, seq, at_ms, ready_ms, is_read, is_attached, child,
            CASE WHEN {IS_CHILD(source)} THEN substr(payload, 1, 3) END AS outcome
        FROM meshwork.mail WHERE job = $1 AND {NOT_ADOPTED(source)} ORDER BY source, id, is_read DESC, seq
    ) m LEFT JOIN LATERAL (
        SELECT s.state, s.started, s.due_ms FROM meshwork.state_of(m.child) s WHERE m.outcome IS NULL OFFSET 0
    ) s ON true ORDER BY m.seq LIMIT $2";

/// Finds the steps with a busy descendant. A descendant is busy if it is running or still has to be
/// compensated. `meshwork.lock_discarded` uses the same condition.
const BUSY: &str = "
    WITH RECURSIVE family (source, id) AS (
        SELECT m.source, m.child FROM meshwork.mail m WHERE m.job = $1 AND m.is_attached
        UNION ALL SELECT f.source, c.child FROM family f
        CROSS JOIN LATERAL (SELECT m.child FROM meshwork.mail m WHERE m.job = f.id AND m.is_attached OFFSET 0) c
    ) SELECT d.source FROM (SELECT source, id FROM family LIMIT $2) d
    LEFT JOIN LATERAL (SELECT s.state, s.started, s AS whole FROM meshwork.job_states s WHERE s.id = d.id OFFSET 0) s ON true
    WHERE s.state = {CLAIMED} AND s.started IS NOT NULL OR meshwork.owes(d.id, s.whole)";

const COMPENSATED: &str = "
    SELECT s.id FROM (SELECT id, has_steps FROM meshwork.job_states WHERE id BETWEEN $1 AND $2 ORDER BY id LIMIT $4) s
    WHERE s.has_steps AND EXISTS (SELECT FROM meshwork.mail m WHERE m.job = s.id AND {IS_COMPENSATION(m.source)} AND m.id = $3::text OFFSET 0)
    LIMIT 1";

fn optional(row: &Row, at: usize) -> Result<Option<u64>, RowError> {
    Ok(row.try_get::<_, Option<i64>>(at)?.map(|n| n.max(0).unsigned_abs()))
}

impl Read for ReadStepTimes {
    fn query(&self) -> Query<'_> {
        query!(TIMES, uuid(&self.job))
    }

    fn response(&self, rows: &[Row]) -> Result<BTreeMap<Arc<str>, StepTimes>, RowError> {
        let times = |row: &Row| -> Result<(Arc<str>, StepTimes), RowError> {
            let (ran_ms, answered_ms) = (optional(row, 1)?, optional(row, 2)?);
            Ok((
                row.try_get::<_, &str>(0)?.into(),
                StepTimes {
                    ran_ms,
                    answered_ms,
                    wake_ms: optional(row, 3)?,
                    has_undo: row.try_get(4)?,
                },
            ))
        };
        rows.iter().map(times).collect()
    }
}

impl Read for ReadChildEntries {
    fn query(&self) -> Query<'_> {
        query!(CHILD_ENTRIES, uuid(&self.job), TRACED_MAIL_MAX as i64)
    }

    fn response(&self, rows: &[Row]) -> Result<Vec<ChildEntry>, RowError> {
        let entry = |row: &Row| -> Result<ChildEntry, RowError> {
            Ok(ChildEntry {
                source: MailSource(row.try_get(0)?),
                id: row.try_get(1)?,
                at_ms: unsigned(row.try_get(2)?)?,
                ready_ms: optional(row, 3)?,
                is_read: row.try_get(4)?,
                is_attached: row.try_get(5)?,
                state: match optional(row, 6)? {
                    Some(state) => JobState::ALL.get(state as usize).copied(),
                    None => row.try_get::<_, Option<&str>>(7)?.map(state_of_outcome),
                },
                is_halted: row.try_get(8)?,
            })
        };
        rows.iter().map(entry).collect()
    }
}

impl Read for FindBusySteps {
    fn query(&self) -> Query<'_> {
        query!(BUSY, uuid(&self.job), TRACED_DESCENDANTS_MAX as i64)
    }

    fn response(&self, rows: &[Row]) -> Result<BTreeSet<MailSource>, RowError> {
        rows.iter().map(|row| Ok(MailSource(row.try_get(0)?))).collect()
    }
}

impl Read for FindCompensated {
    fn query(&self) -> Query<'_> {
        let [low, high] = self.bounds();
        query!(COMPENSATED, uuid(&low), uuid(&high), self.job.to_string(), TRACED_MAIL_MAX as i64)
    }

    fn response(&self, rows: &[Row]) -> Result<Option<JobId>, RowError> {
        let Some(row) = rows.first() else { return Ok(None) };
        Ok(Some(job_id(row.try_get(0)?)))
    }
}
