//! Appends to and reads the output of jobs.

use meshwork_protocol::id::JobId;
use meshwork_protocol::job::Claim;
use meshwork_protocol::output::bounds::{PAGE_BYTES, PAGE_CHUNKS_MAX};
use meshwork_protocol::store::jobs::output::{
    AppendOutput, Appended, OutputChunk, ReadOutput, ReadOutputEnds, ReadRevisions, Revisions,
    revision_of,
};
use rusqlite::{OptionalExtension, Row};

use super::duplicates::or_holder;
use crate::store::sqlite::columns::{number, unsigned};
use crate::store::sqlite::database::Tx;
use crate::store::sqlite::operation::{Operation, OperationResult, Precedence};

const RUNNING: &str = sql!("
    SELECT s.seq, s.has_output IS NOT NULL FROM job_states s
    WHERE s.seq = (SELECT seq FROM jobs WHERE id = ?1) AND s.state = " RUNNING " AND s.token = ?2");
const MARK: &str = "UPDATE job_states SET has_steps = 1, has_output = 1 WHERE seq = ?1";
const APPEND: &str = "INSERT OR IGNORE INTO meshwork_output VALUES (?1, ?2, ?3, ?4, ?5)";
const TRIM: &str = "
    DELETE FROM meshwork_output WHERE job = ?1 AND next_offset < (
        SELECT next_offset FROM meshwork_output WHERE job = ?1 AND bytes >= ?2 ORDER BY next_offset LIMIT 1
    )";
const END: &str = "
    SELECT j.seq, coalesce((SELECT max(next_offset) FROM meshwork_output WHERE job = j.seq), 0) FROM jobs j WHERE j.id = ?1";
const REVISION: &str = "
    SELECT s.state, s.attempts, s.token, s.error, s.progress,
        CASE WHEN s.has_output THEN (SELECT max(next_offset) FROM meshwork_output WHERE job = s.seq) END
    FROM jobs j JOIN job_states s ON s.seq = j.seq WHERE j.id = ?1";
const READ: &str = "
    SELECT next_offset, bytes, is_outline, body FROM meshwork_output
    WHERE job = ?1 AND next_offset > ?2 AND is_outline >= ?3 ORDER BY next_offset";

fn append(
    tx: &Tx<'_>,
    claim: Claim,
    chunk: &OutputChunk,
    keeps_from: u64,
) -> rusqlite::Result<Appended> {
    let prepare = |sql| tx.connection.prepare_cached(sql);
    let held = (claim.job.as_bytes(), number(claim.token.0));
    let running: Option<(i64, bool)> =
        prepare(RUNNING)?.query_row(held, |row| row.try_into()).optional()?;
    let Some((job, has_output)) = running else { return Ok(Appended::NotOwner) };
    if !has_output {
        prepare(MARK)?.execute([job])?;
    }
    prepare(APPEND)?.execute((
        job,
        number(chunk.next),
        number(chunk.bytes),
        chunk.is_outline,
        &chunk.body,
    ))?;
    if keeps_from > 0 {
        prepare(TRIM)?.execute([job, number(keeps_from)])?;
    }
    Ok(Appended::Stored)
}

/// Returns the `seq` of a job and the offset at which its output ends.
fn end(tx: &Tx<'_>, job: &JobId) -> rusqlite::Result<Option<(i64, u64)>> {
    let mut read = tx.connection.prepare_cached(END)?;
    or_holder(tx, job, |id| {
        read.query_row([id.as_bytes()], |row| Ok((row.get(0)?, unsigned(row, 1)?))).optional()
    })
}

fn chunk(row: &Row<'_>) -> rusqlite::Result<OutputChunk> {
    Ok(OutputChunk {
        next: unsigned(row, 0)?,
        bytes: unsigned(row, 1)?,
        is_outline: row.get(2)?,
        body: row.get(3)?,
    })
}

impl Operation for AppendOutput {
    const PRECEDENCE: Precedence = Precedence::Write;

    fn units(&self) -> usize {
        self.size()
    }

    fn execute(&self, tx: &Tx<'_>) -> rusqlite::Result<OperationResult<Self>> {
        let answers = self
            .chunks
            .iter()
            .map(|(claim, chunk, keeps_from)| append(tx, *claim, chunk, *keeps_from));
        answers.collect::<rusqlite::Result<_>>().map(Ok)
    }
}

impl Operation for ReadOutput {
    const PRECEDENCE: Precedence = Precedence::Read;

    fn execute(&self, tx: &Tx<'_>) -> rusqlite::Result<OperationResult<Self>> {
        let mut page = Vec::<OutputChunk>::new();
        let Some((job, end)) = end(tx, &self.job)? else { return Ok(Ok(page)) };
        let (from, only_outline) = self.wanted.range().unwrap_or((end.saturating_sub(1), false));
        let mut read = tx.connection.prepare_cached(READ)?;
        for found in read.query_map((job, number(from), only_outline), chunk)?.take(PAGE_CHUNKS_MAX)
        {
            let found = found?;
            if page.first().is_some_and(|first| found.bytes > first.bytes + PAGE_BYTES) {
                break;
            }
            page.push(found);
        }
        Ok(Ok(page))
    }
}

impl Operation for ReadOutputEnds {
    const PRECEDENCE: Precedence = Precedence::Read;

    fn units(&self) -> usize {
        self.jobs.len()
    }

    fn execute(&self, tx: &Tx<'_>) -> rusqlite::Result<OperationResult<Self>> {
        let ends = self.jobs.iter().map(|job| end(tx, job).map(|found| found.map(|it| it.1)));
        ends.collect::<rusqlite::Result<_>>().map(Ok)
    }
}

fn revision(row: &Row<'_>) -> rusqlite::Result<i64> {
    <(i64, i64, i64, Option<String>, Option<String>, Option<i64>)>::try_from(row).map(revision_of)
}

impl Operation for ReadRevisions {
    const PRECEDENCE: Precedence = Precedence::Read;

    fn follows_inbox(&self) -> bool {
        true
    }

    fn units(&self) -> usize {
        self.jobs.len()
    }

    fn execute(&self, tx: &Tx<'_>) -> rusqlite::Result<OperationResult<Self>> {
        let mut read = tx.connection.prepare_cached(REVISION)?;
        let mut jobs = Vec::with_capacity(self.jobs.len());
        for job in &self.jobs {
            let found =
                or_holder(tx, job, |id| read.query_row([id.as_bytes()], revision).optional())?;
            jobs.push(found.unwrap_or(0));
        }
        Ok(Ok(Revisions { writes: None, jobs }))
    }
}
