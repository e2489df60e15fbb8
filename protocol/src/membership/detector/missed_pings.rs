//! Finds the members that leave this node's pings unanswered.
//!
//! Such a member still counts as alive if it answers indirect probes or TCP pings, but the hints
//! that this node sends it by datagram do not arrive.

use std::collections::BTreeSet;

use indexmap::IndexMap;

use crate::id::{Generation, NodeId, Owner};
use crate::sort::CollectOrdered;

/// The number of consecutive unanswered pings after which a member counts as silent. With 10 %
/// datagram loss, that happens to one probe in 4,000.
const SILENT_PINGS: u32 = 5;

/// The number of consecutive unanswered pings for each member.
#[derive(Debug, Default)]
pub(super) struct MissedPings {
    misses: IndexMap<NodeId, (Generation, u32)>,
    has_changed: bool,
}

impl MissedPings {
    pub(super) fn missed(&mut self, node: &NodeId, generation: Generation) {
        let known = self.misses.get(node).filter(|(of, _)| *of == generation);
        let misses = known.map_or(1, |(_, misses)| misses.saturating_add(1));
        self.misses.insert(node.clone(), (generation, misses));
        self.has_changed |= misses == SILENT_PINGS;
    }

    pub(super) fn forget(&mut self, node: &NodeId) {
        self.has_changed |=
            self.misses.swap_remove(node).is_some_and(|(_, misses)| misses >= SILENT_PINGS);
    }

    pub(super) fn take_change(&mut self) -> Option<BTreeSet<Owner>> {
        std::mem::take(&mut self.has_changed).then(|| {
            let silent = self.misses.iter().filter(|(_, (_, misses))| *misses >= SILENT_PINGS);
            silent
                .map(|(node, &(generation, _))| Owner { node: node.clone(), generation })
                .collect_ordered()
        })
    }
}
