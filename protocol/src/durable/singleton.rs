//! Decides when a node may take over a singleton.

use serde::{Deserialize, Serialize};

use crate::id::{Generation, NodeId, Owner};
use crate::store::LeaseRow;

/// The stored record of a singleton. It is replaced by a compare-and-set.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Holder {
    /// The lease under which the actor runs, unless its node has released it.
    pub lease: Option<(NodeId, Generation)>,
    /// The fencing token of the latest start.
    pub token: u64,
}

impl Holder {
    /// Returns the record under which `me` may start the actor, if it may.
    ///
    /// `lease` is the newest lease of the holder's node, read after this record. The token is at least
    /// the time, so it also grows if the database has lost the latest record.
    pub fn succeed(&self, me: &Owner, lease: Option<&LeaseRow>, unix_ms: u64) -> Option<Self> {
        let is_held = self.lease.as_ref().zip(lease).is_some_and(|((_, generation), lease)| {
            lease.owner.generation == *generation && !lease.reaped && lease.owner != *me
        });
        let token = self.token.saturating_add(1).max(unix_ms);
        (!is_held).then(|| Self { lease: Some((me.node.clone(), me.generation)), token })
    }
}
