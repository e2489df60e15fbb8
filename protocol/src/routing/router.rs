//! Ranks the nodes for a routing key: the key's owner first, then the next nodes on the hash ring.

use std::sync::Arc;

use crate::id::NodeId;
use crate::job::queue::HandlerQueue;
use crate::membership::hash_ring::HashRing;
use crate::routing::peers::Peers;

/// The number of nodes that are preferred for a routing key's jobs: the key's owner, and the nodes
/// that its jobs overflow to first. Each of them may have to cache the key's data.
pub const KEY_NODES: usize = 3;

/// A snapshot of the hash ring and of the handlers that each member runs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Router {
    ring: Arc<HashRing>,
    peers: Arc<Peers>,
}

impl Router {
    /// Creates the snapshot of the node that `peers` belongs to.
    pub fn new(ring: Arc<HashRing>, peers: Arc<Peers>) -> Self {
        Self { ring, peers }
    }

    /// Returns the hash ring.
    pub fn ring(&self) -> &Arc<HashRing> {
        &self.ring
    }

    /// Returns the members and their handlers.
    pub fn peers(&self) -> &Arc<Peers> {
        &self.peers
    }

    /// Returns the nodes that should run a routing key's jobs, best first: the first [`KEY_NODES`]
    /// on the hash ring that have the handler and serve the queue.
    pub fn nodes(&self, key: &str, of: &HandlerQueue) -> Vec<&NodeId> {
        let mut nodes = Vec::with_capacity(KEY_NODES);
        while nodes.len() < KEY_NODES
            && let Some(next) = self
                .ring
                .owner_among(key, |node| !nodes.contains(&node) && self.peers.runs(node, of))
        {
            nodes.push(next);
        }
        nodes
    }
}

/// Returns the position of `node` in the result of [`Router::nodes`], or [`KEY_NODES`] if it is absent.
pub fn rank(nodes: &[&NodeId], node: &NodeId) -> usize {
    nodes.iter().position(|it| *it == node).unwrap_or(KEY_NODES)
}
