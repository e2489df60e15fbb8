//! When a node starts, asks the existing subscribers to register their subscriptions with that
//! node.

use std::collections::BTreeSet;
use std::time::Duration;

use super::directory::PeerListing;
use super::effect::{Effect, Effects};
use super::frame::HubFrame;
use crate::id::{Generation, NodeId};
use crate::time::Instant;
use crate::wire::hint::is_client;

/// How long a new node waits for registrations. That leaves time for several rounds of resending.
pub(super) const GREETING_WAIT: Duration = Duration::from_secs(20);

#[derive(Debug)]
pub(super) struct Greeting {
    until: Instant,
    /// The subscribers that have not answered, or `None` until the store has listed them.
    awaited: Option<BTreeSet<NodeId>>,
}

impl Greeting {
    pub(super) fn new(now: Instant) -> Self {
        Self { until: now + GREETING_WAIT, awaited: None }
    }

    /// Sends a `Hello` to each subscriber in the first listing. After a later listing, stops
    /// waiting for the subscribers that are gone, and repeats the `Hello` to those that have not
    /// answered. The first `Hello` may have been lost in a restart of the subscriber.
    pub(super) fn listed(
        &mut self,
        listing: &PeerListing,
        generation: Generation,
        effects: &mut Effects,
    ) {
        let mut live = listing.subscribers.clone();
        live.retain(|it| is_client(it) || listing.nodes.contains_key(it));
        live.retain(|it| self.awaits(it));
        effects.extend(live.iter().map(|it| Effect::Send(it.clone(), HubFrame::Hello(generation))));
        self.awaited = Some(live);
    }

    pub(super) fn is_sent(&self) -> bool {
        self.awaited.is_some()
    }

    pub(super) fn answered(&mut self, peer: &NodeId) {
        if let Some(awaited) = &mut self.awaited {
            awaited.remove(peer);
        }
    }

    pub(super) fn awaits(&self, peer: &NodeId) -> bool {
        self.awaited.as_ref().is_none_or(|it| it.contains(peer))
    }

    pub(super) fn is_over(&self, now: Instant) -> bool {
        self.until <= now || self.awaited.as_ref().is_some_and(BTreeSet::is_empty)
    }
}
