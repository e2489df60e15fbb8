//! A connection's cache of queue data, which is kept between transactions.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use meshwork_protocol::store::HandlerQueue;
use meshwork_protocol::store::limits::gates::Rules;

/// The seqs of a handler's row for one queue (`seq`) and for the default queue (`handler`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct LaneSeqs {
    pub(crate) seq: i64,
    pub(crate) handler: i64,
}

/// The cached queue data. A rollback clears it, because the transaction may have changed the data.
#[derive(Default)]
pub(crate) struct QueueCache {
    /// The handlers' rows for non-default queues. These rows are never removed.
    pub(crate) rows: HashMap<HandlerQueue, i64>,
    /// The claimable lanes of each handler set, in ascending order.
    pub(crate) sets: HashMap<i64, Arc<[LaneSeqs]>>,
    pub(crate) paused: HashSet<String>,
    /// The rules of mesh-wide limits, or `None` if claims can ignore limits.
    pub(crate) limits: Option<Arc<Rules>>,
    /// The store's change counter when `sets`, `paused` and `limits` were read.
    pub(crate) as_of: Option<i64>,
}
