//! Decides which nodes a process registers with, and when it consults the store about that.
//!
//! A process that subscribes to topics or actors adds itself to the store's list of subscribers,
//! and then reads the leases. A starting node takes its lease, and then reads that list and sends
//! each subscriber a `Hello`. Both write before they read, so at least one of the two finds the
//! other.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use indexmap::IndexMap;

use super::bounds::{RENEW_EVERY, TERM};
use super::effect::{Effect, Effects};
use crate::id::{Generation, NodeId};
use crate::time::Instant;

/// How often the nodes and subscribers are read from the store while the last listing may be
/// outdated.
const RELIST_EVERY: Duration = Duration::from_secs(1);

/// The other processes, as the store lists them.
#[derive(Clone, Debug, Default)]
pub struct PeerListing {
    /// The nodes that hold a lease.
    pub nodes: BTreeMap<NodeId, Generation>,
    /// The nodes and clients that subscribe to topics or actors.
    pub subscribers: BTreeSet<NodeId>,
}

#[derive(Debug, Default)]
pub(super) struct Directory {
    /// The nodes that this process believes to be live. The view lags behind the store.
    pub(super) view: BTreeMap<NodeId, Generation>,
    /// Whether the last store request added this process to the list of subscribers.
    is_entered: bool,
    /// The nodes with a lease. `None` until a request that adds this process to the list of
    /// subscribers has ended.
    leased: Option<BTreeMap<NodeId, Generation>>,
    /// The nodes that have sent this process a `Hello` since the last store request began.
    greeters: BTreeMap<NodeId, Generation>,
    /// The nodes that have sent a `Goodbye`, each with its generation and the time at which its
    /// entry expires.
    departed: IndexMap<NodeId, (Generation, Instant)>,
    requested_at: Option<Instant>,
    is_listing: bool,
    has_failed: bool,
}

fn merge(nodes: &mut BTreeMap<NodeId, Generation>, more: &BTreeMap<NodeId, Generation>) {
    for (node, generation) in more {
        let known = nodes.entry(node.clone()).or_insert(*generation);
        *known = (*known).max(*generation);
    }
}

impl Directory {
    /// Returns whether a store request is in flight, or the store still lists this process as a
    /// subscriber.
    pub(super) fn is_active(&self) -> bool {
        self.is_entered || self.is_listing
    }

    /// Returns whether the request that adds this process to the store's list of subscribers has
    /// ended.
    pub(super) fn is_complete(&self) -> bool {
        self.leased.is_some()
    }

    pub(super) fn nodes(&self) -> BTreeMap<NodeId, Generation> {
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

    /// Handles a message from a node that has no known lease. Such a node has outlived its lease,
    /// and may stop before the store lists it again.
    ///
    /// The node counts as live under the placeholder generation 0, so that its messages are
    /// delivered. The next listing ends that generation, and the subscribers are notified of a gap.
    pub(super) fn heard_unlisted(&mut self, node: &NodeId) {
        self.greeted(node, Generation(0));
    }

    pub(super) fn departed(&mut self, now: Instant, node: &NodeId, generation: Generation) {
        self.departed.retain(|_, (_, until)| now < *until);
        self.departed.insert(node.clone(), (generation, now + TERM));
    }

    /// Requests a new listing if one is due. `is_waiting` is set if the hub waits for a process
    /// that may be gone.
    ///
    /// After its last subscription ends, this process stays in the store's list of subscribers
    /// until that request, so that several short subscriptions cost only one write.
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

    /// Adds this process to the store's list of subscribers, or removes it, to match `subscribes`.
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
