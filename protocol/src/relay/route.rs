//! Chooses between the network and the store for a hint to a node.

use crate::hint::Hint;
use crate::id::NodeId;
use crate::links::Links;
use crate::wire::datagram::Body;

/// Returns whether to send `body` through the store when datagrams cannot reach `node`.
pub fn is_relayed(links: &Links, node: &NodeId, body: &Body) -> bool {
    match body {
        // Neither is useful: stealing needs a link, and an unlinked node explicitly watches the
        // jobs that it awaits.
        Body::SurplusHint { .. } | Body::Finished { .. } => false,
        // The affinity of a job may name a node that is gone.
        Body::Nudge { .. } => links.is_unlinked(node),
        _ => true,
    }
}

/// Returns the datagram that has the same effect as `hint`.
pub fn as_body(hint: Hint) -> Option<Body> {
    match hint {
        Hint::Nudge(priority, due_in_ms) => Some(Body::Nudge { priority, due_in_ms }),
        Hint::Cancelled => Some(Body::Cancelled),
        Hint::Finished(jobs) => Some(Body::Finished { jobs }),
        Hint::Watch(_) | Hint::Parcels => None,
    }
}
