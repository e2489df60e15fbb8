//! Sets the affinity of queued jobs that have a routing key.

use meshwork_protocol::id::{HandlerName, QueueName};
use meshwork_protocol::store::HandlerQueue;
use meshwork_protocol::store::jobs::affinity::{KeyedJob, Route, routed};
use rusqlite::{OptionalExtension, Row};

use crate::store::sqlite::columns::name;
use crate::store::sqlite::database::Tx;
use crate::store::sqlite::operation::{Operation, OperationResult, Precedence};

/// Selects the affinity of job `?1`, if the job has a routing key and its affinity is not node
/// `?2`.
pub(crate) const RESERVED_FOR: &str = "
    SELECT n.id FROM job_states s CROSS JOIN jobs j ON j.seq = s.seq CROSS JOIN nodes n ON n.seq = s.affinity
    WHERE s.seq = ?1 AND s.affinity <> ?2 AND j.key IS NOT NULL";
const OLDEST: &str = sql!("
    SELECT s.seq, h.name, j.key, h.queue
    FROM job_states s INDEXED BY due_of CROSS JOIN jobs j ON j.seq = s.seq CROSS JOIN handlers h ON h.seq = s.handler
    WHERE s.state = " QUEUED " AND s.has_key = 1 AND s.handler = ?1 AND s.affinity = ?2 AND s.priority = ?3 AND s.tenant = ?4
    ORDER BY s.due_ms, s.seq LIMIT ?5");

impl Operation for Route {
    const PRECEDENCE: Precedence = Precedence::Write;

    fn units(&self) -> usize {
        self.ranges.len() * self.jobs_per_range()
    }

    fn execute(&self, tx: &Tx<'_>) -> rusqlite::Result<OperationResult<Self>> {
        tx.refresh_without_lease()?;
        let mut set = tx.connection.prepare_cached("SELECT handlers FROM nodes WHERE id = ?1")?;
        let set = set.query_row([self.node().as_str()], |row| row.get(0)).optional()?;
        let lanes = set.map(|digest| tx.set(digest)).transpose()?.unwrap_or_default();
        let (mut oldest, mut jobs) = (tx.connection.prepare_cached(OLDEST)?, Vec::new());
        for range in &self.ranges {
            let Some(node) = tx.find_node(&range.node)? else { continue };
            // An unreadable row is skipped here. The claim that reaches it marks the job as dead.
            let keyed = |row: &Row<'_>| {
                let handler = name(row, 1, HandlerName::new).ok()?;
                let queue = name(row, 3, QueueName::new).ok()?;
                let queue = (queue.as_str() != QueueName::DEFAULT).then_some(queue);
                let key = row.get::<_, Option<String>>(2).ok()??.into();
                Some(KeyedJob {
                    job: row.get::<_, i64>(0).ok()?,
                    range,
                    of: HandlerQueue { handler, queue },
                    key,
                })
            };
            for lane in lanes.iter() {
                let max = self.jobs_per_range() as i64;
                let of = (lane.seq, node, range.priority, range.tenant.as_str(), max);
                for job in oldest.query_map(of, |row| Ok(keyed(row)))? {
                    jobs.extend(job?);
                }
            }
        }
        let moves = self.decide(jobs);
        let mut set_affinity =
            tx.connection.prepare_cached("UPDATE job_states SET affinity = ?2 WHERE seq = ?1")?;
        for (job, node) in &moves {
            set_affinity.execute((job.job, tx.node(node)?))?;
        }
        Ok(Ok(routed(&moves)))
    }
}
