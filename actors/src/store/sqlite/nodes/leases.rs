//! Registers, renews, lists and ends leases.

use std::time::Duration;

use meshwork_protocol::id::{FencingToken, Generation, HandlerName, JobId, NodeId, Owner, StoreId};
use meshwork_protocol::job::Claim;
use meshwork_protocol::job::handlers::{HandlerSet, HandlersDigest};
use meshwork_protocol::store::nodes::recovery::{LeaseEnd, next_generation};
use meshwork_protocol::store::{
    ClaimsOf, DeclareLeaseEnd, HandlersOf, Holdings, Identify, LeaseOf, LeaseRow, Leases, Reap,
    Reaped, Register, Registered, Renew, Renewal, Retire, StoreError,
};
use rusqlite::types::Type;
use rusqlite::{OptionalExtension, Row};

use super::recovery::{orphan, withdraw_strikes};
use crate::store::sqlite::columns::{name, number, unsigned};
use crate::store::sqlite::database::Tx;
use crate::store::sqlite::jobs::defaults::record_defaults;
use crate::store::sqlite::jobs::expiry::expire;
use crate::store::sqlite::jobs::served::{queues_of, record_queues};
use crate::store::sqlite::operation::{Operation, OperationResult, Precedence};

pub(crate) const CANCELLING: &str = sql!("
    SELECT j.id, s.token
    FROM job_states s INDEXED BY cancelling JOIN jobs j ON j.seq = s.seq
    WHERE s.state = " RUNNING " AND s.cancelled = 1 AND s.owner = ?1");
/// Ends a lease and records how it ended, to distinguish a shutdown from a crash.
const RETIRE: &str =
    "UPDATE nodes SET reaped = 1, foretold = coalesce(nullif(foretold, 0), ?2) WHERE seq = ?1";

impl Operation for Identify {
    const PRECEDENCE: Precedence = Precedence::Lease;

    fn execute(&self, tx: &Tx<'_>) -> rusqlite::Result<OperationResult<Self>> {
        tx.connection
            .prepare_cached("UPDATE store SET mesh = ?1 WHERE mesh IS NULL")?
            .execute([&self.mesh])?;
        let (id, mesh): (u64, String) = tx
            .connection
            .prepare_cached("SELECT id, mesh FROM store")?
            .query_row([], |row| Ok((unsigned(row, 0)?, row.get(1)?)))?;
        Ok(if mesh == self.mesh { Ok(StoreId(id)) } else { Err(StoreError::OtherMesh(mesh)) })
    }
}

impl Operation for Register {
    const PRECEDENCE: Precedence = Precedence::Lease;

    fn execute(&self, tx: &Tx<'_>) -> rusqlite::Result<OperationResult<Self>> {
        let seq = tx.node(&self.node)?;
        let previous = tx
            .connection
            .prepare_cached("SELECT generation FROM nodes WHERE seq = ?1")?
            .query_row([seq], |row| unsigned(row, 0))?;
        if self.over.is_some_and(|over| over.0 != previous) {
            return Ok(Err(StoreError::Taken(self.node.clone(), Generation(previous))));
        }
        let generation = match next_generation(previous, self.at_least) {
            Ok(generation) => generation,
            Err(e) => return Ok(Err(e)),
        };
        if !self.ended {
            withdraw_strikes(tx, seq)?;
        }
        let end = LeaseEnd::of_registration(self.ended);
        let Reaped { buffered, interrupted, dead } = orphan(tx, seq, end)?;
        let handlers = number(self.handlers.digest().0);
        for name in self.handlers.names() {
            // Creates the handler's row if it is missing.
            tx.handler(name)?;
            tx.connection
                .prepare_cached(
                    "INSERT OR IGNORE INTO handler_sets SELECT ?1, seq FROM handlers WHERE name = ?2",
                )?
                .execute((handlers, name.as_str()))?;
        }
        let gossip = self.gossip.map(|gossip| gossip.to_string());
        let now_ms = number(tx.now.unix_ms);
        tx.connection
            .prepare_cached(
                "UPDATE nodes
                 SET generation = ?2, renewals = 0, reaped = 0, gossip = ?3, handlers = ?4,
                     slots = ?5, process = ?6, foretold = 0, must_drain = 0, renewed_ms = ?7, term_ms = ?8
                 WHERE seq = ?1",
            )?
            .execute((
                seq,
                number(generation.0),
                gossip,
                handlers,
                self.slots,
                self.process.as_ref().map(ToString::to_string),
                now_ms,
self.term.map(|term| number(term.as_millis() as u64)),
            ))?;
        record_queues(tx, &self.handlers)?;
        record_defaults(tx, seq, generation, &self.handlers)?;
        Ok(Ok(Registered {
            generation,
            begun: interrupted.len(),
            requeued: [buffered, interrupted].concat(),
            dead,
        }))
    }
}

impl Operation for Renew {
    const PRECEDENCE: Precedence = Precedence::Lease;

    fn execute(&self, tx: &Tx<'_>) -> rusqlite::Result<OperationResult<Self>> {
        let (name, generation) = (self.owner.node.as_str(), number(self.owner.generation.0));
        let renewed: Option<(i64, bool, i64)> = tx
            .connection
            .prepare_cached(
                "UPDATE nodes SET renewals = renewals + 1, renewed_ms = ?3
                 WHERE id = ?1 AND generation = ?2 AND reaped = 0
                 RETURNING seq, must_drain, (SELECT weights_version FROM store)",
            )?
            .query_row((name, generation, number(tx.now.unix_ms)), |row| row.try_into())
            .optional()?;
        let Some((owner, is_drain_requested, changes)) = renewed else {
            return Ok(Err(StoreError::LeaseLost(self.owner.clone())));
        };
        expire(tx)?;
        tx.connection
            .prepare_cached(CANCELLING)?
            .query_map([owner], |row| {
                let token = FencingToken(unsigned(row, 1)?);
                Ok(Claim { job: JobId::from_bytes(row.get(0)?), token })
            })?
            .collect::<Result<_, _>>()
            .map(|cancelled| {
                Ok(Renewal {
                    cancelled,
                    is_drain_requested,
                    weights_version: changes.unsigned_abs(),
                })
            })
    }
}

impl Operation for Reap {
    const PRECEDENCE: Precedence = Precedence::Lease;

    fn execute(&self, tx: &Tx<'_>) -> rusqlite::Result<OperationResult<Self>> {
        let reaped = tx
            .connection
            .prepare_cached(
                "UPDATE nodes SET reaped = 1
                 WHERE id = ?1 AND generation = ?2 AND reaped = 0 AND renewals = ?3
                 RETURNING seq",
            )?
            .query_row(
                (self.owner.node.as_str(), number(self.owner.generation.0), number(self.renewals)),
                |row| row.get(0),
            )
            .optional()?;
        let Some(seq) = reaped else { return Ok(Ok(None)) };
        let end = LeaseEnd::of_reap(self.ended);
        Ok(Ok(Some(orphan(tx, seq, end)?)))
    }
}

impl Operation for DeclareLeaseEnd {
    const PRECEDENCE: Precedence = Precedence::Lease;

    fn execute(&self, tx: &Tx<'_>) -> rusqlite::Result<OperationResult<Self>> {
        if let Some(seq) = tx.live(&self.owner)? {
            tx.connection
                .prepare_cached("UPDATE nodes SET foretold = ?2 WHERE seq = ?1")?
                .execute((seq, self.end as u8))?;
        }
        Ok(Ok(()))
    }
}

impl Operation for Retire {
    // This request must not overtake the node's earlier writes.
    const PRECEDENCE: Precedence = Precedence::Write;

    fn execute(&self, tx: &Tx<'_>) -> rusqlite::Result<OperationResult<Self>> {
        let Some(seq) = tx.live(&self.owner)? else { return Ok(Ok(0)) };
        tx.connection.prepare_cached(RETIRE)?.execute((seq, LeaseEnd::Stop as u8))?;
        let orphans = orphan(tx, seq, LeaseEnd::Stop)?;
        Ok(Ok(orphans.buffered.len() + orphans.interrupted.len()))
    }
}

pub(crate) const CLAIMS_OF: &str = sql!("
    SELECT j.id, s.token, s.state = " RUNNING ", j.at_most_once OR s.attempts >= j.max_attempts
    FROM job_states s INDEXED BY held JOIN jobs j ON j.seq = s.seq
    WHERE s.state IN (" CLAIMED ", " RUNNING ") AND s.owner = ?1 ORDER BY s.seq");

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
        process: row.get::<_, Option<String>>(5)?.as_deref().map(Into::into),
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
