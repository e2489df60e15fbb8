//! Converts between the records of schedules and the store's rows.

use std::collections::BTreeSet;

use meshwork_actors::store::messages::StoreHandle;
use meshwork_protocol::id::NodeId;
use meshwork_protocol::schedule::Record;
use meshwork_protocol::store::{Leases, ScheduleRow, StoreResult, SwapSchedule};

/// Returns the record of a row, unless a later release or a person has made it unreadable.
pub(super) fn decode(row: &ScheduleRow) -> Option<Record> {
    serde_json::from_str(&row.record).ok()
}

/// Returns the edit that replaces the version `expected` with `record`, or removes it.
pub(super) fn edit(key: String, expected: Option<i64>, record: Option<&Record>) -> SwapSchedule {
    let encode = |record| serde_json::to_string(record).expect("a record has only JSON types");
    let (version, record) = (fastrand::i64(1..), record.map(encode));
    SwapSchedule { key, expected, version, record, is_edit: true, insert: None }
}

/// Returns the nodes that hold a lease.
pub(super) async fn live_nodes(store: &StoreHandle) -> StoreResult<BTreeSet<NodeId>> {
    Ok(store.call(Leases).await?.into_iter().map(|lease| lease.owner.node).collect())
}
