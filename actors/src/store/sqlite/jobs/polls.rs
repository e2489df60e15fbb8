//! Executes the requests that find the next due job, and unserved handlers.

use std::time::Duration;

use meshwork_protocol::id::{HandlerName, Tenant};
use meshwork_protocol::store::clock::{ClockKind, DueTime};
use meshwork_protocol::store::jobs::claims::LISTED_TENANTS_MAX;
use meshwork_protocol::store::limits::pauses::UNTIL_RESUMED;
use meshwork_protocol::store::{NextDue, Unserved, Upcoming};
use rusqlite::Row;

use super::served::serves;
use crate::store::sqlite::columns::{name, number, unsigned};
use crate::store::sqlite::database::Tx;
use crate::store::sqlite::operation::{Operation, OperationResult, Precedence};

pub(crate) const NEXT_DUE: &str = concat!(
    sql!("
    SELECT min((
        SELECT s.due_ms FROM job_states s INDEXED BY later
        WHERE s.state IN (" SCHEDULED ", " FAILED ") AND s.handler = h.handler AND s.due_by = 0
        ORDER BY s.due_ms LIMIT 1
    )), min((
        SELECT s.due_ms FROM job_states s INDEXED BY later
        WHERE s.state IN (" SCHEDULED ", " FAILED ") AND s.handler = h.handler AND s.due_by = 1
        ORDER BY s.due_ms LIMIT 1
    )), max((
        SELECT s.priority FROM job_states s INDEXED BY due
        WHERE s.state = " QUEUED " AND s.handler = h.handler ORDER BY s.priority DESC LIMIT 1
    )), min((
        SELECT w.at_ms FROM limit_wakes w INDEXED BY waking WHERE w.handler = h.handler
        ORDER BY w.at_ms LIMIT 1
    ))
    FROM nodes n CROSS JOIN handler_sets h ON h.digest = n.handlers
    CROSS JOIN handlers k ON k.seq = h.handler
    WHERE n.id = ?1 AND NOT EXISTS (SELECT 1 FROM paused p WHERE p.queue = k.queue) AND"),
    serves!("n.handlers", "k.queue")
);
const NEXT_TENANT: &str = concat!(
    sql!("
    SELECT min((
        SELECT s.tenant FROM job_states s INDEXED BY due
        WHERE s.state = " QUEUED " AND s.handler = h.handler AND s.priority = ?2 AND s.tenant > ?3
        ORDER BY s.tenant LIMIT 1
    ))
    FROM nodes n CROSS JOIN handler_sets h ON h.digest = n.handlers
    CROSS JOIN handlers k ON k.seq = h.handler
    WHERE n.id = ?1 AND NOT EXISTS (SELECT 1 FROM paused p WHERE p.queue = k.queue) AND"),
    serves!("n.handlers", "k.queue")
);
/// Counts, per handler, the waiting jobs that none of the handler sets `?1` serves. For the
/// handlers in `?2`, it only checks whether such jobs exist. Both parameters are JSON arrays.
pub(crate) const UNSERVED: &str = concat!(
    sql!("
    SELECT h.name, sum(iif(h.name IN (SELECT value FROM json_each(?2)), EXISTS (
        SELECT 1 FROM job_states s INDEXED BY due WHERE s.state = " QUEUED " AND s.handler = h.seq
    ) OR EXISTS (
        SELECT 1 FROM job_states s INDEXED BY later WHERE s.state IN (" SCHEDULED ", " FAILED ") AND s.handler = h.seq
    ), (
        SELECT count(*) FROM job_states s INDEXED BY due WHERE s.state = " QUEUED " AND s.handler = h.seq
    ) + (
        SELECT count(*) FROM job_states s INDEXED BY later
        WHERE s.state IN (" SCHEDULED ", " FAILED ") AND s.handler = h.seq
    )))
    FROM handlers h WHERE h.seq NOT IN (
        SELECT x.handler FROM json_each(?1) CROSS JOIN handler_sets x ON x.digest = value
        CROSS JOIN handlers k ON k.seq = x.handler WHERE"),
    serves!("x.digest", "k.queue"),
    ") GROUP BY h.name ORDER BY h.name"
);

impl Operation for NextDue {
    const PRECEDENCE: Precedence = Precedence::Read;

    fn follows_inbox(&self) -> bool {
        self.is_thorough
    }

    fn execute(&self, tx: &Tx<'_>) -> rusqlite::Result<OperationResult<Self>> {
        let (at, after, highest, wake): (Option<i64>, Option<i64>, Option<i16>, Option<i64>) = tx
            .connection
            .prepare_cached(NEXT_DUE)?
            .query_row([self.node.as_str()], |row| row.try_into())?;
        let wake = (ClockKind::Monotonic, wake.filter(|ms| *ms < number(UNTIL_RESUMED)));
        let due = ClockKind::ALL.into_iter().zip([at, after]).chain([wake]);
        let waits = due.filter_map(|(clock, ms)| {
            let ms = u64::try_from(ms?).unwrap_or(0);
            Some(tx.now.until(DueTime { clock, ms }))
        });
        let due_in = waits.min().map(Duration::from_millis);
        let mut tenants = Vec::new();
        while highest.is_some() && tenants.len() < LISTED_TENANTS_MAX {
            let of = (self.node.as_str(), highest, tenants.last().map_or("", Tenant::as_str));
            // The list of tenants ends at NULL or at an unreadable name. The next claim marks a job
            // with such a name as dead.
            let read = |row: &Row<'_>| Ok(name(row, 0, Tenant::new).ok());
            let next = tx.connection.prepare_cached(NEXT_TENANT)?.query_row(of, read)?;
            let Some(next) = next else { break };
            tenants.push(next);
        }
        Ok(Ok(Upcoming { due_in, highest, tenants }))
    }
}

impl Operation for Unserved {
    const PRECEDENCE: Precedence = Precedence::Read;

    fn execute(&self, tx: &Tx<'_>) -> rusqlite::Result<OperationResult<Self>> {
        let by: Vec<String> = self.by.iter().map(|digest| number(digest.0).to_string()).collect();
        let known: Vec<&str> = self.known.iter().map(HandlerName::as_str).collect();
        let known = serde_json::Value::from(known).to_string();
        tx.connection
            .prepare_cached(UNSERVED)?
            .query_map([format!("[{}]", by.join(",")), known], |row| {
                Ok(self.entry(name(row, 0, HandlerName::new)?, unsigned(row, 1)?))
            })?
            .filter_map(Result::transpose)
            .collect::<Result<_, _>>()
            .map(Ok)
    }
}
