//! Writes and lists the nodes' reports, and records requests that a node should drain.

use meshwork_protocol::id::{Generation, NodeId, Owner};
use meshwork_protocol::store::nodes::recovery::LeaseEnd;
use meshwork_protocol::store::nodes::reports::{
    CRASH_LISTED_MS, CheckWrites, DEPARTED_KEPT, ForgetNodes, ListCrashed,
};
use meshwork_protocol::store::{ListNodes, NodeRow, RequestDrain, WriteReport};

use crate::store::sqlite::columns::{name, number, unsigned};
use crate::store::sqlite::database::Tx;
use crate::store::sqlite::operation::{Operation, OperationResult, Precedence};

const LIST: &str = "
    SELECT n.id, n.generation, n.slots, n.renewed_ms, n.must_drain, n.foretold, r.reported_ms, r.report
    FROM nodes n INDEXED BY meshwork_live_nodes LEFT JOIN node_reports r ON r.node = n.seq
    WHERE n.reaped = 0 ORDER BY n.id";
const CRASHED: &str = "
    SELECT id FROM nodes INDEXED BY meshwork_departed_nodes
    WHERE reaped = 1 AND generation > 0 AND foretold <> ?1 AND renewed_ms > ?2 - ?3 AND renewed_ms < ?2 + ?3
    ORDER BY id";
const FORGET: &str = "
    DELETE FROM nodes WHERE reaped = 1 AND generation > 0 AND renewed_ms <= ?1 AND seq NOT IN (
        SELECT affinity FROM job_states UNION SELECT owner FROM job_states WHERE owner <> affinity
        UNION SELECT node FROM attempt_errors UNION SELECT node FROM handler_defaults
    )";

impl Operation for ForgetNodes {
    const PRECEDENCE: Precedence = Precedence::Write;

    fn execute(&self, tx: &Tx<'_>) -> rusqlite::Result<OperationResult<Self>> {
        let until_ms = number(tx.now.unix_ms) - number(DEPARTED_KEPT.as_secs() * 1_000);
        tx.forget_node_seqs();
        tx.connection.prepare_cached(FORGET)?.execute([until_ms]).map(Ok)
    }
}

impl Operation for WriteReport {
    const PRECEDENCE: Precedence = Precedence::Write;

    fn execute(&self, tx: &Tx<'_>) -> rusqlite::Result<OperationResult<Self>> {
        if let Some(node) = tx.live(&self.owner)? {
            tx.connection
                .prepare_cached("REPLACE INTO node_reports VALUES (?1, ?2, ?3)")?
                .execute((node, number(tx.now.unix_ms), &self.report))?;
        }
        Ok(Ok(()))
    }
}

impl Operation for RequestDrain {
    const PRECEDENCE: Precedence = Precedence::Write;

    fn execute(&self, tx: &Tx<'_>) -> rusqlite::Result<OperationResult<Self>> {
        let sql = "UPDATE nodes SET must_drain = 1 WHERE id = ?1 AND reaped = 0";
        Ok(Ok(tx.connection.prepare_cached(sql)?.execute([self.node.as_str()])? > 0))
    }
}

/// This check always succeeds. All requests share one thread and the same transactions, so a write
/// failure already makes other requests fail.
impl Operation for CheckWrites {
    const PRECEDENCE: Precedence = Precedence::Read;

    fn execute(&self, _: &Tx<'_>) -> rusqlite::Result<OperationResult<Self>> {
        Ok(Ok(()))
    }
}

impl Operation for ListNodes {
    const PRECEDENCE: Precedence = Precedence::Read;

    fn execute(&self, tx: &Tx<'_>) -> rusqlite::Result<OperationResult<Self>> {
        let mut list = tx.connection.prepare_cached(LIST)?;
        let nodes = list.query_map([], |row| {
            let (node, generation) = (name(row, 0, NodeId::new)?, Generation(unsigned(row, 1)?));
            let report = match row.get_ref(7)?.as_str_or_null()? {
                Some(json) => Some((unsigned(row, 6)?, json)),
                None => None,
            };
            let row = NodeRow {
                owner: Owner { node, generation },
                slots: row.get(2)?,
                renewed_ms: unsigned(row, 3)?,
                is_drain_requested: row.get(4)?,
                declared_end: LeaseEnd::from_number(row.get(5)?),
                report,
            };
            Ok(row.status(tx.now.unix_ms))
        })?;
        nodes.collect::<Result<_, _>>().map(Ok)
    }
}

impl Operation for ListCrashed {
    const PRECEDENCE: Precedence = Precedence::Read;

    fn execute(&self, tx: &Tx<'_>) -> rusqlite::Result<OperationResult<Self>> {
        let mut list = tx.connection.prepare_cached(CRASHED)?;
        let recent = (LeaseEnd::Stop as u8, number(tx.now.unix_ms), number(CRASH_LISTED_MS));
        list.query_map(recent, |row| name(row, 0, NodeId::new))?.collect::<Result<_, _>>().map(Ok)
    }
}
