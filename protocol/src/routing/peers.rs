//! Chooses among the other members that can run a job.

use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::id::{HandlerName, NodeId};
use crate::job::JobSpec;
use crate::job::handlers::HandlerSet;
use crate::job::queue::HandlerQueue;
use crate::sort::OrderBy;

/// A snapshot of the other members that are alive or suspect, and have at least one handler.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Peers {
    me: NodeId,
    here: HandlerSet,
    /// Ordered by name.
    others: Vec<(NodeId, HandlerSet)>,
}

impl Peers {
    /// Creates the snapshot of the node `me`, which runs the handlers `here`.
    pub fn new(
        me: NodeId,
        here: HandlerSet,
        others: impl IntoIterator<Item = (NodeId, HandlerSet)>,
    ) -> Self {
        let mut others: Vec<_> = others.into_iter().filter(|(_, set)| !set.is_empty()).collect();
        others.order_by(|(a, _), (b, _)| a.cmp(b));
        Self { me, here, others }
    }

    /// Returns `true` if no other member runs any handler.
    pub fn is_empty(&self) -> bool {
        self.others.is_empty()
    }

    /// Returns `true` if another member runs the handler in every queue that this node serves.
    pub fn run(&self, handler: &HandlerName) -> bool {
        self.running(handler).next().is_some()
    }

    /// Returns the node that the snapshot belongs to.
    pub fn me(&self) -> &NodeId {
        &self.me
    }

    /// Returns `true` if `node` is another member that has one of this node's handlers.
    pub fn shares_a_handler_with(&self, node: &NodeId) -> bool {
        self.handlers_of(node).is_some_and(|set| self.here.names().any(|name| set.contains(name)))
    }

    /// Returns `true` if `node`, which may be this node, has the handler and serves the queue.
    pub fn runs(&self, node: &NodeId, of: &HandlerQueue) -> bool {
        let set = if *node == self.me { Some(&self.here) } else { self.handlers_of(node) };
        set.is_some_and(|set| set.runs_in(of))
    }

    /// Returns `true` if another member has one of this node's handlers, in any queue.
    pub fn share_a_handler(&self) -> bool {
        self.others.iter().any(|(_, set)| self.here.names().any(|handler| set.contains(handler)))
    }

    /// Returns the handlers of this node that another member runs too.
    pub fn shared_handlers(&self) -> impl Iterator<Item = &HandlerName> {
        self.here.names().filter(|handler| self.run(handler))
    }

    /// Returns the member that should run a job instead of this node. Returns `None` if the job is
    /// pinned.
    ///
    /// The members are arranged in a cycle whose order depends on the job's id, and the member
    /// after this node is chosen. Every node derives the same cycle, so a job that keeps being
    /// passed on visits all members before it visits any twice.
    pub fn successor(&self, job: &JobSpec) -> Option<&NodeId> {
        let position = |node: &NodeId| rank(node, job.id.as_bytes());
        let own = position(&self.me);
        let others = self.others.iter().filter(|(_, set)| !job.pinned && set.runs(job));
        others.map(|(node, _)| node).min_by_key(|node| position(node).wrapping_sub(own))
    }

    /// Returns up to `max` members that run the handler. The sample is stable, differs from node to
    /// node, and does not follow the members' names, which may encode a rack or a zone.
    pub fn sample(&self, handler: &HandlerName, max: usize) -> Vec<&NodeId> {
        let mut sample: Vec<&NodeId> = self.running(handler).collect();
        sample.order_by_cached_key(|node| rank(node, self.me.as_str().as_bytes()));
        sample.truncate(max);
        sample
    }

    /// Returns the other members that have the handler and serve the queue.
    pub fn serving(&self, of: HandlerQueue) -> impl Iterator<Item = &NodeId> {
        self.others.iter().filter(move |(_, set)| set.runs_in(&of)).map(|(node, _)| node)
    }

    fn handlers_of(&self, node: &NodeId) -> Option<&HandlerSet> {
        let at = self.others.binary_search_by(|(other, _)| other.cmp(node)).ok()?;
        Some(&self.others[at].1)
    }

    /// Returns the members that could run all of this node's jobs of `handler`.
    fn running(&self, handler: &HandlerName) -> impl Iterator<Item = &NodeId> {
        let runs = |set: &HandlerSet| set.contains(handler) && set.serves_queues_of(&self.here);
        self.others.iter().filter(move |(_, set)| runs(set)).map(|(node, _)| node)
    }
}

fn rank(node: &NodeId, salt: &[u8]) -> u64 {
    xxh3_64_with_seed(node.as_str().as_bytes(), xxh3_64_with_seed(salt, 0))
}

#[cfg(test)]
mod tests {

    use std::collections::BTreeSet;

    use super::*;
    use crate::dispatch::deque::fixtures::{handlers, node, spec};

    const NAMES: [&str; 5] = ["a", "b", "c", "d", "e"];

    fn view_of(me: &str) -> Peers {
        let others = NAMES.into_iter().filter(|name| *name != me);
        let others = others.map(|name| (node(name), handlers(&["digest"])));
        let other_handler = (node("z"), handlers(&["mail"]));
        Peers::new(node(me), handlers(&["digest"]), others.chain([other_handler]))
    }

    #[test]
    fn repeatedly_forwarded_job_visits_every_member_in_turn() {
        let mut first_choices = BTreeSet::new();
        for job in (0..50).map(spec) {
            let mut path = vec![node("a")];
            while path.len() <= NAMES.len() {
                let view = view_of(path[path.len() - 1].as_str());
                path.push(view.successor(&job).unwrap().clone());
            }
            first_choices.insert(path[1].clone());
            assert_eq!(path.pop(), Some(node("a")));
            path.sort();
            assert_eq!(path, NAMES.map(node));
        }
        assert_eq!(first_choices.len(), NAMES.len() - 1);
        assert_eq!(view_of("a").successor(&JobSpec { pinned: true, ..spec(0) }), None);
    }
}
