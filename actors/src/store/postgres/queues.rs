//! Pauses, resumes and lists queues.

use meshwork_protocol::id::QueueName;
use meshwork_protocol::store::{ListQueues, QueueStatus, SetPaused};
use tokio_postgres::Row;
use tokio_postgres::types::ToSql;

use super::reads::Read;
use super::rows::{RowError, unsigned};
use super::session::{Trouble, Tx, step};

/// Each transaction that claims or starts jobs holds the row of their node. Those that may not have seen that the
/// queue is paused have ended when all rows are held here, and later ones see it.
const HOLD_NODES: &str = "SELECT 1 FROM meshwork.nodes WHERE NOT reaped ORDER BY seq FOR UPDATE";
const PAUSE: &str = "
    INSERT INTO meshwork.paused (queue, since_ms) SELECT $1, unix_ms FROM meshwork.clock()
    ON CONFLICT DO NOTHING RETURNING 1";
const RESUME: &str = "DELETE FROM meshwork.paused WHERE queue = $1 RETURNING 1";
/// To all nodes, with the commit. Of the lowest priority: nothing that they hold gives way before it is known what
/// waits.
const NUDGE: &str = "SELECT pg_notify('meshwork', 'sql -32768 0')";
pub(super) const LIST: &str = "
    SELECT queue, sum(waiting)::bigint, max(since_ms) FROM (
        SELECT h.queue, (
            SELECT count(*) FROM meshwork.job_states s WHERE s.state = 1 AND s.handler + 0 = h.seq
        ) + (
            SELECT count(*) FROM meshwork.job_states s WHERE s.state IN (0, 5) AND s.handler = h.seq
        ) AS waiting, NULL::bigint AS since_ms
        FROM meshwork.handlers h
        UNION ALL SELECT queue, 0, since_ms FROM meshwork.paused
    ) queues
    GROUP BY queue HAVING sum(waiting) > 0 OR max(since_ms) IS NOT NULL ORDER BY queue";

pub(super) async fn set_paused(tx: &mut Tx<'_>, request: &SetPaused) -> Result<bool, Trouble> {
    let queue = request.queue.as_str();
    if request.is_paused {
        let [_, paused] = tx.run([step!(HOLD_NODES), step!(PAUSE, queue)]).await?;
        return Ok(!paused.is_empty());
    }
    let [resumed, _] = tx.run([step!(RESUME, queue), step!(NUDGE)]).await?;
    Ok(!resumed.is_empty())
}

impl Read for ListQueues {
    fn sql(&self) -> &'static str {
        LIST
    }

    fn values(&self) -> Vec<Box<dyn ToSql + Sync + '_>> {
        Vec::new()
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
