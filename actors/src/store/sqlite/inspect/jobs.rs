//! Executes the requests that read the record and the options of a job.

use std::time::Duration;

use meshwork_protocol::id::{HandlerName, JobId, NodeId, Tenant};
use meshwork_protocol::job::JobState;
use meshwork_protocol::options::EnqueueOptions;
use meshwork_protocol::store::inspect::jobs::{AttemptColumns, attempt_history};
use meshwork_protocol::store::jobs::lookup::failure;
use meshwork_protocol::store::nodes::recovery::Charges;
use meshwork_protocol::store::{AttemptError, JobRecord, JobSummary, ReadJob, ReadOptions};
use rusqlite::{OptionalExtension, Row};

use crate::store::sqlite::columns::{due_time, name, unsigned};
use crate::store::sqlite::database::Tx;
use crate::store::sqlite::jobs::duplicates::stored_id;
use crate::store::sqlite::jobs::lookup::{progress, state};
use crate::store::sqlite::jobs::prerequisites::named_by;
use crate::store::sqlite::jobs::rows::{WITHOUT_ARGUMENTS, claimed_job};
use crate::store::sqlite::jobs::transfer::read_claimed_job;
use crate::store::sqlite::operation::{Operation, OperationResult, Precedence};

const RECORD: &str = "
    SELECT s.seq, j.id, j.handler, s.tenant, s.state, s.attempts, j.max_attempts, j.enqueued_ms,
        s.due_by, s.due_ms, s.finished_ms, o.id, s.error, j.key, j.priority, a.id, s.crashes,
        s.lapses, s.result, s.progress, s.replaced_by, s.started_ms, s.ran_ms, NULL AS log
    FROM jobs j CROSS JOIN job_states s ON s.seq = j.seq
    JOIN nodes a ON a.seq = s.affinity LEFT JOIN nodes o ON o.seq = s.owner
    WHERE j.id = ?1";
const ERRORS: &str = "
    SELECT e.at_ms, e.attempt, n.id, e.error, e.started_ms, e.ran_ms, e.log
    FROM attempt_errors e JOIN nodes n ON n.seq = e.node WHERE e.seq = ?1 ORDER BY e.token";

/// Reads a summary from the first columns of [`RECORD`].
pub(crate) fn summary(tx: &Tx<'_>, row: &Row<'_>) -> rusqlite::Result<JobSummary> {
    let state = state(row, 4)?;
    let due_in = if matches!(state, JobState::Scheduled | JobState::Failed) {
        Some(Duration::from_millis(tx.now.until(due_time(row, 8)?)))
    } else {
        None
    };
    let finished_ms = if state.is_final() { Some(unsigned(row, 10)?) } else { None };
    let has_owner = row.get_ref(11)?.as_str_or_null()?.is_some();
    Ok(JobSummary {
        id: JobId::from_bytes(row.get(1)?),
        handler: name(row, 2, HandlerName::new)?,
        tenant: name(row, 3, Tenant::new)?,
        key: row.get(13)?,
        priority: row.get(14)?,
        state,
        attempts: row.get(5)?,
        max_attempts: row.get(6)?,
        accepted_ms: unsigned(row, 7)?,
        due_in,
        finished_ms,
        owner: has_owner.then(|| name(row, 11, NodeId::new)).transpose()?,
        error: failure(state, row.get(12)?),
    })
}

fn attempt_columns(row: &Row<'_>, at: usize) -> rusqlite::Result<AttemptColumns> {
    let (started_ms, ran_ms) = (unsigned(row, at).ok(), unsigned(row, at + 1).ok());
    Ok(AttemptColumns { started_ms, ran_ms, log: row.get(at + 2)? })
}

impl Operation for ReadJob {
    const PRECEDENCE: Precedence = Precedence::Read;

    fn follows_inbox(&self) -> bool {
        true
    }

    fn execute(&self, tx: &Tx<'_>) -> rusqlite::Result<OperationResult<Self>> {
        let mut record = tx.connection.prepare_cached(RECORD)?;
        let job = stored_id(tx, &self.job)?;
        let mut rows = record.query([job.as_bytes()])?;
        let Some(row) = rows.next()? else { return Ok(Ok(None)) };
        let failed = tx
            .connection
            .prepare_cached(ERRORS)?
            .query_map([row.get::<_, i64>(0)?], |row| {
                let (at_ms, attempt) = (unsigned(row, 0)?, row.get(1)?);
                let (node, error) = (name(row, 2, NodeId::new)?, row.get(3)?);
                Ok((AttemptError { at_ms, attempt, node, error }, attempt_columns(row, 4)?))
            })?
            .collect::<rusqlite::Result<_>>()?;
        let (summary, latest) = (summary(tx, row)?, attempt_columns(row, 21)?);
        let replaced_by = row.get::<_, Option<_>>("replaced_by")?.map(JobId::from_bytes);
        let (errors, attempts) = attempt_history(&summary, replaced_by, failed, latest);
        Ok(Ok(Some(JobRecord {
            summary,
            spec: read_claimed_job(tx, job)?.spec,
            affinity: name(row, 15, NodeId::new)?,
            charges: Charges { crashes: row.get(16)?, lapses: row.get(17)? },
            result: row.get(18)?,
            progress: progress(row, 19)?,
            errors,
            attempts,
            replaced_by,
        })))
    }
}

impl Operation for ReadOptions {
    const PRECEDENCE: Precedence = Precedence::Read;

    fn units(&self) -> usize {
        self.jobs.len()
    }

    fn execute(&self, tx: &Tx<'_>) -> rusqlite::Result<OperationResult<Self>> {
        let mut read = tx.connection.prepare_cached(WITHOUT_ARGUMENTS)?;
        let options = |job: &JobId| {
            let decode = |row: &Row<'_>| {
                let after = named_by(tx, job, self.after_max)?;
                let read = claimed_job(tx, row)
                    .map(|job| EnqueueOptions::from(&*job.spec).with_after(after));
                Ok(read.unwrap_or_else(|_| EnqueueOptions::unreadable(*job)))
            };
            Ok(read.query_row([job.as_bytes()], decode).optional()?.unwrap_or_default())
        };
        self.jobs.iter().map(options).collect::<rusqlite::Result<_>>().map(Ok)
    }
}
