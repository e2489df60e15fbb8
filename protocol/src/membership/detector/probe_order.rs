//! Determines the order in which members are probed.

use crate::id::NodeId;

/// The alive and suspected members in random order. Each is probed once, and then the order is
/// shuffled again.
#[derive(Debug, Default)]
pub(super) struct ProbeOrder {
    order: Vec<NodeId>,
    next: usize,
}

impl ProbeOrder {
    /// Inserts a new member at a random position among those still to be probed.
    pub(super) fn insert(&mut self, rng: &mut fastrand::Rng, id: NodeId) {
        let at = rng.usize(self.next..=self.order.len());
        self.order.insert(at, id);
    }

    pub(super) fn remove(&mut self, id: &NodeId) {
        if let Some(at) = self.order.iter().position(|other| other == id) {
            self.order.remove(at);
            if at < self.next {
                self.next -= 1;
            }
        }
    }

    /// Returns a random member that is alive or suspected.
    pub(super) fn any(&self, rng: &mut fastrand::Rng) -> Option<NodeId> {
        rng.choice(&self.order).cloned()
    }

    pub(super) fn advance(&mut self, rng: &mut fastrand::Rng) -> Option<NodeId> {
        if self.next == self.order.len() {
            rng.shuffle(&mut self.order);
            self.next = 0;
        }
        let id = self.order.get(self.next)?.clone();
        self.next += 1;
        Some(id)
    }
}
