//! Keeps the present members and the unlinked nodes on the hash ring, so that all live nodes agree
//! on the owner of a key.

use std::sync::Arc;

use super::hash_ring::HashRing;
use crate::id::NodeId;
use crate::links::Links;
use crate::membership::MembershipEvent;
use crate::sorted::SortedSet;

/// The nodes that belong on the ring: present members and unlinked nodes.
#[derive(Debug, Default)]
pub struct RingMembers {
    present: SortedSet<NodeId>,
    links: Arc<Links>,
}

impl RingMembers {
    /// Returns the ring after a membership event, if it differs.
    pub fn apply(&mut self, ring: &HashRing, event: &MembershipEvent) -> Option<HashRing> {
        let node = &event.member.id;
        if event.member.is_present() {
            self.present.insert(node.clone());
        } else {
            self.present.remove(node);
        }
        if self.links.is_unlinked(node) { None } else { ring.apply(event) }
    }

    /// Returns the ring after the links have changed, if it differs.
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
