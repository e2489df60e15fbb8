//! Batches nudges, which notify a peer that the store has jobs for it. Jobs that arrive close
//! together share one nudge.

use std::collections::VecDeque;

use indexmap::IndexMap;

use crate::dispatch::bounds::NUDGE_PAUSE;
use crate::id::NodeId;
use crate::time::Instant;
use crate::wire::nudge::Nudge;

/// The peers that were nudged less than [`NUDGE_PAUSE`] ago. The first nudge to a peer is sent at
/// once. Nudges during the pause are merged into at most two. The merged nudges are sent when the
/// pause ends, and start a new pause.
#[derive(Clone, Debug, Default)]
pub(super) struct Nudges {
    /// For each peer, one pending nudge for due jobs and one for delayed jobs. Merging the two
    /// would lose the due time of the delayed jobs.
    pausing: IndexMap<NodeId, [Option<Nudge>; 2]>,
    /// The time at which each peer can be nudged again. The queue is sorted, because the delay is
    /// always the same.
    ends: VecDeque<(Instant, NodeId)>,
}

impl Nudges {
    /// Records that the store has jobs for `node`. Returns whether to nudge it now.
    pub(super) fn cause(&mut self, now: Instant, node: &NodeId, nudge: Nudge) -> bool {
        if let Some(pending) = self.pausing.get_mut(node) {
            let again = &mut pending[usize::from(!nudge.due_in.is_zero())];
            *again = Some(again.map_or(nudge, |again| again.and(nudge)));
            return false;
        }
        self.pause(now, node.clone());
        true
    }

    /// Returns the earliest time at which a recently nudged peer can be nudged again.
    pub(super) fn next_deadline(&self) -> Option<Instant> {
        self.ends.front().map(|(end, _)| *end)
    }

    /// Returns the pending nudges for the peers that can now be nudged again.
    pub(super) fn handle_timeout(&mut self, now: Instant) -> Vec<(NodeId, Nudge)> {
        let mut nudged = Vec::new();
        while let Some((_, node)) = self.ends.pop_front_if(|(end, _)| *end <= now) {
            let pending = self.pausing.swap_remove(&node).unwrap_or_default();
            nudged.extend(pending.into_iter().flatten().map(|nudge| (node.clone(), nudge)));
            if pending.iter().any(Option::is_some) {
                self.pause(now, node);
            }
        }
        nudged
    }

    fn pause(&mut self, now: Instant, node: NodeId) {
        self.pausing.insert(node.clone(), [None; 2]);
        self.ends.push_back((now + NUDGE_PAUSE, node));
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::dispatch::deque::fixtures::{at_ms, node};

    #[test]
    fn throttled_nudges_are_merged_into_one_for_due_jobs_and_one_for_delayed_jobs() {
        let mut nudges = Nudges::default();
        let [a, b] = ["a", "b"].map(node);
        let nudge = Nudge::now;
        assert!(nudges.cause(at_ms(10), &a, nudge(0)));
        let later = Nudge { priority: 5, due_in: Duration::from_secs(1) };
        assert!(!nudges.cause(at_ms(10), &a, later) && !nudges.cause(at_ms(11), &a, nudge(-3)));
        assert!(nudges.cause(at_ms(11), &b, nudge(0)));
        assert_eq!(nudges.next_deadline(), Some(at_ms(12)));
        assert_eq!(nudges.handle_timeout(at_ms(11)), []);
        assert_eq!(nudges.handle_timeout(at_ms(12)), [(a.clone(), nudge(-3)), (a.clone(), later)]);
        assert!(!nudges.cause(at_ms(12), &a, later), "the second nudge has its pause as well");
        assert_eq!(nudges.handle_timeout(at_ms(13)), [], "there was no cause for b");
        assert!(nudges.cause(at_ms(13), &b, nudge(0)));
        assert_eq!(nudges.handle_timeout(at_ms(20)), [(a, later)]);
        assert_eq!(nudges.handle_timeout(at_ms(30)), []);
        assert_eq!(nudges.next_deadline(), None);
    }
}
