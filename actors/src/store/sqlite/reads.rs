//! Read-only requests.

use std::time::Duration;

use meshwork_protocol::handlers::{HandlerSet, HandlersDigest};
use meshwork_protocol::id::{FencingToken, Generation, HandlerName, JobId, NodeId, Owner, Tenant};
use meshwork_protocol::job::{Claim, FinalCause, JobState};
use meshwork_protocol::progress::Progress;
use meshwork_protocol::store::clock::{ClockKind, DueTime};
use meshwork_protocol::store::gates::ON_PERMIT;
use meshwork_protocol::store::limits::LISTED_TENANTS_MAX;
use meshwork_protocol::store::rules::{failure, outcome};
use meshwork_protocol::store::{
    ClaimsOf, CountJobs, Counts, HandlersOf, Holdings, JobRow, LeaseOf, LeaseRow, Leases, Lookup,
    NextDue, Unserved, Upcoming,
};
use rusqlite::types::Type;
use rusqlite::{OptionalExtension, Row};

use super::columns::{name, number, unsigned};
use super::database::Tx;
use super::duplicates::or_holder;
use super::operation::{Operation, OperationResult, Precedence};
use super::served::{queues_of, serves};

pub(super) const CLAIMS_OF: &str = sql!("
    SELECT j.id, s.token, s.state = " RUNNING ", j.at_most_once OR s.attempts >= j.max_attempts
    FROM job_states s INDEXED BY held JOIN jobs j ON j.seq = s.seq
    WHERE s.state IN (" CLAIMED ", " RUNNING ") AND s.owner = ?1 ORDER BY s.seq");
pub(super) const LOOKUP: &str = "
    SELECT j.id, s.state, s.attempts, s.error, s.result, s.cause, s.progress
    FROM jobs j JOIN job_states s ON s.seq = j.seq WHERE j.id = ?1";
pub(super) const NEXT_DUE: &str = concat!(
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
/// The sets and the known handlers are given as JSON arrays.
pub(super) const UNSERVED: &str = concat!(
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

impl Operation for LeaseOf {
    const PRECEDENCE: Precedence = Precedence::Read;

    fn execute(&self, tx: &Tx<'_>) -> rusqlite::Result<OperationResult<Self>> {
        tx.connection
            .prepare_cached(
                "SELECT id, generation, renewals, reaped, gossip, process, handlers, term_ms FROM nodes
                 WHERE id = ?1 AND generation > 0",
            )?
            .query_row([self.node.as_str()], lease)
            .optional()
            .map(Ok)
    }
}

impl Operation for Leases {
    const PRECEDENCE: Precedence = Precedence::Read;

    fn execute(&self, tx: &Tx<'_>) -> rusqlite::Result<OperationResult<Self>> {
        tx.connection
            .prepare_cached(
                "SELECT id, generation, renewals, reaped, gossip, process, handlers, term_ms FROM nodes
                 INDEXED BY meshwork_live_nodes WHERE reaped = 0 ORDER BY id",
            )?
            .query_map([], lease)?
            .collect::<Result<_, _>>()
            .map(Ok)
    }
}

fn lease(row: &Row<'_>) -> rusqlite::Result<LeaseRow> {
    let gossip: Option<String> = row.get(4)?;
    let gossip = gossip.map(|text| text.parse()).transpose();
    Ok(LeaseRow {
        owner: Owner {
            node: name(row, 0, NodeId::new)?,
            generation: Generation(unsigned(row, 1)?),
        },
        renewals: unsigned(row, 2)?,
        reaped: row.get(3)?,
        process: row.get(5)?,
        handlers: HandlersDigest(unsigned(row, 6)?),
        gossip: gossip
            .map_err(|e| rusqlite::Error::FromSqlConversionFailure(4, Type::Text, Box::new(e)))?,
        term: row.get::<_, Option<i64>>(7)?.map(|ms| Duration::from_millis(ms.unsigned_abs())),
    })
}

impl Operation for ClaimsOf {
    const PRECEDENCE: Precedence = Precedence::Read;

    fn execute(&self, tx: &Tx<'_>) -> rusqlite::Result<OperationResult<Self>> {
        let mut holdings = Holdings::default();
        let Some(owner) = tx.registered(&self.owner)? else { return Ok(Ok(holdings)) };
        let mut statement = tx.connection.prepare_cached(CLAIMS_OF)?;
        let mut rows = statement.query([owner])?;
        while let Some(row) = rows.next()? {
            let (job, token) = (JobId::from_bytes(row.get(0)?), FencingToken(unsigned(row, 1)?));
            holdings.add(Claim { job, token }, row.get(2)?, row.get(3)?);
        }
        Ok(Ok(holdings))
    }
}

impl Operation for Lookup {
    const PRECEDENCE: Precedence = Precedence::Read;

    fn follows_inbox(&self) -> bool {
        true
    }

    fn units(&self) -> usize {
        self.jobs.len()
    }

    fn execute(&self, tx: &Tx<'_>) -> rusqlite::Result<OperationResult<Self>> {
        let mut lookup = tx.connection.prepare_cached(LOOKUP)?;
        let mut found = Vec::with_capacity(self.jobs.len());
        for id in &self.jobs {
            let row = or_holder(tx, id, |id| lookup.query_row([id.as_bytes()], job).optional())?;
            found.extend(row.map(|mut row| {
                row.id = *id;
                row
            }));
        }
        Ok(Ok(found))
    }
}

pub(super) fn job(row: &Row<'_>) -> rusqlite::Result<JobRow> {
    let state = state(row, 1)?;
    let attempts = row.get(2)?;
    let error: Option<String> = row.get(3)?;
    let last_error = failure(state, error.clone()).filter(|_| !state.is_final());
    let recorded =
        outcome(state, FinalCause::from_number(row.get(5)?), attempts, error, row.get(4)?);
    let (id, progress) = (JobId::from_bytes(row.get(0)?), progress(row, 6)?);
    Ok(JobRow { id, state, attempts, recorded, last_error, progress })
}

/// Reads a job's progress from column `at`. Returns `None` if it is missing or malformed.
pub(super) fn progress(row: &Row<'_>, at: usize) -> rusqlite::Result<Option<Progress>> {
    Ok(row.get_ref(at)?.as_str_or_null()?.and_then(Progress::parse))
}

pub(super) fn state(row: &Row<'_>, at: usize) -> rusqlite::Result<JobState> {
    let n: u8 = row.get(at)?;
    JobState::from_number(n).ok_or(rusqlite::Error::IntegralValueOutOfRange(at, n.into()))
}

impl Operation for CountJobs {
    const PRECEDENCE: Precedence = Precedence::Read;

    fn follows_inbox(&self) -> bool {
        true
    }

    fn execute(&self, tx: &Tx<'_>) -> rusqlite::Result<OperationResult<Self>> {
        let mut counts = Counts::default();
        let mut statement = tx
            .connection
            .prepare_cached("SELECT state, count(*) FROM job_states GROUP BY state")?;
        let mut rows = statement.query([])?;
        while let Some(row) = rows.next()? {
            counts.set(state(row, 0)?, unsigned(row, 1)?);
        }
        Ok(Ok(counts))
    }
}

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
        let wake = (ClockKind::Monotonic, wake.filter(|ms| *ms != number(ON_PERMIT)));
        let due = ClockKind::ALL.into_iter().zip([at, after]).chain([wake]);
        let waits = due.filter_map(|(clock, ms)| {
            let ms = u64::try_from(ms?).unwrap_or(0);
            Some(tx.now.until(DueTime { clock, ms }))
        });
        let due_in = waits.min().map(Duration::from_millis);
        let mut tenants = Vec::new();
        while highest.is_some() && tenants.len() < LISTED_TENANTS_MAX {
            let of = (self.node.as_str(), highest, tenants.last().map_or("", Tenant::as_str));
            // The list ends at NULL, or at an unreadable name, whose job the next claim sets aside.
            let read = |row: &Row<'_>| Ok(name(row, 0, Tenant::new).ok());
            let next = tx.connection.prepare_cached(NEXT_TENANT)?.query_row(of, read)?;
            let Some(next) = next else { break };
            tenants.push(next);
        }
        Ok(Ok(Upcoming { due_in, highest, tenants }))
    }
}

impl Operation for HandlersOf {
    const PRECEDENCE: Precedence = Precedence::Read;

    fn execute(&self, tx: &Tx<'_>) -> rusqlite::Result<OperationResult<Self>> {
        let names = tx
            .connection
            .prepare_cached(
                "SELECT DISTINCT h.name FROM handler_sets s CROSS JOIN handlers h ON h.seq = s.handler
                 WHERE s.digest = ?1",
            )?
            .query_map([number(self.digest.0)], |row| name(row, 0, HandlerName::new))?
            .collect::<rusqlite::Result<Vec<_>>>()?;
        // If the digest differs, another program has changed the rows.
        let set = HandlerSet::new(names).unwrap_or_default().in_queues(queues_of(tx, self.digest)?);
        Ok(Ok((set.digest() == self.digest).then_some(set)))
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
