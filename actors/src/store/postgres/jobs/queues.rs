//! Executes the requests that pause, resume and list queues.

use actix_rt::time::Instant;
use meshwork_protocol::id::QueueName;
use meshwork_protocol::store::{ListQueues, QueueStatus, SetPaused, StoreResult, WasQueueUsed};
use tokio_postgres::Row;

use crate::store::postgres::query::{Query, query};
use crate::store::postgres::read::Read;
use crate::store::postgres::rows::{RowError, unsigned};
use crate::store::postgres::session::PgSession;
use crate::store::postgres::task::{Task, count};

/// Locks all leases, to wait for in-flight exchanges that may not have seen a newly paused queue or
/// a new limit. Later exchanges see the change.
pub(crate) const LOCK_LEASES: &str = "
    SELECT meshwork.lock_lease(id, true) FROM (SELECT id FROM meshwork.nodes WHERE NOT reaped ORDER BY seq) n";
const PAUSE: &str = "
    INSERT INTO meshwork.paused (queue, since_ms) SELECT $1, unix_ms FROM meshwork.clock()
    ON CONFLICT DO NOTHING RETURNING 1";
const RESUME: &str = "DELETE FROM meshwork.paused WHERE queue = $1 RETURNING 1";
/// Nudges all nodes. The nudge carries the lowest priority, so that no node releases claimed jobs
/// to make room before it knows which jobs are waiting.
pub(crate) const NUDGE: &str = "SELECT 1 FROM pg_notify('meshwork', '{JOBS_DUE}')";

impl Task for SetPaused {
    async fn run(&self, session: &mut PgSession, deadline: Instant) -> StoreResult<bool> {
        let (first, change) = if self.is_paused { (LOCK_LEASES, PAUSE) } else { (NUDGE, RESUME) };
        let queries = [query!(first), query!(change, self.queue.as_str())];
        Ok(count(session, deadline, &queries).await? > 0)
    }
}

/// Counts the waiting jobs of each queue, lane by lane. Each job's own queue name is read only in
/// lanes that several queues share, and in lane 0. That lane holds jobs that were enqueued through
/// SQL and have no lane of their own yet.
const QUEUES: &str = "
    SELECT queue, sum(waiting)::bigint, max(since_ms) FROM (
        SELECT h.queue, (
            SELECT count(*) FROM ONLY meshwork.job_states s WHERE s.state = {QUEUED} AND s.handler + 0 = h.seq
        ) + (
            SELECT count(*) FROM ONLY meshwork.job_states s WHERE s.state IN ({SCHEDULED}, {FAILED}) AND s.handler = h.seq
        ) AS waiting, NULL::bigint AS since_ms
        FROM meshwork.handlers h WHERE h.queue NOT IN ('', ' ')
        UNION ALL SELECT coalesce(w.queue, 'default'), 1, NULL FROM (
            SELECT seq FROM meshwork.handlers WHERE queue IN ('', ' ') UNION ALL SELECT 0
        ) h CROSS JOIN LATERAL (
            SELECT s.queue FROM ONLY meshwork.job_states s WHERE s.state = {QUEUED} AND s.handler + 0 = h.seq
            UNION ALL SELECT s.queue FROM ONLY meshwork.job_states s WHERE s.state IN ({SCHEDULED}, {FAILED}) AND s.handler = h.seq OFFSET 0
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
            SELECT FROM ONLY meshwork.job_states s WHERE s.state = {QUEUED} AND s.handler + 0 = 0 AND s.queue = $1
            UNION ALL SELECT FROM ONLY meshwork.job_states s WHERE s.state IN ({SCHEDULED}, {FAILED}) AND s.handler = 0 AND s.queue = $1
        ) THEN true
        WHEN NOT EXISTS (SELECT FROM meshwork.handlers h WHERE h.queue IN ('', ' ')) THEN false
        ELSE EXISTS (SELECT FROM meshwork.jobs j WHERE j.queue = $1)
    END";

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
