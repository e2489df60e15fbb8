//! The events that the dispatcher forwards to the host of durable actors. The host itself claims
//! and runs the actors' messages.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::notice::Notice;
use super::roles::Roles;
use crate::id::NodeId;
use crate::job::JobSpec;
use crate::job::handlers::HandlerSet;
use crate::membership::hash_ring::{HashRing, VIRTUAL_NODES};
use crate::routing::peers::Peers;
use crate::routing::router::Router;
use crate::wire::nudge::Nudge;

/// A node's view of the other members.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MeshView {
    /// The hash ring, and the handlers of each member.
    pub router: Arc<Router>,
    /// The members' roles.
    pub roles: Roles,
}

impl MeshView {
    /// Returns the view of a node that knows no other member.
    pub fn alone(me: &NodeId, here: &HandlerSet) -> Self {
        let peers = Peers::new(me.clone(), here.clone(), []);
        let router = Arc::new(Router::new(Arc::new(HashRing::new(VIRTUAL_NODES)), Arc::new(peers)));
        Self { router, roles: Roles::new(me.clone(), here, &BTreeMap::new()) }
    }
}

/// An event that the dispatcher forwards to the host of durable actors.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum HostEvent {
    /// The members or the hash ring have changed.
    Mesh(MeshView),
    /// The store may have jobs for this node, of any handler.
    Nudge(Nudge),
    /// The store has sent a notification.
    Notice(Notice),
    /// This node has stored a due message for an actor. Contains the message and the node that
    /// should handle it.
    Stored(Arc<JobSpec>, NodeId),
}
