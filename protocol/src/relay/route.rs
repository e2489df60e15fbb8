//! Chooses between the network and the store for a hint to a node.

use crate::id::NodeId;
use crate::member::links::Links;
use crate::wire::datagram::DatagramBody;
use crate::wire::hint::Hint;

/// Returns whether to send `body` through the store when datagrams cannot reach `node`.
pub fn is_relayed(links: &Links, node: &NodeId, body: &DatagramBody) -> bool {
    match body {
        // An unlinked node needs neither of these: it cannot steal, and it explicitly watches the
        // jobs that it awaits.
        DatagramBody::SurplusHint { .. } | DatagramBody::Finished { .. } => false,
        // Relay a nudge only to a node that is known to be live, because a job's affinity can name
        // a node that is gone.
        DatagramBody::Nudge(_) => links.is_unlinked(node),
        _ => true,
    }
}

/// Returns the datagram that has the same effect as `hint`.
pub fn as_body(hint: Hint) -> Option<DatagramBody> {
    match hint {
        Hint::Nudge(nudge) => Some(DatagramBody::Nudge(nudge)),
        Hint::Cancelled => Some(DatagramBody::Cancelled),
        Hint::Finished(jobs) => Some(DatagramBody::Finished { jobs }),
        Hint::Watch(_) | Hint::Parcels => None,
    }
}
