//! Tracks which handlers this node and each present member can run.
//!
//! A member's record identifies its set of handlers by a hash, the *digest*. The set is read from
//! the store once and cached while any member uses it. Until its set has been read, a member counts
//! as having no handlers. A node that might be unable to run a job is therefore never given it,
//! offered it or notified of it.

use std::time::Duration;

use indexmap::{IndexMap, IndexSet};

use crate::id::NodeId;
use crate::job::JobSpec;
use crate::job::handlers::{HandlerSet, HandlersDigest};
use crate::routing::peers::Peers;
use crate::sort::IntoSorted;
use crate::store::HandlerQueue;
use crate::time::Instant;

/// The delay before retrying a failed read of a member's handler set from the store.
const READ_HANDLERS_AGAIN: Duration = Duration::from_secs(1);

/// The handlers of this node and of the other present members.
#[derive(Debug)]
pub struct MemberHandlers {
    me: NodeId,
    here: HandlerSet,
    /// Sorted by key.
    others: IndexMap<NodeId, HandlersDigest>,
    sets: IndexMap<HandlersDigest, HandlerSet>,
    /// When to read each unknown set, or `None` while its read is in flight.
    reads: IndexMap<HandlersDigest, Option<Instant>>,
}

impl MemberHandlers {
    /// Creates a table that contains only the node `me`, with the handlers `here`.
    pub fn new(me: NodeId, here: HandlerSet) -> Self {
        let sets = [HandlerSet::default(), here.clone()];
        let sets = sets.into_iter().map(|set| (set.digest(), set)).collect();
        Self { me, here, others: IndexMap::new(), sets, reads: IndexMap::new() }
    }

    /// Replaces the present peers and their handler digests, and drops unused sets. Returns `true`
    /// if anything changed.
    pub fn set_others(&mut self, now: Instant, others: IndexMap<NodeId, HandlersDigest>) -> bool {
        let others = others.into_sorted();
        let changed = self.others != others;
        let present: IndexSet<HandlersDigest> = others.values().copied().collect();
        let present = present.into_sorted();
        let here = self.here.digest();
        self.sets
            .retain(|digest, set| set.is_empty() || *digest == here || present.contains(digest));
        self.reads.retain(|digest, _| present.contains(digest));
        for digest in present.iter().filter(|digest| !self.sets.contains_key(*digest)) {
            self.reads.entry(*digest).or_insert(Some(now));
        }
        self.others = others;
        changed
    }

    /// Handles the store's reply for `digest`. If `set` is `None`, the read is retried later.
    pub fn read(&mut self, now: Instant, digest: HandlersDigest, set: Option<HandlerSet>) {
        let Some(at) = self.reads.get_mut(&digest) else { return };
        match set.filter(|set| set.digest() == digest) {
            Some(set) => {
                self.reads.swap_remove(&digest);
                self.sets.insert(digest, set);
            }
            None => *at = Some(now + READ_HANDLERS_AGAIN),
        }
    }

    /// Returns the digest of a handler set that should be read from the store now, and marks the
    /// read as in flight.
    pub fn next_read(&mut self, now: Instant) -> Option<HandlersDigest> {
        let due = |at: &Option<Instant>| at.is_some_and(|at| at <= now);
        let (digest, at) = self.reads.iter_mut().find(|(_, at)| due(at))?;
        *at = None;
        Some(*digest)
    }

    /// Returns when [`Self::next_read`] will next return a digest.
    pub fn next_deadline(&self) -> Option<Instant> {
        self.reads.values().flatten().min().copied()
    }

    /// Returns the digests of the handler sets of all present members, including this node.
    pub fn digests(&self) -> IndexSet<HandlersDigest> {
        self.others
            .values()
            .copied()
            .chain([self.here.digest()])
            .collect::<IndexSet<_>>()
            .into_sorted()
    }

    /// Returns a snapshot of the other members whose handlers are known.
    pub fn peers(&self) -> Peers {
        let known =
            |(node, digest): (&NodeId, _)| Some((node.clone(), self.sets.get(digest)?.clone()));
        Peers::new(self.me.clone(), self.here.clone(), self.others.iter().filter_map(known))
    }

    /// Returns the handlers and queues of this node.
    pub fn here(&self) -> &HandlerSet {
        &self.here
    }

    /// Whether `node` is present, and known to have the job's handler and to serve its queue.
    pub fn runs(&self, node: &NodeId, job: &JobSpec) -> bool {
        self.set_of(node).is_some_and(|set| set.runs(job))
    }

    /// Like [`runs`](Self::runs), for all jobs of a handler in a queue.
    pub fn runs_in(&self, node: &NodeId, of: &HandlerQueue) -> bool {
        self.set_of(node).is_some_and(|set| set.runs_in(of))
    }

    fn set_of(&self, node: &NodeId) -> Option<&HandlerSet> {
        if *node == self.me { Some(&self.here) } else { self.sets.get(self.others.get(node)?) }
    }

    /// Iterates over the present peers whose handler set has this digest, sorted by name.
    pub fn members_of(&self, digest: HandlersDigest) -> impl Iterator<Item = &NodeId> {
        self.others.iter().filter(move |(_, of)| **of == digest).map(|(node, _)| node)
    }

    /// Iterates over the present peers that are known to be able to run the job, sorted by name.
    pub fn others<'a>(&'a self, job: &'a JobSpec) -> impl Iterator<Item = &'a NodeId> {
        self.others.keys().filter(|node| self.runs(node, job))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::dispatch::deque::fixtures::{at_ms, handler, handlers, node, spec};

    fn job(name: &str) -> JobSpec {
        JobSpec { handler: handler(name), ..spec(0) }
    }

    #[test]
    fn handlers_of_a_member_are_unknown_until_they_are_read_from_the_store() {
        let mut it = MemberHandlers::new(node("a"), handlers(&["x"]));
        assert!(it.runs(&node("a"), &job("x")) && !it.runs(&node("b"), &job("x")));
        let (xy, y) = (handlers(&["x", "y"]), handlers(&["y"]));
        let digests = [("b", &xy), ("c", &y), ("d", &xy), ("e", &handlers(&[]))];
        let digests: IndexMap<_, _> = digests.map(|(name, set)| (node(name), set.digest())).into();
        assert!(it.set_others(at_ms(0), digests.clone()) && !it.set_others(at_ms(0), digests));
        let reads = [it.next_read(at_ms(0)), it.next_read(at_ms(0)), it.next_read(at_ms(0))];
        let unknown: BTreeSet<_> = reads.into_iter().flatten().collect();
        assert_eq!(unknown, [xy.digest(), y.digest()].into(), "each once");
        assert_eq!(it.others(&job("y")).count(), 0);
        it.read(at_ms(1), xy.digest(), Some(xy.clone()));
        it.read(at_ms(1), y.digest(), None);
        it.read(at_ms(1), handlers(&["z"]).digest(), Some(handlers(&["z"])));
        assert_eq!(it.others(&job("y")).cloned().collect::<Vec<_>>(), [node("b"), node("d")]);
        assert_eq!(it.others(&job("x")).count(), 2, "this node is none of the others");
        assert_eq!((it.next_read(at_ms(1_000)), it.next_deadline()), (None, Some(at_ms(1_001))));
        assert_eq!(it.next_read(at_ms(1_001)), Some(y.digest()));
        it.set_others(at_ms(2_000), [(node("c"), y.digest())].into());
        it.set_others(at_ms(2_000), [(node("b"), xy.digest())].into());
        assert_eq!(it.next_read(at_ms(2_000)), Some(xy.digest()), "it was forgotten meanwhile");
        assert_eq!(it.digests(), [xy.digest(), handlers(&["x"]).digest()].into());
    }
}
