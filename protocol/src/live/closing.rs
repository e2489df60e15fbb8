//! Ends a stopping hub's exchanges with its peers.
//!
//! The subscribers first confirm the node's last messages. Only then are the clients that publish
//! through this node told to use another node. A client's next messages therefore cannot overtake
//! its earlier ones.

use std::collections::{BTreeMap, BTreeSet};

use indexmap::IndexMap;

use super::bounds::{FLUSH_WAIT, RELEASE_WAIT};
use super::directory::PeerListing;
use super::effect::{Effect, Effects};
use super::frame::HubFrame;
use crate::id::{Generation, NodeId};
use crate::sort::IntoSorted;
use crate::time::Instant;

/// The base of the numbers in the `Probe` frames that a stopping hub sends. An ordinary probe
/// carries a byte count, which never gets this high.
const FINAL_PROBES: u64 = 1 << 63;

#[derive(Debug, PartialEq, Eq)]
enum ClosingPhase {
    Flushing,
    Releasing,
    Closed,
}

#[derive(Debug)]
pub(super) struct Closing {
    generation: Generation,
    phase: ClosingPhase,
    until: Instant,
    /// The subscribers that were sent their final positions.
    flushed: BTreeSet<NodeId>,
    /// The probe that each peer has yet to confirm.
    awaited: BTreeMap<NodeId, u64>,
    last_probe: u64,
    /// The clients that must be told to use another node, each with the numbers of the messages
    /// that this node has refused to publish.
    clients: IndexMap<NodeId, Vec<u64>>,
}

impl Closing {
    pub(super) fn new(now: Instant, generation: Generation, clients: Vec<NodeId>) -> Self {
        Self {
            generation,
            phase: ClosingPhase::Flushing,
            until: now + FLUSH_WAIT,
            flushed: BTreeSet::new(),
            awaited: BTreeMap::new(),
            last_probe: FINAL_PROBES,
            clients: clients.into_iter().map(|it| (it, Vec::new())).collect(),
        }
    }

    pub(super) fn is_flushing(&self) -> bool {
        self.phase == ClosingPhase::Flushing
    }

    pub(super) fn has_flushed(&self, peer: &NodeId) -> bool {
        self.flushed.contains(peer)
    }

    /// Waits for a subscriber to confirm the final positions, which were just sent.
    pub(super) fn flush(&mut self, peer: NodeId, effects: &mut Effects) {
        if !self.clients.contains_key(&peer) {
            effects.push_back(Effect::Send(peer.clone(), HubFrame::Goodbye(self.generation)));
        }
        self.flushed.insert(peer.clone());
        self.probe(peer, effects);
    }

    fn probe(&mut self, peer: NodeId, effects: &mut Effects) {
        self.last_probe += 1;
        self.awaited.insert(peer.clone(), self.last_probe);
        effects.push_back(Effect::Send(peer, HubFrame::Probe(self.last_probe)));
    }

    pub(super) fn refuse(&mut self, client: NodeId, number: u64) {
        self.clients.entry(client).or_default().push(number);
    }

    pub(super) fn confirm(&mut self, peer: &NodeId, probe: u64) {
        if self.awaited.get(peer) == Some(&probe) {
            self.give_up(peer);
        }
    }

    pub(super) fn give_up(&mut self, peer: &NodeId) {
        self.awaited.remove(peer);
    }

    /// Stops waiting for the subscribers that are gone.
    pub(super) fn listed(&mut self, listing: &PeerListing) {
        if self.is_flushing() {
            self.awaited
                .retain(|it, _| listing.subscribers.contains(it) || listing.nodes.contains_key(it));
        }
    }

    /// Advances the shutdown through all phases that are complete or have timed out. `is_waiting`
    /// is set while the hub still waits for subscribers to register, or for the store.
    pub(super) fn advance(&mut self, now: Instant, is_waiting: bool, effects: &mut Effects) {
        if self.is_flushing() {
            if (is_waiting || !self.awaited.is_empty()) && now < self.until {
                return;
            }
            (self.phase, self.until) = (ClosingPhase::Releasing, now + RELEASE_WAIT);
            self.awaited.clear();
        }
        for (client, numbers) in std::mem::take(&mut self.clients).into_sorted() {
            effects.push_back(Effect::Send(client.clone(), HubFrame::Goodbye(self.generation)));
            effects.extend(
                numbers.into_iter().map(|it| Effect::Send(client.clone(), HubFrame::Refused(it))),
            );
            self.probe(client, effects);
        }
        if self.phase == ClosingPhase::Releasing && (self.awaited.is_empty() || self.until <= now) {
            self.phase = ClosingPhase::Closed;
            effects.push_back(Effect::Closed);
        }
    }
}
