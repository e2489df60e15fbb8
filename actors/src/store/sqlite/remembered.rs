//! A connection's cache of queue data, which is kept between transactions.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use meshwork_protocol::store::HandlerQueue;
use meshwork_protocol::store::gates::Rules;

/// The row of a handler for one of its queues, and the one that it has for the default queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct InQueue {
    pub(super) seq: i64,
    pub(super) handler: i64,
}

/// What is remembered of them. Emptied when a transaction is undone, since it may have changed them.
#[derive(Default)]
pub(super) struct Queues {
    /// Rows for other queues than the default one, which are never removed.
    pub(super) rows: HashMap<HandlerQueue, i64>,
    /// Of each set, the rows that may be claimed of, ascending.
    pub(super) sets: HashMap<i64, Arc<[InQueue]>>,
    pub(super) paused: HashSet<String>,
    /// The rules of mesh-wide limits, if claims have anything to do for them.
    pub(super) limits: Option<Arc<Rules>>,
    /// The changes that the store had counted when the last three were read.
    pub(super) as_of: Option<i64>,
}
