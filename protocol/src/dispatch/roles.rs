//! Assigns the scheduler's shared duties to members.
//!
//! A *group* is the set of present members with the same handlers and queues. Every member derives
//! the roles from its own view of the membership. While the views differ, two members may hold a
//! role, which costs some extra polls. A role may also have no holder. Jobs then wait for one of
//! the rare polls that every member makes.
//!
//! | role | holder | why |
//! |---|---|---|
//! | polls the store | the group's first member that is not suspected | A crashed poller must not delay jobs. |
//! | responds to an announcement | the job's node, or else any member of the group | It spreads the claims. |
//! | reruns crash suspects | the group's last member | The poller should stay available. |
//! | looks for unserved handlers | the mesh's first member | The answer is the same for all groups. |
//!
//! [Unlinked](crate::member::links) nodes count as members. However, a node never relies on an unlinked
//! peer for the first two roles, because that peer's crash would go unnoticed for most of a lease
//! term.

use std::collections::{BTreeMap, BTreeSet};

use indexmap::IndexMap;

use crate::id::NodeId;
use crate::job::handlers::{HandlerSet, HandlersDigest};
use crate::member::links::Links;
use crate::member::{Member, MemberState};
use crate::sort::{CollectOrdered, IntoSorted};

/// The properties of a present peer that determine the roles.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PeerProfile {
    /// The hash of the peer's set of handlers and queues.
    pub handlers: HandlersDigest,
    /// Whether the peer is suspected of having crashed.
    pub is_suspect: bool,
    /// Whether this node reaches the peer directly.
    pub is_linked: bool,
}

impl PeerProfile {
    /// Lists the present `members` other than `me`, and the unlinked nodes.
    pub fn all<'a>(
        me: &NodeId,
        members: impl IntoIterator<Item = &'a Member>,
        links: &Links,
    ) -> BTreeMap<NodeId, Self> {
        let others = members.into_iter().filter(|it| it.id != *me && it.is_present());
        let peer = |it: &Member| Self {
            handlers: it.handlers,
            is_suspect: it.state == MemberState::Suspect,
            is_linked: true,
        };
        let mut all: BTreeMap<_, _> = others.map(|it| (it.id.clone(), peer(it))).collect_ordered();
        for (node, it) in links.unlinked() {
            all.insert(
                node.clone(),
                Self { handlers: it.handlers, is_suspect: false, is_linked: false },
            );
        }
        all
    }
}

/// The roles, as one node sees them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Roles {
    me: NodeId,
    here: HandlersDigest,
    has_handlers: bool,
    mesh_peers: usize,
    /// The other members of each group, in the order of their names.
    groups: IndexMap<HandlersDigest, Vec<NodeId>>,
    unlinked: BTreeSet<NodeId>,
    is_poller: bool,
    is_first: bool,
}

impl Roles {
    /// Returns the roles of the node `me`, which runs the handlers `here`.
    pub fn new(me: NodeId, here: &HandlerSet, others: &BTreeMap<NodeId, PeerProfile>) -> Self {
        let mut groups = IndexMap::<_, Vec<NodeId>>::new();
        for (node, peer) in others {
            groups.entry(peer.handlers).or_default().push(node.clone());
        }
        let mut before = others.range(..me.clone()).map(|(_, peer)| peer).peekable();
        let unlinked = others.iter().filter(|(_, it)| !it.is_linked);
        Self {
            is_first: before.peek().is_none(),
            is_poller: before
                .all(|it| it.handlers != here.digest() || it.is_suspect || !it.is_linked),
            unlinked: unlinked.map(|(node, _)| node.clone()).collect_ordered(),
            here: here.digest(),
            has_handlers: !here.is_empty(),
            mesh_peers: others.len(),
            groups: groups.into_sorted(),
            me,
        }
    }

    /// Returns the number of other present members, whatever their handlers.
    pub fn mesh_peers(&self) -> usize {
        self.mesh_peers
    }

    /// Returns `true` if `node` is this node or another present member.
    pub fn is_member(&self, node: &NodeId) -> bool {
        *node == self.me || self.groups.values().any(|group| group.binary_search(node).is_ok())
    }

    /// Returns the members that this node reaches only through the store.
    pub fn unlinked(&self) -> &BTreeSet<NodeId> {
        &self.unlinked
    }

    /// Returns the other members of the group. Nodes without handlers form no group.
    pub fn group(&self) -> &[NodeId] {
        self.groups.get(&self.here).filter(|_| self.has_handlers).map_or(&[], Vec::as_slice)
    }

    /// Returns this node's position in its group, ordered by name.
    pub fn rank(&self) -> usize {
        self.group().partition_point(|node| *node < self.me)
    }

    /// Returns one other member of each group, and whether the group is this node's own. `ticket`
    /// varies the choice.
    pub fn delegates(&self, ticket: u64) -> impl Iterator<Item = (&NodeId, bool)> {
        self.groups.iter().map(move |(handlers, members)| {
            (&members[(ticket % members.len() as u64) as usize], *handlers == self.here)
        })
    }

    /// Returns `true` if this node polls the store for its group.
    pub fn is_poller(&self) -> bool {
        self.is_poller
    }

    /// Returns `true` if this node has to poll for new jobs while the store's announcements do not
    /// arrive.
    pub fn finds_unannounced(&self) -> bool {
        self.is_poller && self.has_handlers
    }

    /// Returns `true` if this node responds to the announcement of a job with the affinity `node`.
    pub fn is_picked(&self, node: Option<&NodeId>, ticket: u64) -> bool {
        let linked = || self.group().iter().filter(|it| !self.unlinked.contains(*it));
        let rank = linked().filter(|it| **it < self.me).count();
        self.has_handlers
            && match node.filter(|node| **node == self.me || linked().any(|it| it == *node)) {
                Some(node) => *node == self.me,
                None => ticket % (linked().count() as u64 + 1) == rank as u64,
            }
    }

    /// Returns the member that reruns the group's crash suspects, or `None` if that is this node.
    pub fn suspect_runner(&self) -> Option<&NodeId> {
        self.group().last().filter(|node| **node > self.me)
    }

    /// Returns `true` if this node looks for unserved handlers on behalf of the mesh.
    pub fn watches_unserved(&self) -> bool {
        self.is_first
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::dispatch::deque::fixtures::{handlers, node};

    /// Returns the roles as seen by `b`, `c` and `d`, which form one group. `a` and `e` form
    /// another.
    fn views(suspect: &str) -> [Roles; 3] {
        let set = |name| handlers(&[if ["a", "e"].contains(&name) { "other" } else { "digest" }]);
        ["b", "c", "d"].map(|me| {
            let others = ["a", "b", "c", "d", "e"].into_iter().filter(|name| *name != me);
            let peer = |name| PeerProfile {
                handlers: set(name).digest(),
                is_suspect: name == suspect,
                is_linked: true,
            };
            Roles::new(node(me), &set(me), &others.map(|it| (node(it), peer(it))).collect())
        })
    }

    #[test]
    fn nodes_with_the_same_handlers_agree_on_which_of_them_has_each_role() {
        assert_eq!(views("").map(|it| it.is_poller()), [true, false, false]);
        assert_eq!(views("b").map(|it| it.is_poller()), [true, true, false]);
        let last = Some(node("d"));
        assert_eq!(views("").map(|it| it.suspect_runner().cloned()), [last.clone(), last, None]);
        assert_eq!(views("").map(|it| it.watches_unserved()), [false; 3]);
        for (named, ticket, picked) in [(None, 4, 1), (Some("d"), 4, 2), (Some("a"), 9, 0)] {
            let is_picked = views("").map(|it| it.is_picked(named.map(node).as_ref(), ticket));
            assert_eq!(is_picked, [0, 1, 2].map(|rank| rank == picked));
        }
    }
}
