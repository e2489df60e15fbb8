//! Pauses and resumes queues, and determines which queues a node may claim from.
//!
//! The `handlers` table has one row for each lane (a pair of handler and queue) that has had a job.
//! A claim works from a list of these rows. The list excludes paused queues and queues that the
//! node does not serve, so the claim never reads their jobs.

use std::sync::Arc;

use meshwork_protocol::id::{HandlerName, QueueName};
use meshwork_protocol::store::{HandlerQueue, ListQueues, QueueStatus, SetPaused, WasQueueUsed};
use rusqlite::OptionalExtension;

use super::served::serves;
use crate::store::sqlite::columns::{name, number, unsigned};
use crate::store::sqlite::database::{LaneSeqs, Tx};
use crate::store::sqlite::operation::{Operation, OperationResult, Precedence};

pub(crate) const OF_SET: &str = concat!(
    "
    SELECT s.handler, b.seq FROM handler_sets s CROSS JOIN handlers h ON h.seq = s.handler
    CROSS JOIN handlers b ON b.name = h.name AND b.queue = 'default'
    WHERE s.digest = ?1 AND NOT EXISTS (SELECT 1 FROM paused p WHERE p.queue = h.queue) AND",
    serves!("?1", "h.queue"),
    "ORDER BY s.handler"
);
const JOIN_SETS: &str = "
    INSERT INTO handler_sets SELECT digest, ?1 FROM handler_sets WHERE handler = ?2";
pub(crate) const CHANGED: &str = "UPDATE store SET queues = queues + 1";
const WAS_USED: &str = "SELECT ?1 = 'default' OR EXISTS (SELECT 1 FROM handlers WHERE queue = ?1)";
const LIST: &str = sql!("
    SELECT queue, sum(waiting), max(since_ms) FROM (
        SELECT h.queue, (
            SELECT count(*) FROM job_states s INDEXED BY due WHERE s.state = " QUEUED " AND s.handler = h.seq
        ) + (
            SELECT count(*) FROM job_states s INDEXED BY later
            WHERE s.state IN (" SCHEDULED ", " FAILED ") AND s.handler = h.seq
        ) AS waiting, NULL AS since_ms
        FROM handlers h UNION ALL SELECT queue, 0, since_ms FROM paused
    ) GROUP BY queue HAVING sum(waiting) > 0 OR max(since_ms) IS NOT NULL ORDER BY queue");

impl Tx<'_> {
    /// Reloads the queue cache if it is stale. `changes` is the store's current change counter.
    pub(crate) fn refresh_queues(&self, changes: i64) -> rusqlite::Result<()> {
        let mut queues = self.queues.borrow_mut();
        if queues.as_of != Some(changes) {
            let mut paused = self.connection.prepare_cached("SELECT queue FROM paused")?;
            queues.paused = paused.query_map([], |row| row.get(0))?.collect::<Result<_, _>>()?;
            queues.sets.clear();
            queues.limits = self.read_limits()?;
            queues.as_of = Some(changes);
        }
        if let Some(rules) = &mut queues.limits {
            rules.end_pauses(self.now.monotonic_ms);
        }
        Ok(())
    }

    /// Refreshes the queue cache for a request that checks no lease, which otherwise does that.
    pub(crate) fn refresh_without_lease(&self) -> rusqlite::Result<()> {
        let mut changes = self.connection.prepare_cached("SELECT queues FROM store")?;
        self.refresh_queues(changes.query_row([], |row| row.get(0))?)
    }

    /// Returns whether any queue is paused. This and the following methods read the queue cache, so
    /// the transaction must first have refreshed it by checking a lease.
    pub(crate) fn is_any_paused(&self) -> bool {
        !self.queues.borrow().paused.is_empty()
    }

    /// Returns whether `queue` is paused.
    pub(crate) fn is_paused(&self, queue: Option<&QueueName>) -> bool {
        let paused = &self.queues.borrow().paused;
        !paused.is_empty() && paused.contains(queue.map_or(QueueName::DEFAULT, QueueName::as_str))
    }

    /// Returns the lanes from which a handler set may claim, in ascending order.
    pub(crate) fn set(&self, digest: i64) -> rusqlite::Result<Arc<[LaneSeqs]>> {
        if let Some(set) = self.queues.borrow().sets.get(&digest) {
            return Ok(set.clone());
        }
        let set: Arc<[LaneSeqs]> = self
            .connection
            .prepare_cached(OF_SET)?
            .query_map([digest], |row| Ok(LaneSeqs { seq: row.get(0)?, handler: row.get(1)? }))?
            .collect::<rusqlite::Result<_>>()?;
        self.queues.borrow_mut().sets.insert(digest, set.clone());
        Ok(set)
    }

    /// Returns the seq of a handler's row for a queue. A missing row is created and added to every
    /// set that contains the handler.
    pub(crate) fn row_in(&self, handler: &HandlerName, queue: &QueueName) -> rusqlite::Result<i64> {
        let of = HandlerQueue { handler: handler.clone(), queue: Some(queue.clone()) };
        if let Some(&seq) = self.queues.borrow().rows.get(&of) {
            return Ok(seq);
        }
        let names = (handler.as_str(), queue.as_str());
        let found = self
            .connection
            .prepare_cached("SELECT seq FROM handlers WHERE name = ?1 AND queue = ?2")?
            .query_row(names, |row| row.get(0))
            .optional()?;
        let seq = match found {
            Some(seq) => seq,
            None => {
                let seq = self
                    .connection
                    .prepare_cached("INSERT INTO handlers (name, queue) VALUES (?1, ?2)")?
                    .insert(names)?;
                let joined = (seq, self.handler(handler)?);
                self.connection.prepare_cached(JOIN_SETS)?.execute(joined)?;
                self.connection.prepare_cached(CHANGED)?.execute([])?;
                seq
            }
        };
        self.queues.borrow_mut().rows.insert(of, seq);
        Ok(seq)
    }
}

impl Operation for SetPaused {
    const PRECEDENCE: Precedence = Precedence::Write;

    fn execute(&self, tx: &Tx<'_>) -> rusqlite::Result<OperationResult<Self>> {
        let queue = self.queue.as_str();
        let changed = if self.is_paused {
            tx.connection
                .prepare_cached("INSERT OR IGNORE INTO paused VALUES (?1, ?2)")?
                .execute((queue, number(tx.now.unix_ms)))?
        } else {
            tx.connection.prepare_cached("DELETE FROM paused WHERE queue = ?1")?.execute([queue])?
        };
        if changed > 0 {
            tx.connection.prepare_cached(CHANGED)?.execute([])?;
        }
        if changed > 0 && !self.is_paused {
            tx.wake_nodes(i16::MIN)?;
        }
        Ok(Ok(changed > 0))
    }
}

impl Operation for WasQueueUsed {
    const PRECEDENCE: Precedence = Precedence::Read;

    fn follows_inbox(&self) -> bool {
        true
    }

    fn execute(&self, tx: &Tx<'_>) -> rusqlite::Result<OperationResult<Self>> {
        tx.connection.query_row(WAS_USED, [self.queue.as_str()], |row| row.get(0)).map(Ok)
    }
}

impl Operation for ListQueues {
    const PRECEDENCE: Precedence = Precedence::Read;

    fn follows_inbox(&self) -> bool {
        true
    }

    fn execute(&self, tx: &Tx<'_>) -> rusqlite::Result<OperationResult<Self>> {
        tx.connection
            .prepare_cached(LIST)?
            .query_map([], |row| {
                let since_ms: Option<i64> = row.get(2)?;
                Ok(QueueStatus {
                    queue: name(row, 0, QueueName::new)?,
                    waiting: unsigned(row, 1)?,
                    paused_ms: since_ms.map(i64::unsigned_abs),
                })
            })?
            .collect::<Result<_, _>>()
            .map(Ok)
    }
}
