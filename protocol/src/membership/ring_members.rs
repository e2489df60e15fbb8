//! Decides which nodes are on the hash ring. Unlinked nodes are included along with the alive and
//! suspected members, so that all live nodes agree on the owner of a routing key.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::hash_ring::HashRing;
use crate::id::NodeId;
use crate::member::links::Links;
use crate::membership::MembershipEvent;

/// The nodes that belong on the hash ring: alive or suspected members, and unlinked nodes.
#[derive(Debug, Default)]
pub struct RingMembers {
    present: BTreeSet<NodeId>,
    links: Arc<Links>,
}

impl RingMembers {
    /// Applies a membership event, and returns the new hash ring, or `None` if the ring is
    /// unchanged.
    pub fn apply(&mut self, ring: &HashRing, event: &MembershipEvent) -> Option<HashRing> {
        let node = &event.member.id;
        if event.member.is_present() {
            self.present.insert(node.clone());
        } else {
            self.present.remove(node);
        }
        if self.links.is_unlinked(node) { None } else { ring.apply(event) }
    }

    /// Updates the set of unlinked nodes, and returns the new hash ring, or `None` if the ring is
    /// unchanged.
    pub fn set_links(&mut self, ring: &HashRing, links: Arc<Links>) -> Option<HashRing> {
        let before = std::mem::replace(&mut self.links, links);
        let mut next: Option<HashRing> = None;
        for (node, _) in before.unlinked().chain(self.links.unlinked()) {
            let ring = next.as_ref().unwrap_or(ring);
            let belongs = self.present.contains(node) || self.links.is_unlinked(node);
            if belongs != ring.contains(node) {
                next =
                    Some(if belongs { ring.with_member(node) } else { ring.without_member(node) });
            }
        }
        next
    }
}
