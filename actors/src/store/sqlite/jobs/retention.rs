//! Executes the requests that delete old jobs and free their space.

use meshwork_protocol::id::{HandlerName, JobId, QueueName};
use meshwork_protocol::job::JobState;
use meshwork_protocol::sort::OrderBy;
use meshwork_protocol::store::bounds::{DELETE_BYTES_MAX, PRUNE_MAX};
use meshwork_protocol::store::jobs::bulk::Delete;
use meshwork_protocol::store::jobs::retention::requests::{ListEnded, PruneListed};
use meshwork_protocol::store::jobs::retention::sweeps::{
    PruneCandidate, keeps_message, message_age,
};
use meshwork_protocol::store::{Prune, Shrink};
use rusqlite::{OptionalExtension, Row};

use super::debounce::remove_sharing;
use super::duplicates::forget_duplicates;
use super::prerequisites::forget_prerequisites;
use crate::store::sqlite::actors::timers::forget_timers;
use crate::store::sqlite::bounds::SHRINK_PAGES;
use crate::store::sqlite::columns::{name, number, unsigned};
use crate::store::sqlite::database::Tx;
use crate::store::sqlite::file::pages::{can_shrink, has_spare_pages};
use crate::store::sqlite::flows::family::hand_over;
use crate::store::sqlite::operation::{Operation, OperationResult, Precedence};

/// The condition that a retry may still need a row of `job_states`, as `Prune` describes.
macro_rules! is_needed_by_retry {
    () => {
        sql!("(
            named_by IS NOT NULL AND EXISTS (
                SELECT 1 FROM jobs j CROSS JOIN job_states p ON p.seq = j.seq
                WHERE j.id = job_states.named_by AND p.state <> " SUCCEEDED " AND coalesce(p.fresh_run, 1) = job_states.named_run
            ) OR EXISTS (
                SELECT 1 FROM meshwork_mail m INDEXED BY meshwork_children CROSS JOIN job_states p ON p.seq = m.job
                WHERE m.child = job_states.seq AND p.state = " DEAD "
            ) OR cause = " PREREQUISITE_FAILED " AND EXISTS (
                SELECT 1 FROM prerequisites e CROSS JOIN job_states p ON p.seq = e.awaited
                WHERE e.job = job_states.seq AND e.must_succeed AND (p.state = " DEAD " OR p.cause = " PREREQUISITE_FAILED ")
            ) OR state = " DEAD " AND EXISTS (SELECT 1 FROM meshwork_dead_undos d WHERE d.seq = job_states.seq)
        )")
    };
}

/// Selects old finished jobs, except prerequisites of unfinished jobs and those that a retry needs.
pub(crate) const OLD: &str = concat!(
    sql!("
    SELECT finished_ms, seq FROM job_states INDEXED BY ended
    WHERE state = ?1 AND is_message = ?5 AND finished_ms BETWEEN ?2 AND ?3 AND NOT EXISTS (
        SELECT 1 FROM prerequisites p CROSS JOIN job_states w ON w.seq = p.job
        WHERE p.awaited = job_states.seq AND w.state IN " UNFINISHED "
    ) AND NOT "),
    is_needed_by_retry!(),
    " ORDER BY finished_ms LIMIT ?4"
);

/// Selects finished jobs: messages to actors if `$is_message` is 1, and all other jobs if it is 0.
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

pub(crate) const ENDED: &str = concat!(ended!(0), " UNION ALL ", ended!(1), " ORDER BY 1, 5");
const IS_OLD: &str = concat!(
    "
    SELECT is_message, finished_ms FROM job_states
    WHERE seq = (SELECT seq FROM jobs WHERE id = ?1) AND state = ?2 AND finished_ms <= ?3 AND NOT ",
    is_needed_by_retry!()
);
/// Selects the size of a job, with its journal, mailbox and output.
const BYTES: &str = "
    SELECT length(CAST(j.arguments AS BLOB)) + coalesce(length(CAST(s.result AS BLOB)), 0) + iif(s.has_steps,
        (SELECT coalesce(sum(length(CAST(result AS BLOB))), 0) FROM meshwork_steps WHERE job = s.seq)
        + (SELECT coalesce(sum(length(CAST(payload AS BLOB))), 0) FROM meshwork_mail WHERE job = s.seq)
        + (SELECT coalesce(sum(length(CAST(body AS BLOB))), 0) FROM meshwork_output WHERE job = s.seq), 0)
    FROM job_states s CROSS JOIN jobs j ON j.seq = s.seq WHERE s.seq = ?1";
const REMOVE: [&str; 4] = [
    // This table is usually empty, in which case `iif` avoids parsing the JSON list of seqs.
    "DELETE FROM meshwork_dead_undos WHERE seq IN (
        SELECT value FROM json_each(iif(EXISTS (SELECT 1 FROM meshwork_dead_undos), ?1, '[]')))",
    "DELETE FROM attempt_errors WHERE seq IN (SELECT value FROM json_each(?1))",
    "DELETE FROM job_states WHERE seq IN (SELECT value FROM json_each(?1))",
    "DELETE FROM jobs WHERE seq IN (SELECT value FROM json_each(?1))",
];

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

    fn add_part(&mut self, part: &mut Vec<JobId>, earlier: Option<Vec<JobId>>) -> bool {
        add_deleted(part, earlier)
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

    fn add_part(&mut self, part: &mut usize, earlier: Option<usize>) -> bool {
        let deleted = *part;
        self.max = self.max.min(PRUNE_MAX).saturating_sub(deleted);
        *part += earlier.unwrap_or(0);
        deleted > 0 && self.max > 0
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
        old.order_by(Ord::cmp);
        let mut old: Vec<i64> = old.into_iter().take(max).map(|(_, seq)| seq).collect();
        take_part(tx, &mut old)?;
        remove(tx, &mut old, self.state)?;
        Ok(Ok(old.len()))
    }
}

/// Implements [`Operation::add_part`] for a response that lists the deleted jobs.
pub(crate) fn add_deleted(part: &mut Vec<JobId>, earlier: Option<Vec<JobId>>) -> bool {
    let has_deleted = !part.is_empty();
    *part = [earlier.unwrap_or_default(), std::mem::take(part)].concat();
    has_deleted
}

/// Drops the jobs from `seqs` that a deletion leaves to its next part, because it has reached
/// [`DELETE_BYTES_MAX`].
pub(crate) fn take_part(tx: &Tx<'_>, seqs: &mut Vec<i64>) -> rusqlite::Result<()> {
    let (mut read, mut jobs) = (tx.connection.prepare_cached(BYTES)?, 0);
    while jobs < seqs.len() && tx.deleted_bytes.get() < DELETE_BYTES_MAX {
        let bytes = read.query_row([seqs[jobs]], |row| unsigned(row, 0)).optional()?;
        tx.deleted_bytes.update(|sum| sum + bytes.unwrap_or(0) as usize);
        jobs += 1;
    }
    seqs.truncate(jobs);
    Ok(())
}

/// Deletes jobs that have finished in `state`. Those that have to be kept are removed from `seqs`.
pub(crate) fn remove(tx: &Tx<'_>, seqs: &mut Vec<i64>, state: JobState) -> rusqlite::Result<()> {
    remove_sharing(tx, seqs)?;
    forget_prerequisites(tx, seqs, state)?;
    forget_duplicates(tx, seqs)?;
    // All jobs are deleted together, because a statement per job would reopen every index each
    // time.
    let seqs = serde_json::json!(seqs).to_string();
    hand_over(tx, &seqs)?;
    forget_timers(tx, &seqs)?;
    for sql in REMOVE {
        tx.connection.prepare_cached(sql)?.execute([&seqs])?;
    }
    Ok(())
}

impl Operation for Shrink {
    const PRECEDENCE: Precedence = Precedence::Write;

    fn units(&self) -> usize {
        SHRINK_PAGES as usize
    }

    fn execute(&self, tx: &Tx<'_>) -> rusqlite::Result<OperationResult<Self>> {
        let file = tx.connection.file();
        if !can_shrink(file)? || !has_spare_pages(file)? {
            return Ok(Ok(false));
        }
        // The pragma frees one page for each result row that is read.
        file.pragma(None, "incremental_vacuum", SHRINK_PAGES, |_| Ok(()))?;
        let has_more = has_spare_pages(file)?;
        tx.has_shrunk.set(!has_more);
        Ok(Ok(has_more))
    }
}
