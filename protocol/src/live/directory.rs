//! Decides which nodes a process registers with, and when it consults the store about that.
//!
//! A subscriber of topics or actors enters itself in the store, and then reads the leases. A node
//! takes its lease, and then reads the subscribers and greets them. So
//! at least one of the two finds the other.

use std::time::Duration;

use super::bounds::{RENEW_EVERY, TERM};
use super::effect::{Effect, Effects};
use crate::id::{Generation, NodeId};
use crate::sorted::{SortedMap, SortedSet};
use crate::time::Instant;

/// The interval between listings while the last one may be outdated.
const RELIST_EVERY: Duration = Duration::from_secs(1);

/// The other processes, as the store lists them.
#[derive(Clone, Debug, Default)]
pub struct PeerListing {
    /// The nodes that hold a lease.
    pub nodes: SortedMap<NodeId, Generation>,
    /// The nodes and clients that subscribe to topics or actors.
    pub subscribers: SortedSet<NodeId>,
}

#[derive(Debug, Default)]
pub(super) struct Directory {
    /// The nodes that this process believes to be live. The view lags behind the store.
    pub(super) view: SortedMap<NodeId, Generation>,
    /// Whether the last request has entered this process as a subscriber.
    is_entered: bool,
    /// The nodes with a lease, once such a request has ended.
    leased: Option<SortedMap<NodeId, Generation>>,
    /// The nodes that have greeted this process since the last request began.
    greeters: SortedMap<NodeId, Generation>,
    /// The nodes that have said goodbye, each with the time until which that is remembered.
    departed: SortedMap<NodeId, (Generation, Instant)>,
    requested_at: Option<Instant>,
    is_listing: bool,
    has_failed: bool,
}

fn merge(nodes: &mut SortedMap<NodeId, Generation>, more: &SortedMap<NodeId, Generation>) {
    for (node, generation) in more {
        let known = nodes.entry(node.clone()).or_insert(*generation);
        *known = (*known).max(*generation);
    }
}

impl Directory {
    /// Returns whether a request is in flight, or an entry has yet to be withdrawn.
    pub(super) fn is_active(&self) -> bool {
        self.is_entered || self.is_listing
    }

    /// Returns whether the store has been consulted since this process entered itself.
    pub(super) fn is_complete(&self) -> bool {
        self.leased.is_some()
    }

    pub(super) fn nodes(&self) -> SortedMap<NodeId, Generation> {
        let mut nodes = self.leased.clone().unwrap_or_default();
        merge(&mut nodes, &self.greeters);
        if self.leased.is_none() || self.has_failed {
            merge(&mut nodes, &self.view);
        }
        nodes.retain(|node, generation| {
            self.departed.get(node).is_none_or(|it| it.0 != *generation)
        });
        nodes
    }

    pub(super) fn greeted(&mut self, node: &NodeId, generation: Generation) {
        if self.is_entered {
            self.greeters.insert(node.clone(), generation);
        }
    }

    /// Counts a node that publishes without a known lease as live until the next listing, which
    /// then ends this placeholder generation with a gap. Such a node has outlived its lease, and
    /// may stop before any listing shows it again.
    pub(super) fn heard_unlisted(&mut self, node: &NodeId) {
        self.greeted(node, Generation(0));
    }

    pub(super) fn departed(&mut self, now: Instant, node: &NodeId, generation: Generation) {
        self.departed.retain(|_, (_, until)| now < *until);
        self.departed.insert(node.clone(), (generation, now + TERM));
    }

    /// Repeats the listing if that is due. `is_waiting` is set if the hub waits for a process that
    /// may be gone. An entry outlasts its last subscription until then, so that short subscriptions
    /// share one write.
    pub(super) fn tick(
        &mut self,
        now: Instant,
        subscribes: bool,
        is_waiting: bool,
        effects: &mut Effects,
    ) {
        let is_in_doubt = is_waiting
            || subscribes && (self.has_failed || self.leased.as_ref() != Some(&self.view));
        let interval = if is_in_doubt { RELIST_EVERY } else { RENEW_EVERY };
        if (is_in_doubt || self.is_entered)
            && self.requested_at.is_none_or(|at| at + interval <= now)
        {
            self.list(now, subscribes, effects);
        }
    }

    /// Enters or withdraws this process, unless that is done already.
    pub(super) fn set_entered(&mut self, now: Instant, subscribes: bool, effects: &mut Effects) {
        if self.is_entered != subscribes {
            self.list(now, subscribes, effects);
        }
    }

    /// Requests a listing, unless one is in flight.
    pub(super) fn list(&mut self, now: Instant, subscribes: bool, effects: &mut Effects) {
        if std::mem::replace(&mut self.is_listing, true) {
            return;
        }
        (self.is_entered, self.requested_at) = (subscribes, Some(now));
        self.leased.take_if(|_| !subscribes);
        if let Some(leased) = &mut self.leased {
            merge(leased, &self.greeters);
        }
        self.greeters.clear();
        effects.push_back(Effect::List(subscribes));
    }

    pub(super) fn listed(&mut self, listing: Option<PeerListing>) {
        (self.is_listing, self.has_failed) = (false, listing.is_none());
        if self.is_entered {
            self.leased =
                Some(listing.map(|it| it.nodes).or(self.leased.take()).unwrap_or_default());
        }
    }
}
