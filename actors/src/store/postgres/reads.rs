//! The requests that only read, except for the listings of jobs.

use std::time::Duration;

use actix_rt::time::Instant;
use meshwork_protocol::handlers::HandlerSet;
use meshwork_protocol::id::{FencingToken, HandlerName, QueueName, Tenant};
use meshwork_protocol::job::{Claim, FinalCause, JobState};
use meshwork_protocol::progress::Progress;
use meshwork_protocol::store::limits::PREREQUISITES_PAGE_MAX;
use meshwork_protocol::store::rules::{failure, outcome};
use meshwork_protocol::store::{
    ClaimsOf, CountJobs, Counts, HandlersOf, Holdings, JobRow, ListQueues, Lookup, NextDue,
    PrerequisitePage, QueueStatus, ReadPrerequisites, Request, StoreResult, Unserved,
    UnservedHandler, Upcoming, WasQueueUsed, unless_default,
};
use tokio_postgres::Row;

use super::link::PgConnection;
use super::rows::{RowError, job_id, millis, number, unsigned, uuid};
use super::session::{AccessMode, PgSession, RetryState};
use super::step::{Query, query};
use super::task::Task;

const CLAIMS_OF: &str = "
    SELECT s.id, s.token, s.started IS NOT NULL, s.started IS NOT NULL AND (
        SELECT j.at_most_once OR s.attempts >= j.max_attempts FROM meshwork.jobs j WHERE j.id = s.id
    )
    FROM meshwork.job_states s
    WHERE s.owner = (SELECT n.seq FROM meshwork.nodes n WHERE n.id = $1 AND n.generation = $2)
        AND s.state = {CLAIMED} ORDER BY s.seq";
const LOOKUP: &str = "SELECT * FROM meshwork.look_up($1, $2)";
const PREREQUISITES: &str = "
    SELECT s.id, s.state, s.started IS NOT NULL, s.attempts, s.error, s.result, s.cause, s.progress, p.nth
    FROM meshwork.prerequisites p JOIN meshwork.job_states s ON s.id = p.other
    WHERE p.job = $1 AND p.nth >= $2::bigint ORDER BY p.nth LIMIT $3";
const UNSERVED: &str = "
    SELECT h.name, sum((
        SELECT count(*) FROM (
            SELECT FROM meshwork.job_states s WHERE s.state = {QUEUED} AND s.handler + 0 = h.seq
                AND coalesce(s.queue, 'default') <> ALL (served.queues)
            UNION ALL SELECT FROM meshwork.job_states s WHERE s.state IN ({SCHEDULED}, {FAILED}) AND s.handler = h.seq
                AND coalesce(s.queue, 'default') <> ALL (served.queues)
            LIMIT CASE WHEN h.name = ANY ($2) THEN 1 END
        ) waiting
    ))::bigint
    FROM meshwork.handlers h CROSS JOIN LATERAL (SELECT ARRAY(
        SELECT unnest(q.queues) FROM meshwork.set_queues q JOIN meshwork.handlers_of_sets s ON s.digest = q.digest
        WHERE q.digest = ANY ($1::bigint[]) AND s.handler = h.seq
    ) AS queues OFFSET 0) served
    WHERE h.queue <> ALL (served.queues) AND NOT EXISTS (
        SELECT FROM meshwork.handlers_of_sets s WHERE s.digest = ANY ($1::bigint[]) AND s.handler = h.seq
            AND NOT EXISTS (SELECT FROM meshwork.set_queues q WHERE q.digest = s.digest)
    ) GROUP BY h.name ORDER BY h.name";
/// Counts the waiting jobs of each queue, lane by lane. The jobs' own queue names are read only in
/// shared lanes and in lane 0, which holds jobs that were enqueued through SQL and have no lane
/// yet.
const QUEUES: &str = "
    SELECT queue, sum(waiting)::bigint, max(since_ms) FROM (
        SELECT h.queue, (
            SELECT count(*) FROM meshwork.job_states s WHERE s.state = {QUEUED} AND s.handler + 0 = h.seq
        ) + (
            SELECT count(*) FROM meshwork.job_states s WHERE s.state IN ({SCHEDULED}, {FAILED}) AND s.handler = h.seq
        ) AS waiting, NULL::bigint AS since_ms
        FROM meshwork.handlers h WHERE h.queue NOT IN ('', ' ')
        UNION ALL SELECT coalesce(w.queue, 'default'), 1, NULL FROM (
            SELECT seq FROM meshwork.handlers WHERE queue IN ('', ' ') UNION ALL SELECT 0
        ) h CROSS JOIN LATERAL (
            SELECT s.queue FROM meshwork.job_states s WHERE s.state = {QUEUED} AND s.handler + 0 = h.seq
            UNION ALL SELECT s.queue FROM meshwork.job_states s WHERE s.state IN ({SCHEDULED}, {FAILED}) AND s.handler = h.seq OFFSET 0
        ) w
        UNION ALL SELECT queue, 0, since_ms FROM meshwork.paused
    ) queues
    GROUP BY queue HAVING sum(waiting) > 0 OR max(since_ms) IS NOT NULL ORDER BY queue";
/// Checks whether the queue `$1` has been used. Queues in lane 0 or in a shared lane have no row in
/// `handlers`, so their jobs are searched. Only shared lanes require a scan of all jobs.
const WAS_QUEUE_USED: &str = "
    SELECT CASE
        WHEN $1::text = 'default' OR EXISTS (SELECT FROM meshwork.handlers h WHERE h.queue = $1) THEN true
        WHEN EXISTS (
            SELECT FROM meshwork.job_states s WHERE s.state = {QUEUED} AND s.handler + 0 = 0 AND s.queue = $1
            UNION ALL SELECT FROM meshwork.job_states s WHERE s.state IN ({SCHEDULED}, {FAILED}) AND s.handler = 0 AND s.queue = $1
        ) THEN true
        WHEN NOT EXISTS (SELECT FROM meshwork.handlers h WHERE h.queue IN ('', ' ')) THEN false
        ELSE EXISTS (SELECT FROM meshwork.job_states s WHERE s.queue = $1)
    END";

/// A request that is one query. It also works on a standby.
pub(super) trait Read: Request {
    fn query(&self) -> Query<'_>;

    fn response(&self, rows: &[Row]) -> Result<Self::Response, RowError>;
}

impl<R: Read> Task for R {
    async fn run(&self, session: &mut PgSession, deadline: Instant) -> StoreResult<R::Response> {
        let rows = read(session, deadline, &self.query()).await?;
        let unreadable = |error| format!("a row cannot be read: {error}");
        self.response(&rows).map_err(|error| session.database.failed(unreadable(error)))
    }
}

async fn read(
    session: &mut PgSession,
    deadline: Instant,
    query: &Query<'_>,
) -> StoreResult<Vec<Row>> {
    let read = async |conn: &PgConnection, _| conn.read(query, server_limit(deadline)).await;
    session.run(&mut RetryState::new(AccessMode::Read, deadline), read).await
}

/// Returns the server-side timeout for `deadline`. The server times out before the client does, so
/// that the connection stays usable.
pub(super) fn server_limit(deadline: Instant) -> Duration {
    deadline.saturating_duration_since(Instant::now()) * 9 / 10
}

impl Task for NextDue {
    async fn run(&self, session: &mut PgSession, deadline: Instant) -> StoreResult<Upcoming> {
        let upcoming = async |conn: &PgConnection, _| {
            let (epoch, memory) = (conn.database.epoch(), conn.database.claim_memo());
            let sql = if self.is_thorough {
                "SELECT CASE WHEN EXISTS (SELECT FROM meshwork.unsettled) THEN 0 ELSE due_in_ms END, highest, tenants
                 FROM meshwork.upcoming($1, $2, $3)"
            } else {
                "SELECT * FROM meshwork.upcoming($1, $2, $3)"
            };
            let row = conn.call(query!(sql, epoch, self.node.as_str(), memory)).await?;
            let due_in_ms: Option<i64> = row.try_get(0)?;
            let due_in = due_in_ms.map(|ms| Duration::from_millis(u64::try_from(ms).unwrap_or(0)));
            let names: Vec<&str> = row.try_get(2)?;
            let tenants = names.into_iter().filter_map(|name| Tenant::new(name).ok()).collect();
            Ok(Upcoming { due_in, highest: row.try_get(1)?, tenants })
        };
        // The function checks the epoch, as writes do.
        session.run(&mut RetryState::new(AccessMode::Idempotent, deadline), upcoming).await
    }
}

impl Read for WasQueueUsed {
    fn query(&self) -> Query<'_> {
        query!(WAS_QUEUE_USED, self.queue.as_str())
    }

    fn response(&self, rows: &[Row]) -> Result<bool, RowError> {
        Ok(rows.first().map(|row| row.try_get(0)).transpose()? == Some(true))
    }
}

impl Read for ListQueues {
    fn query(&self) -> Query<'_> {
        query!(QUEUES)
    }

    fn response(&self, rows: &[Row]) -> Result<Vec<QueueStatus>, RowError> {
        let status = |row: &Row| {
            Ok(QueueStatus {
                queue: QueueName::new(row.try_get::<_, &str>(0)?)?,
                waiting: unsigned(row.try_get(1)?)?,
                paused_ms: row.try_get::<_, Option<i64>>(2)?.map(unsigned).transpose()?,
            })
        };
        rows.iter().map(status).collect()
    }
}

impl Read for ClaimsOf {
    fn query(&self) -> Query<'_> {
        query!(CLAIMS_OF, self.owner.node.as_str(), number(self.owner.generation.0))
    }

    fn response(&self, rows: &[Row]) -> Result<Holdings, RowError> {
        let mut holdings = Holdings::default();
        for row in rows {
            let (job, token) = (job_id(row.try_get(0)?), FencingToken(unsigned(row.try_get(1)?)?));
            holdings.add(Claim { job, token }, row.try_get(2)?, row.try_get(3)?);
        }
        Ok(holdings)
    }
}

/// Uses a SQL function for its cached plan: callers wait for this read, and planning it costs more
/// than running it.
impl Task for Lookup {
    async fn run(&self, session: &mut PgSession, deadline: Instant) -> StoreResult<Vec<JobRow>> {
        let look_up = async |conn: &PgConnection, _: bool| {
            let ids: Vec<_> = self.jobs.iter().map(uuid).collect();
            conn.call_for_rows(query!(LOOKUP, ids, millis(server_limit(deadline)).max(1))).await
        };
        let rows = session.run(&mut RetryState::new(AccessMode::Read, deadline), look_up).await?;
        let jobs: Result<Vec<JobRow>, RowError> = rows.iter().map(job).collect();
        jobs.map_err(|error| session.database.failed(format!("a row cannot be read: {error}")))
    }
}

fn job(row: &Row) -> Result<JobRow, RowError> {
    let state = state(row.try_get(1)?, row.try_get(2)?)?;
    let attempts = u32::try_from(row.try_get::<_, i32>(3)?)?;
    let error: Option<String> = row.try_get(4)?;
    let last_error = failure(state, error.clone()).filter(|_| !state.is_final());
    let result = row.try_get::<_, Option<&str>>(5)?.map(Into::into);
    let cause = u8::try_from(row.try_get::<_, i16>(6)?).ok().and_then(FinalCause::from_number);
    let recorded = outcome(state, cause, attempts, error, result);
    let progress = progress(row, 7)?;
    Ok(JobRow { id: job_id(row.try_get(0)?), state, attempts, recorded, last_error, progress })
}

/// Decodes a job's progress. Returns `None` if it is unset, or if another program wrote an invalid
/// value.
pub(super) fn progress(row: &Row, at: usize) -> Result<Option<Progress>, RowError> {
    Ok(row.try_get::<_, Option<&str>>(at)?.and_then(Progress::parse))
}

/// Decodes a job's state. A claimed job that has started is `Running`.
pub(super) fn state(number: i16, has_started: bool) -> Result<JobState, RowError> {
    let state = u8::try_from(number).ok().and_then(JobState::from_number);
    match state.ok_or_else(|| {
        format!("the row's state column holds {number}, which is not a known job state")
    })? {
        JobState::Claimed if has_started => Ok(JobState::Running),
        state => Ok(state),
    }
}

impl Read for ReadPrerequisites {
    fn query(&self) -> Query<'_> {
        let max = self.max.clamp(1, PREREQUISITES_PAGE_MAX) as i64;
        query!(PREREQUISITES, uuid(&self.job), i64::from(self.from), max)
    }

    fn response(&self, rows: &[Row]) -> Result<PrerequisitePage, RowError> {
        let jobs = rows.iter().map(job).collect::<Result<_, _>>()?;
        let last = rows.last().filter(|_| rows.len() == self.max.clamp(1, PREREQUISITES_PAGE_MAX));
        let nth = |row: &Row| Ok::<_, RowError>(u32::try_from(row.try_get::<_, i32>(8)?)?);
        Ok(PrerequisitePage { jobs, next: last.map(nth).transpose()?.map(|nth| nth + 1) })
    }
}

impl Read for CountJobs {
    fn query(&self) -> Query<'_> {
        query!(
            "
        SELECT state, state = {CLAIMED} AND started IS NOT NULL AS runs, count(*) FROM meshwork.job_states
        GROUP BY state, runs"
        )
    }

    fn response(&self, rows: &[Row]) -> Result<Counts, RowError> {
        let mut counts = Counts::default();
        for row in rows {
            counts.set(state(row.try_get(0)?, row.try_get(1)?)?, unsigned(row.try_get(2)?)?);
        }
        Ok(counts)
    }
}

impl Read for HandlersOf {
    fn query(&self) -> Query<'_> {
        query!(
            "
        SELECT h.name, (SELECT q.queues FROM meshwork.set_queues q WHERE q.digest = $1)
        FROM meshwork.handler_sets s JOIN meshwork.handlers h ON h.seq = s.handler
        WHERE s.digest = $1",
            number(self.digest.0)
        )
    }

    fn response(&self, rows: &[Row]) -> Result<Option<HandlerSet>, RowError> {
        let name = |row: &Row| Ok::<_, RowError>(HandlerName::new(row.try_get::<_, &str>(0)?)?);
        let names = rows.iter().map(name).collect::<Result<Vec<_>, _>>()?;
        let queues = rows.first().map(|row| row.try_get::<_, Option<Vec<&str>>>(1)).transpose()?;
        let queues = queues.flatten().into_iter().flatten().map(QueueName::new);
        let queues = queues.map(|queue| queue.map(unless_default)).collect::<Result<_, _>>()?;
        let set = HandlerSet::new(names).unwrap_or_default().in_queues(queues);
        // The digest differs if another program changed the rows. No node registered such a set.
        Ok((set.digest() == self.digest).then_some(set))
    }
}

impl Read for Unserved {
    fn query(&self) -> Query<'_> {
        let by: Vec<i64> = self.by.iter().map(|digest| number(digest.0)).collect();
        query!(UNSERVED, by, self.known.iter().map(HandlerName::as_str).collect::<Vec<_>>())
    }

    fn response(&self, rows: &[Row]) -> Result<Vec<UnservedHandler>, RowError> {
        let read = |row: &Row| {
            let handler = HandlerName::new(row.try_get::<_, &str>(0)?)?;
            Ok(self.entry(handler, unsigned(row.try_get(1)?)?))
        };
        rows.iter().map(read).filter_map(Result::transpose).collect()
    }
}
