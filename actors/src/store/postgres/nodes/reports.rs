//! Writes and lists the nodes' reports, and marks leases for a drain.

use std::time::Duration;

use actix_rt::time::Instant;
use meshwork_protocol::id::{Generation, NodeId, Owner};
use meshwork_protocol::store::nodes::recovery::LeaseEnd;
use meshwork_protocol::store::nodes::reports::{
    CRASH_LISTED_MS, CheckWrites, DEPARTED_KEPT, ForgetNodes, ListCrashed,
};
use meshwork_protocol::store::{
    ListNodes, NodeRow, NodeStatus, RequestDrain, StoreResult, WriteReport,
};
use tokio_postgres::Row;

use crate::store::postgres::connection::PgConnection;
use crate::store::postgres::query::{Planning, Query, query};
use crate::store::postgres::read::Read;
use crate::store::postgres::rows::{RowError, millis, number, unsigned};
use crate::store::postgres::session::{AccessMode, PgSession};
use crate::store::postgres::task::Task;

/// How long a store counts as unable to write after the server has reported a full disk. Small
/// writes may succeed even on a full disk, so a success does not end this period. The period is
/// long enough for nodes to retry the results that they could not record.
const DISK_FULL_FOR: Duration = Duration::from_secs(15);

const WRITE: &str = "
    INSERT INTO meshwork.node_reports (node, generation, reported_ms, report)
    SELECT n.seq, n.generation, meshwork.unix_ms(), $3 FROM meshwork.nodes n
    WHERE n.id = $1 AND n.generation = $2 AND NOT n.reaped
    ON CONFLICT (node) DO UPDATE
    SET generation = excluded.generation, reported_ms = excluded.reported_ms, report = excluded.report";
const MARK: &str =
    "UPDATE meshwork.nodes SET must_drain = true WHERE id = $1 AND NOT reaped RETURNING 1";
const LIST: &str = "
    SELECT n.id, n.generation, n.slots, n.renewed_ms, n.must_drain, n.foretold, r.reported_ms, r.report,
        (SELECT meshwork.unix_ms())
    FROM meshwork.nodes n LEFT JOIN LATERAL (
        SELECT * FROM meshwork.node_reports r WHERE r.node = n.seq AND r.generation = n.generation OFFSET 0
    ) r ON true
    WHERE NOT n.reaped ORDER BY n.id";
const CRASHED: &str = "
    SELECT id FROM (SELECT * FROM meshwork.nodes WHERE departed_ms > (SELECT meshwork.unix_ms() - $2) OFFSET 0) n
    WHERE foretold <> $1 AND abs(renewed_ms - (SELECT meshwork.unix_ms())) < $2 ORDER BY id";
const ALLOW_SCANS: &str = "SELECT set_config('enable_seqscan', 'on', true)";
/// Deletes departed nodes that nothing refers to. All tables are checked in one snapshot, because a
/// concurrent transaction can copy a reference to a node from an old row into a new one.
const FORGET: &str = "
    WITH forgotten AS (
        DELETE FROM meshwork.nodes n
        WHERE n.reaped AND n.generation > 0 AND n.seq <> {ANY_NODE} AND n.renewed_ms <= (SELECT meshwork.unix_ms() - $1)
            AND n.seq NOT IN (SELECT unnest(ARRAY(
                SELECT unnest(ARRAY[affinity, coalesce(owner, affinity)]) FROM (SELECT DISTINCT affinity, owner FROM meshwork.job_states) s
                UNION SELECT DISTINCT answered_by FROM meshwork.jobs WHERE answered_ms IS NOT NULL
                UNION SELECT DISTINCT node FROM meshwork.attempt_errors
                UNION SELECT node FROM meshwork.handler_defaults
            )))
        RETURNING n.seq
    ),
    reports AS (DELETE FROM meshwork.node_reports WHERE node = ANY (ARRAY(SELECT seq FROM forgotten)))
    SELECT 1 FROM forgotten";

impl Task for ForgetNodes {
    async fn run(&self, session: &mut PgSession, deadline: Instant) -> StoreResult<usize> {
        let forget = async |conn: &PgConnection| {
            let rows =
                conn.commit(&[query!(ALLOW_SCANS), query!(FORGET, millis(DEPARTED_KEPT))]).await?;
            Ok(rows.last().map_or(0, Vec::len))
        };
        session.transact(AccessMode::Idempotent, deadline, forget).await
    }
}

impl Task for WriteReport {
    async fn run(&self, session: &mut PgSession, deadline: Instant) -> StoreResult<()> {
        let (name, generation) = (self.owner.node.as_str(), number(self.owner.generation.0));
        let write = async |conn: &PgConnection| {
            conn.commit(&[query!(WRITE, name, generation, self.report.as_str())]).await.map(drop)
        };
        session.transact(AccessMode::Idempotent, deadline, write).await
    }
}

impl Task for RequestDrain {
    async fn run(&self, session: &mut PgSession, deadline: Instant) -> StoreResult<bool> {
        let mark = async |conn: &PgConnection| {
            let marked = conn.commit(&[query!(MARK, self.node.as_str())]).await?;
            Ok(marked.iter().any(|rows| !rows.is_empty()))
        };
        // Do not retry: if the node has restarted in the meantime, a retry would drain it again.
        session.transact(AccessMode::Once, deadline, mark).await
    }
}

impl Read for ListNodes {
    const PLANNING: Planning = Planning::Once;

    fn query(&self) -> Query<'_> {
        query!(LIST)
    }

    fn response(&self, rows: &[Row]) -> Result<Vec<NodeStatus>, RowError> {
        rows.iter().map(status).collect()
    }
}

impl Read for ListCrashed {
    fn query(&self) -> Query<'_> {
        query!(CRASHED, LeaseEnd::Stop as i16, number(CRASH_LISTED_MS))
    }

    fn response(&self, rows: &[Row]) -> Result<Vec<NodeId>, RowError> {
        rows.iter().map(|row| Ok(NodeId::new(row.try_get::<_, &str>(0)?)?)).collect()
    }
}

fn status(row: &Row) -> Result<NodeStatus, RowError> {
    let node = NodeId::new(row.try_get::<_, &str>(0)?)?;
    let reported_ms = row.try_get::<_, Option<i64>>(6)?.map(unsigned).transpose()?;
    let read = NodeRow {
        owner: Owner { node, generation: Generation(unsigned(row.try_get(1)?)?) },
        slots: u32::try_from(row.try_get::<_, i64>(2)?)?,
        renewed_ms: unsigned(row.try_get(3)?)?,
        is_drain_requested: row.try_get(4)?,
        declared_end: LeaseEnd::from_number(u8::try_from(row.try_get::<_, i16>(5)?)?),
        report: reported_ms.zip(row.try_get(7)?),
    };
    Ok(read.status(unsigned(row.try_get(8)?)?))
}

impl Task for CheckWrites {
    async fn run(&self, session: &mut PgSession, _: Instant) -> StoreResult<()> {
        let full_at = session.database.state().disk_full_at;
        match full_at.filter(|at| at.elapsed() < DISK_FULL_FOR) {
            Some(_) => Err(session.database.failed("the server's disk is full; free some space")),
            None => Ok(()),
        }
    }
}
