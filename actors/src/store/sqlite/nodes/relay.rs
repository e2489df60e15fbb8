//! Stores the parcels that processes send, and hands them to their receivers. SQLite has no
//! notifications, so hints are dropped.

use meshwork_protocol::id::NodeId;
use meshwork_protocol::store::nodes::relay::{
    PARCEL_KEPT_MS, PARCEL_RETURN_MS, SendHints, StoredParcel, SwapParcels, batch_len,
};
use rusqlite::Row;

use crate::store::sqlite::columns::{name, number};
use crate::store::sqlite::database::{Database, Tx};
use crate::store::sqlite::operation::{Operation, OperationResult, Precedence};

const ANY: &str = "SELECT 1 FROM meshwork_parcels LIMIT 1";
const EXPIRE: &str = "DELETE FROM meshwork_parcels WHERE abs(?1 - at_ms) >= ?2";
const POST: &str = "INSERT INTO meshwork_parcels VALUES (?1, ?2, ?3, ?4, ?5)";
const FIND: &str = "
    SELECT rowid, length(payload) FROM meshwork_parcels
    WHERE receiver = ?1 OR sender = ?1 AND abs(?2 - at_ms) >= ?3 ORDER BY sender, nth";
const TAKE: &str =
    "DELETE FROM meshwork_parcels WHERE rowid = ?1 RETURNING sender, receiver, payload";

fn parcel(row: &Row<'_>) -> rusqlite::Result<StoredParcel> {
    let (from, to) = (name(row, 0, NodeId::new)?, name(row, 1, NodeId::new)?);
    Ok(StoredParcel { from, to, payload: row.get(2)? })
}

impl Operation for SendHints {
    const PRECEDENCE: Precedence = Precedence::Read;

    fn execute(&self, _: &Tx<'_>) -> rusqlite::Result<OperationResult<Self>> {
        Ok(Ok(false))
    }
}

impl Operation for SwapParcels {
    const PRECEDENCE: Precedence = Precedence::Write;

    fn units(&self) -> usize {
        1 + self.outgoing.iter().map(|it| 1 + it.1.len() / 1_024).sum::<usize>()
    }

    fn idle_response(&self, database: &Database) -> Option<Vec<StoredParcel>> {
        (self.outgoing.is_empty() && matches!(database.exists(ANY), Ok(false))).then(Vec::new)
    }

    fn execute(&self, tx: &Tx<'_>) -> rusqlite::Result<OperationResult<Self>> {
        let (me, now_ms) = (self.node.as_str(), number(tx.now.monotonic_ms));
        let prepare = |sql| tx.connection.prepare_cached(sql);
        prepare(EXPIRE)?.execute([now_ms, number(PARCEL_KEPT_MS)])?;
        for (nth, (to, payload)) in (self.first..).zip(&self.outgoing) {
            prepare(POST)?.execute((me, nth, to.as_str(), now_ms, payload))?;
        }
        let found: Vec<(i64, u32)> = prepare(FIND)?
            .query_map((me, now_ms, number(PARCEL_RETURN_MS)), |row| {
                Ok((row.get(0)?, row.get(1)?))
            })?
            .collect::<rusqlite::Result<_>>()?;
        let mut parcels = Vec::new();
        for (rowid, _) in &found[..batch_len(found.iter().map(|it| it.1 as usize))] {
            parcels.push(prepare(TAKE)?.query_row([*rowid], parcel)?);
        }
        Ok(Ok(parcels))
    }
}
