//! The queries behind operator commands: listing jobs and reading the details of one job.

use std::time::Duration;

use meshwork_protocol::id::{HandlerName, NodeId, Tenant};
use meshwork_protocol::job::JobState;
use meshwork_protocol::store::limits::{LIST_LOOK_MAX, LIST_MAX};
use meshwork_protocol::store::rules::{Charges, failure};
use meshwork_protocol::store::{
    AttemptError, JobFilter, JobPage, JobRecord, JobSummary, ListJobs, ListPlace, ReadJob,
};
use tokio_postgres::Row;

use super::reads::{Read, progress, state};
use super::rows::{RowError, Whole, job_id, number, saturated, unsigned, uuid};
use super::step::{Step, step};

/// The columns of a [`summary`], of `j`, `s`, the owner `o` and the clock `c`.
macro_rules! summary {
    () => {
        "s.id, j.handler, s.tenant, s.state, s.started IS NOT NULL, s.attempts, j.max_attempts,
         j.enqueued_ms, s.due_ms - CASE s.due_by % 2 WHEN 0 THEN c.unix_ms ELSE c.steady_ms END,
         s.finished_ms, o.id, s.error, j.key, j.priority"
    };
}
/// The two joins of jobs and states. `OFFSET 0` fixes the outer table, which stale statistics could swap.
macro_rules! by_job {
    () => {
        "meshwork.jobs j CROSS JOIN LATERAL (SELECT * FROM meshwork.job_states WHERE id = j.id OFFSET 0) s"
    };
}
macro_rules! by_state {
    () => {
        "meshwork.job_states s CROSS JOIN LATERAL (SELECT * FROM meshwork.jobs WHERE id = s.id OFFSET 0) j"
    };
}
/// A page, from an order of jobs (what runs has the next number after what is claimed): where that begins and ends, then the rows. `$1` is how far a page looks,
/// where it looks at jobs that it does not list; `$2` the place that it comes before.
macro_rules! listed {
    ($order:literal, $from:literal, $look:literal, $tables:expr) => {
        concat!(
            "WITH around AS MATERIALIZED (
                SELECT (SELECT min(seq) ", $order, ") AS first,
                       (SELECT max(seq) ", $order, " AND seq < $2) AS last
             )
             SELECT around.first, around.last, page.* FROM around LEFT JOIN LATERAL (
                SELECT ", $from, " AS place, ", summary!(), "
                FROM ", $tables, "
                LEFT JOIN meshwork.nodes o ON o.seq = s.owner CROSS JOIN meshwork.clock() c
                WHERE ", $look, " AND ", $from, " < $2 AND $3::int >> (s.state + (s.state = 2 AND s.started IS NOT NULL)::int) & 1 = 1
                    AND ($4::text IS NULL OR j.handler = $4) AND ($5::text IS NULL OR j.tenant = $5)
                    AND j.enqueued_ms >= $6 AND j.enqueued_ms < $7 AND ($9::text IS NULL OR j.key = $9)
                ORDER BY ", $from, " DESC LIMIT $8
             ) page ON true ORDER BY page.place DESC"
        )
    };
}
/// Of all jobs; of those that failed, or ended otherwise than they should; of those that a node has.
const LISTS: [&str; 3] = [
    listed!(
        "FROM meshwork.jobs WHERE true",
        "j.seq",
        "j.seq > around.last - $1::bigint",
        by_job!()
    ),
    listed!(
        "FROM meshwork.job_states WHERE state >= 5",
        "s.seq",
        "s.state >= 5 AND $1::bigint > 0",
        by_state!()
    ),
    listed!(
        "FROM meshwork.job_states WHERE state = 2",
        "s.seq",
        "s.state = 2 AND $1::bigint > 0",
        by_state!()
    ),
];
const RECORD: &str = concat!(
    "SELECT meshwork.whole(s, j, c.steady_ms), ",
    summary!(),
    ", a.id, s.crashes, s.lapses, s.result, s.progress, e.*, s.replaced_by
     FROM meshwork.jobs j JOIN meshwork.job_states s ON s.id = j.id
     JOIN meshwork.nodes a ON a.seq = s.affinity LEFT JOIN meshwork.nodes o ON o.seq = s.owner
     CROSS JOIN meshwork.clock() c CROSS JOIN LATERAL (
        SELECT array_agg(e.at_ms ORDER BY e.token), array_agg(e.attempt ORDER BY e.token),
            array_agg(n.id ORDER BY e.token), array_agg(e.error ORDER BY e.token)
        FROM meshwork.attempt_errors e JOIN meshwork.nodes n ON n.seq = e.node WHERE e.job = j.id
     ) e
     WHERE j.id = $1"
);
/// The number of columns of a [`summary`].
const SUMMARY: usize = 14;

/// Which of the lists a filter is looked up in.
fn list(filter: &JobFilter) -> usize {
    if filter.is_within(&[JobState::Failed, JobState::Dead, JobState::Cancelled]) {
        1
    } else if filter.is_within(&[JobState::Claimed, JobState::Running]) {
        2
    } else {
        0
    }
}

impl Read for ListJobs {
    fn query(&self) -> Step<'_> {
        let states = JobState::ALL.into_iter().filter(|state| self.filter.has_state(*state));
        let states = states.fold(0_i32, |bits, state| bits | 1 << state.number());
        step!(
            LISTS[list(&self.filter)],
            saturated(LIST_LOOK_MAX),
            self.before.map_or(i64::MAX, |ListPlace(place)| number(place)),
            states,
            self.filter.handler.as_ref().map(HandlerName::as_str),
            self.filter.tenant.as_ref().map(Tenant::as_str),
            self.filter.accepted_from_ms.map_or(0, saturated),
            self.filter.accepted_before_ms.map_or(i64::MAX, saturated),
            self.max.clamp(1, LIST_MAX) as i64,
            self.filter.key.as_deref(),
        )
    }

    fn response(&self, rows: &[Row]) -> Result<JobPage, RowError> {
        let Some(any) = rows.first() else { return Ok(JobPage::default()) };
        let (first, last): (Option<i64>, Option<i64>) = (any.try_get(0)?, any.try_get(1)?);
        let (mut jobs, mut read, mut lowest) = (Vec::new(), 0, None);
        for row in rows {
            let Some(place) = row.try_get::<_, Option<i64>>(2)? else { continue };
            read += 1;
            lowest = Some(place);
            match summary(row, 3) {
                Ok(job) => jobs.push(job),
                // A claim says so of each that it meets, and sets it aside.
                Err(error) => tracing::warn!(
                    place,
                    error,
                    runbook = "docs/RUNBOOK.md#unreadable-job",
                    "a job's row cannot be read; omitting the job from the listing",
                ),
            }
        }
        let looked_from =
            last.map(|last| last.saturating_add(1).saturating_sub_unsigned(LIST_LOOK_MAX));
        let next = if read == self.max.clamp(1, LIST_MAX) {
            lowest
        } else {
            // It has stopped to look, and there are others.
            looked_from
                .filter(|from| list(&self.filter) == 0 && first.is_some_and(|first| first < *from))
        };
        Ok(JobPage { jobs, next: next.map(|place| ListPlace(place.unsigned_abs())) })
    }
}

/// A summary, from column `at` on.
fn summary(row: &Row, at: usize) -> Result<JobSummary, RowError> {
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
    fn query(&self) -> Step<'_> {
        step!(RECORD, uuid(&self.job))
    }

    fn response(&self, rows: &[Row]) -> Result<Option<JobRecord>, RowError> {
        let Some(row) = rows.first() else { return Ok(None) };
        let rest = 1 + SUMMARY;
        let charge = |at: usize| Ok::<_, RowError>(u32::try_from(row.try_get::<_, i32>(at)?)?);
        Ok(Some(JobRecord {
            summary: summary(row, 1)?,
            spec: Whole::new(row.try_get(0)?)?.job(None)?.spec,
            replaced_by: row.try_get::<_, Option<_>>("replaced_by")?.map(job_id),
            affinity: NodeId::new(row.try_get::<_, &str>(rest)?)?,
            charges: Charges { crashes: charge(rest + 1)?, lapses: charge(rest + 2)? },
            result: row.try_get::<_, Option<&str>>(rest + 3)?.map(Into::into),
            progress: progress(row, rest + 4)?,
            errors: errors(row, rest + 5)?,
        }))
    }
}

/// The errors of attempts, as four arrays from column `at` on; null where there are none.
fn errors(row: &Row, at: usize) -> Result<Vec<AttemptError>, RowError> {
    let Some(times) = row.try_get::<_, Option<Vec<i64>>>(at)? else { return Ok(Vec::new()) };
    let (attempts, nodes): (Vec<i32>, Vec<&str>) = (row.try_get(at + 1)?, row.try_get(at + 2)?);
    let errors: Vec<String> = row.try_get(at + 3)?;
    let all = times.into_iter().zip(attempts).zip(nodes.into_iter().zip(errors));
    let error = |((at_ms, attempt), (node, error))| {
        let (at_ms, attempt) = (unsigned(at_ms)?, u32::try_from(attempt)?);
        Ok(AttemptError { at_ms, attempt, node: NodeId::new(node)?, error })
    };
    all.map(error).collect()
}
