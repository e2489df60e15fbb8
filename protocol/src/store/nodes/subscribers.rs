//! The list of the processes that subscribe to topics or actors, through which a new node finds them.

use crate::id::NodeId;
use crate::store::request::Request;

/// The age at which an entry is deleted. Its process has then missed two renewals.
pub const SUBSCRIBER_KEPT_MS: u64 = 30_000;

/// Enters, renews or withdraws one process, and returns the others, sorted by name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListSubscribers {
    /// The node or client.
    pub name: NodeId,
    /// Whether it subscribes to any topic or actor.
    pub subscribes: bool,
}

impl Request for ListSubscribers {
    type Response = Vec<NodeId>;
}
