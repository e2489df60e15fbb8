//! The requests behind operator commands: inspecting jobs, and removing old ones.

use std::time::Duration;

use meshwork_protocol::id::{HandlerName, JobId, NodeId, QueueName, Tenant};
use meshwork_protocol::job::JobState;
use meshwork_protocol::options::EnqueueOptions;
use meshwork_protocol::store::attempts::{AttemptRecord, ReadAttempts};
use meshwork_protocol::store::bulk::Delete;
use meshwork_protocol::store::limits::PRUNE_MAX;
use meshwork_protocol::store::retention_rules::{
    ListEnded, PruneCandidate, PruneListed, keeps_message, message_age,
};
use meshwork_protocol::store::rules::{Charges, failure};
use meshwork_protocol::store::{AttemptError, JobRecord, JobSummary, Prune, ReadJob, ReadOptions};
use rusqlite::{OptionalExtension, Row};

use super::columns::{due_time, name, number, unsigned};
use super::database::Tx;
use super::debounce::remove_sharing;
use super::duplicates::{forget_duplicates, holder_of};
use super::family::hand_over;
use super::jobs::read_claimed_job;
use super::operation::{Operation, OperationResult, Precedence};
use super::prerequisites::{forget_prerequisites, named_by};
use super::reads::{progress, state};
use super::timers::forget_timers;
use super::whole::{WITHOUT_ARGUMENTS, claimed_job};

const RECORD: &str = "
    SELECT s.seq, j.id, j.handler, s.tenant, s.state, s.attempts, j.max_attempts, j.enqueued_ms,
        s.due_by, s.due_ms, s.finished_ms, o.id, s.error, j.key, j.priority, a.id, s.crashes,
        s.lapses, s.result, s.progress, s.replaced_by
    FROM jobs j CROSS JOIN job_states s ON s.seq = j.seq
    JOIN nodes a ON a.seq = s.affinity LEFT JOIN nodes o ON o.seq = s.owner
    WHERE j.id = ?1";
const ERRORS: &str = "
    SELECT e.at_ms, e.attempt, n.id, e.error
    FROM attempt_errors e JOIN nodes n ON n.seq = e.node WHERE e.seq = ?1 ORDER BY e.token";
/// Selects old finished jobs, except prerequisites of unfinished jobs.
pub(super) const OLD: &str = sql!("
    SELECT finished_ms, seq FROM job_states INDEXED BY ended
    WHERE state = ?1 AND is_message = ?5 AND finished_ms BETWEEN ?2 AND ?3 AND NOT EXISTS (
        SELECT 1 FROM prerequisites p CROSS JOIN job_states w ON w.seq = p.job
        WHERE p.awaited = job_states.seq AND w.state IN " UNFINISHED "
    ) ORDER BY finished_ms LIMIT ?4");

/// Selects the finished messages to actors, or the other finished jobs.
macro_rules! ended {
    ($is_message:literal) => {
        concat!(
            "SELECT s.finished_ms, j.id, h.name, h.queue, s.seq
            FROM job_states s INDEXED BY ended CROSS JOIN jobs j ON j.seq = s.seq CROSS JOIN handlers h ON h.seq = s.handler
            WHERE s.state = ?1 AND s.finished_ms BETWEEN ?2 AND ?3 AND s.is_message = ",
            $is_message
        )
    };
}

pub(super) const ENDED: &str = concat!(ended!(0), " UNION ALL ", ended!(1), " ORDER BY 1, 5");
const IS_OLD: &str = "
    SELECT is_message, finished_ms FROM job_states
    WHERE seq = (SELECT seq FROM jobs WHERE id = ?1) AND state = ?2 AND finished_ms <= ?3";
const ATTEMPTS: &str = sql!("
    SELECT a.attempt, n.id, a.state, a.started_ms, a.ran_ms, a.at_ms, a.log FROM (
        SELECT token, attempt, node, " FAILED " AS state, started_ms, ran_ms, at_ms, log FROM attempt_errors
        WHERE seq = (SELECT seq FROM jobs WHERE id = ?1)
        UNION ALL SELECT NULL, attempts, owner, state, started_ms, ran_ms, finished_ms, NULL FROM job_states
        WHERE seq = (SELECT seq FROM jobs WHERE id = ?1) AND state IN (" RUNNING ", " SUCCEEDED ", " CANCELLED ") AND replaced_by IS NULL
    ) a CROSS JOIN nodes n ON n.seq = a.node ORDER BY a.token NULLS LAST");
const REMOVE: [&str; 4] = [
    // The table is usually empty, and the list is then not parsed.
    "DELETE FROM meshwork_dead_undos WHERE seq IN (
        SELECT value FROM json_each(iif(EXISTS (SELECT 1 FROM meshwork_dead_undos), ?1, '[]')))",
    "DELETE FROM attempt_errors WHERE seq IN (SELECT value FROM json_each(?1))",
    "DELETE FROM job_states WHERE seq IN (SELECT value FROM json_each(?1))",
    "DELETE FROM jobs WHERE seq IN (SELECT value FROM json_each(?1))",
];

/// Reads a summary from the first columns of [`RECORD`].
pub(super) fn summary(tx: &Tx<'_>, row: &Row<'_>) -> rusqlite::Result<JobSummary> {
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

impl Operation for ReadJob {
    const PRECEDENCE: Precedence = Precedence::Read;

    fn follows_inbox(&self) -> bool {
        true
    }

    fn execute(&self, tx: &Tx<'_>) -> rusqlite::Result<OperationResult<Self>> {
        let mut record = tx.connection.prepare_cached(RECORD)?;
        let job = holder_of(tx, &self.job)?.unwrap_or(self.job);
        let mut rows = record.query([job.as_bytes()])?;
        let Some(row) = rows.next()? else { return Ok(Ok(None)) };
        let errors = tx
            .connection
            .prepare_cached(ERRORS)?
            .query_map([row.get::<_, i64>(0)?], |row| {
                let (at_ms, attempt) = (unsigned(row, 0)?, row.get(1)?);
                let (node, error) = (name(row, 2, NodeId::new)?, row.get(3)?);
                Ok(AttemptError { at_ms, attempt, node, error })
            })?
            .collect::<rusqlite::Result<_>>()?;
        Ok(Ok(Some(JobRecord {
            summary: summary(tx, row)?,
            spec: read_claimed_job(tx, job)?.spec,
            affinity: name(row, 15, NodeId::new)?,
            charges: Charges { crashes: row.get(16)?, lapses: row.get(17)? },
            result: row.get(18)?,
            progress: progress(row, 19)?,
            errors,
            replaced_by: row.get::<_, Option<_>>("replaced_by")?.map(JobId::from_bytes),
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

impl Operation for ReadAttempts {
    const PRECEDENCE: Precedence = Precedence::Read;

    fn execute(&self, tx: &Tx<'_>) -> rusqlite::Result<OperationResult<Self>> {
        let record = |row: &Row<'_>| {
            let times = [3, 4, 5].map(|column| unsigned(row, column).ok());
            Ok(AttemptRecord::new(
                row.get(0)?,
                name(row, 1, NodeId::new)?,
                state(row, 2)?,
                times,
                row.get(6)?,
            ))
        };
        let mut read = tx.connection.prepare_cached(ATTEMPTS)?;
        read.query_map([self.job.as_bytes()], record)?.collect::<rusqlite::Result<_>>().map(Ok)
    }
}

impl Operation for ListEnded {
    const PRECEDENCE: Precedence = Precedence::Read;

    fn execute(&self, tx: &Tx<'_>) -> rusqlite::Result<OperationResult<Self>> {
        let (mut select, mut jobs) = (tx.connection.prepare_cached(ENDED)?, Vec::new());
        for times in tx.now.ended_from(self.from_ms, self.age) {
            let mut rows = select.query((
                self.state.number(),
                number(*times.start()),
                number(*times.end()),
            ))?;
            while let Some(row) = rows.next()?
                && !self.is_full(&jobs, unsigned(row, 0)?)
            {
                let (handler, queue) =
                    (name(row, 2, HandlerName::new)?, name(row, 3, QueueName::new)?);
                jobs.push(PruneCandidate {
                    finished_ms: unsigned(row, 0)?,
                    id: JobId::from_bytes(row.get(1)?),
                    handler,
                    queue,
                });
            }
        }
        Ok(Ok(jobs))
    }
}

impl Operation for PruneListed {
    const PRECEDENCE: Precedence = Precedence::Write;

    fn units(&self) -> usize {
        self.jobs.len()
    }

    fn execute(&self, tx: &Tx<'_>) -> rusqlite::Result<OperationResult<Self>> {
        let (mut is_old, mut jobs) = (tx.connection.prepare_cached(IS_OLD)?, Vec::new());
        let is_kept =
            |row: &Row<'_>| Ok(row.get(0)? && keeps_message(tx.now, self.state, unsigned(row, 1)?));
        for job in &self.jobs {
            let of = (job.as_bytes(), self.state.number(), number(self.until_ms));
            if is_old.query_row(of, is_kept).optional()? == Some(false) {
                jobs.push(*job);
            }
        }
        Delete { jobs }.execute(tx)
    }
}

impl Operation for Prune {
    const PRECEDENCE: Precedence = Precedence::Write;

    fn units(&self) -> usize {
        self.max.min(PRUNE_MAX)
    }

    fn execute(&self, tx: &Tx<'_>) -> rusqlite::Result<OperationResult<Self>> {
        let (mut select, mut old) = (tx.connection.prepare_cached(OLD)?, Vec::new());
        let (state, max) = (self.state.number(), self.max.min(PRUNE_MAX));
        for (is_message, age) in [(false, self.age), (true, message_age(self.state, self.age))] {
            for times in tx.now.ended_ago(age) {
                let (from_ms, to_ms) = (number(*times.start()), number(*times.end()));
                let bounds = (state, from_ms, to_ms, max as i64, is_message);
                for job in select.query_map(bounds, |row| <(i64, i64)>::try_from(row))? {
                    old.push(job?);
                }
            }
        }
        old.sort_unstable();
        let mut old: Vec<i64> = old.into_iter().take(max).map(|(_, seq)| seq).collect();
        remove(tx, &mut old, self.state)?;
        Ok(Ok(old.len()))
    }
}

/// Deletes jobs that have finished in `state`. Those that have to be kept are removed from `seqs`.
pub(super) fn remove(tx: &Tx<'_>, seqs: &mut Vec<i64>, state: JobState) -> rusqlite::Result<()> {
    remove_sharing(tx, seqs)?;
    forget_prerequisites(tx, seqs, state)?;
    forget_duplicates(tx, seqs)?;
    // A statement per job would open every index each time.
    let seqs = serde_json::json!(seqs).to_string();
    hand_over(tx, &seqs)?;
    forget_timers(tx, &seqs)?;
    for sql in REMOVE {
        tx.connection.prepare_cached(sql)?.execute([&seqs])?;
    }
    Ok(())
}
