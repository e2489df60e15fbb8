//! The store's list of the processes that subscribe to topics or actors. A starting node reads the
//! list to find its subscribers.

use crate::id::NodeId;
use crate::store::request::Request;

/// The time without a renewal after which a subscriber is removed from the list. The subscriber has
/// then missed two renewals.
pub const SUBSCRIBER_KEPT_MS: u64 = 30_000;

/// Adds or renews one process in the list of subscribers, or removes it. Returns the other
/// subscribers, sorted by name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListSubscribers {
    /// The node or client.
    pub name: NodeId,
    /// Whether the process subscribes to any topic or actor. If not, it is removed from the list.
    pub subscribes: bool,
}

impl Request for ListSubscribers {
    type Response = Vec<NodeId>;
}
