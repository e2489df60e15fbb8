//! Reads the summary and the details of one job.

use std::time::Duration;

use meshwork_protocol::id::{HandlerName, JobId, NodeId, Tenant};
use meshwork_protocol::job::{JobState, Prerequisite};
use meshwork_protocol::options::EnqueueOptions;
use meshwork_protocol::store::inspect::jobs::{AttemptColumns, attempt_history};
use meshwork_protocol::store::jobs::lookup::failure;
use meshwork_protocol::store::nodes::recovery::Charges;
use meshwork_protocol::store::{AttemptError, JobRecord, JobSummary, ReadJob, ReadOptions};
use tokio_postgres::Row;
use uuid::Uuid;

use crate::store::postgres::jobs::lookup::{progress, state};
use crate::store::postgres::query::{Planning, Query, query};
use crate::store::postgres::read::Read;
use crate::store::postgres::rows::{EncodedJob, RowError, job_id, saturated, unsigned, uuid};

/// The columns that [`summary`] reads. The query must alias the job as `j`, its state as `s`, its
/// owner as `o` and the clock as `c`.
macro_rules! summary_columns {
    () => {
        "s.id, j.handler, s.tenant, s.state, s.started IS NOT NULL, s.attempts, j.max_attempts,
         j.enqueued_ms, s.due_ms - CASE s.due_by % 2 WHEN 0 THEN c.unix_ms ELSE c.steady_ms END,
         s.finished_ms, o.id, s.error, j.key, j.priority"
    };
}
pub(crate) use summary_columns;

const RECORD: &str = concat!(
    "SELECT meshwork.whole(s, j, c.steady_ms), ",
    summary_columns!(),
    ", a.id, s.crashes, s.lapses, s.result, s.progress, e.*, s.replaced_by,
        s.started_ms, s.ran_ms::bigint
     FROM meshwork.jobs j CROSS JOIN meshwork.state_of(j.id) s
     JOIN meshwork.nodes a ON a.seq = s.affinity LEFT JOIN meshwork.nodes o ON o.seq = s.owner
     CROSS JOIN meshwork.clock() c CROSS JOIN LATERAL (
        SELECT array_agg(e.at_ms ORDER BY e.token), array_agg(e.attempt ORDER BY e.token),
            array_agg(n.id ORDER BY e.token), array_agg(e.error ORDER BY e.token),
            array_agg(e.started_ms ORDER BY e.token), array_agg(e.ran_ms::bigint ORDER BY e.token),
            array_agg(e.log ORDER BY e.token)
        FROM meshwork.attempt_errors e JOIN meshwork.nodes n ON n.seq = e.node WHERE e.job = j.id
     ) e
     WHERE j.id = $1"
);
/// Reads the options of jobs. The arguments may be large, so they are blanked before each job is
/// encoded.
const OPTIONS: &str = r#"
    SELECT (
        SELECT meshwork.whole(s, bare, 0) FROM meshwork.jobs j, meshwork.state_of(j.id) s,
            jsonb_populate_record(j, '{"arguments": "", "answer": ""}') bare
        WHERE j.id = u.id
    ), coalesce(a.others, '{}'), coalesce(a.kinds, '{}')
    FROM unnest($1::uuid[]) WITH ORDINALITY u(id, nth) CROSS JOIN LATERAL (
        SELECT array_agg(p.other ORDER BY p.nth), array_agg(p.must_succeed ORDER BY p.nth) FROM (
            SELECT * FROM meshwork.prerequisites p
            WHERE p.job = u.id AND EXISTS (SELECT FROM meshwork.jobs WHERE id = p.other OFFSET 0)
            ORDER BY p.nth LIMIT $2
        ) p
    ) a(others, kinds) ORDER BY u.nth"#;
/// The number of columns of a [`summary`].
pub(crate) const SUMMARY: usize = 14;

/// Decodes a job summary, starting at column `at`.
pub(crate) fn summary(row: &Row, at: usize) -> Result<JobSummary, RowError> {
    let state = state(row.try_get(at + 3)?, row.try_get(at + 4)?)?;
    let due_in_ms: i64 = row.try_get(at + 8)?;
    let due_in = matches!(state, JobState::Scheduled | JobState::Failed)
        .then(|| Duration::from_millis(u64::try_from(due_in_ms).unwrap_or(0)));
    let finished_ms: Option<i64> = row.try_get(at + 9)?;
    let owner: Option<&str> = row.try_get(at + 10)?;
    Ok(JobSummary {
        id: job_id(row.try_get(at)?),
        handler: HandlerName::new(row.try_get::<_, &str>(at + 1)?)?,
        tenant: Tenant::new(row.try_get::<_, &str>(at + 2)?)?,
        key: row.try_get::<_, Option<&str>>(at + 12)?.map(Into::into),
        priority: row.try_get(at + 13)?,
        state,
        attempts: u32::try_from(row.try_get::<_, i32>(at + 5)?)?,
        max_attempts: u32::try_from(row.try_get::<_, i64>(at + 6)?)?,
        accepted_ms: unsigned(row.try_get(at + 7)?)?,
        due_in,
        finished_ms: finished_ms.filter(|_| state.is_final()).map(unsigned).transpose()?,
        owner: owner.map(NodeId::new).transpose()?,
        error: failure(state, row.try_get(at + 11)?),
    })
}

impl Read for ReadJob {
    const PLANNING: Planning = Planning::Once;

    fn query(&self) -> Query<'_> {
        query!(RECORD, uuid(&self.job))
    }

    fn response(&self, rows: &[Row]) -> Result<Option<JobRecord>, RowError> {
        let Some(row) = rows.first() else { return Ok(None) };
        let rest = 1 + SUMMARY;
        let charge = |at: usize| Ok::<_, RowError>(u32::try_from(row.try_get::<_, i32>(at)?)?);
        let (summary, failed) = (summary(row, 1)?, failed_attempts(row, rest + 5)?);
        let replaced_by = row.try_get::<_, Option<_>>("replaced_by")?.map(job_id);
        let latest = attempt_columns(row.try_get("started_ms")?, row.try_get("ran_ms")?, None);
        let (errors, attempts) = attempt_history(&summary, replaced_by, failed, latest);
        Ok(Some(JobRecord {
            summary,
            spec: EncodedJob::new(row.try_get(0)?)?.job(None)?.spec,
            replaced_by,
            affinity: NodeId::new(row.try_get::<_, &str>(rest)?)?,
            charges: Charges { crashes: charge(rest + 1)?, lapses: charge(rest + 2)? },
            result: row.try_get::<_, Option<&str>>(rest + 3)?.map(Into::into),
            progress: progress(row, rest + 4)?,
            errors,
            attempts,
        }))
    }
}

impl Read for ReadOptions {
    const PLANNING: Planning = Planning::Once;

    fn query(&self) -> Query<'_> {
        query!(
            OPTIONS,
            self.jobs.iter().map(uuid).collect::<Vec<_>>(),
            saturated(self.after_max as u64)
        )
    }

    fn response(&self, rows: &[Row]) -> Result<Vec<EnqueueOptions>, RowError> {
        let options = |(row, id): (&Row, &JobId)| {
            let (others, kinds): (Vec<Uuid>, Vec<bool>) = (row.try_get(1)?, row.try_get(2)?);
            let after = others.into_iter().map(job_id).zip(kinds);
            let after = after.map(|(job, must_succeed)| Prerequisite { job, must_succeed });
            let read = |record| {
                let options = EnqueueOptions::from(&*EncodedJob::new(record)?.job(None)?.spec);
                Ok::<_, RowError>(options.with_after(after.collect()))
            };
            let job = row.try_get::<_, Option<_>>(0)?.map(read);
            Ok(job.map_or_default(|it| it.unwrap_or_else(|_| EnqueueOptions::unreadable(*id))))
        };
        rows.iter().zip(&self.jobs).map(options).collect()
    }
}

/// Decodes the failed attempts from seven arrays of equal length, starting at column `at`. The
/// arrays are NULL if no attempt has failed.
fn failed_attempts(row: &Row, at: usize) -> Result<Vec<(AttemptError, AttemptColumns)>, RowError> {
    let Some(times) = row.try_get::<_, Option<Vec<i64>>>(at)? else { return Ok(Vec::new()) };
    let (attempts, nodes): (Vec<i32>, Vec<&str>) = (row.try_get(at + 1)?, row.try_get(at + 2)?);
    let errors: Vec<&str> = row.try_get(at + 3)?;
    let [started, ran]: [Vec<Option<i64>>; 2] = [row.try_get(at + 4)?, row.try_get(at + 5)?];
    let logs: Vec<Option<&str>> = row.try_get(at + 6)?;
    let failed = |n: usize| {
        let (at_ms, attempt) = (unsigned(times[n])?, u32::try_from(attempts[n])?);
        let (node, error) = (NodeId::new(nodes[n])?, errors[n].to_owned());
        let columns = attempt_columns(started[n], ran[n], logs[n]);
        Ok((AttemptError { at_ms, attempt, node, error }, columns))
    };
    (0..times.len()).map(failed).collect()
}

fn attempt_columns(started: Option<i64>, ran: Option<i64>, log: Option<&str>) -> AttemptColumns {
    let ms = |column: Option<i64>| unsigned(column?).ok();
    AttemptColumns { started_ms: ms(started), ran_ms: ms(ran), log: log.map(Into::into) }
}
