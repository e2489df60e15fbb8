//! `RingKeeper` keeps the hash ring up to date with the live members.
//!
//! It owns the ring and publishes it as an `Arc` snapshot. It receives [`MembershipChanged`] from
//! the membership store, [`LinksChanged`] from the lease keeper and [`OwnerOf`] from any caller, and
//! sends nothing. If it dies, the node stops.

use std::sync::Arc;

use crate::runtime::fair::FairContext;
use crate::runtime::start::node_actor;
use actix::prelude::*;
use arc_swap::ArcSwap;
use meshwork_protocol::id::NodeId;
use meshwork_protocol::membership::hash_ring::HashRing;
use meshwork_protocol::membership::ring_members::RingMembers;

use crate::membership::messages::{LinksChanged, MembershipChanged, OwnerOf};
use crate::runtime::metrics::Metrics;

/// The actor that maintains the hash ring. Send it [`OwnerOf`] to find the owner of a routing key.
pub struct RingKeeper {
    ring: Arc<ArcSwap<HashRing>>,
    members: RingMembers,
    metrics: Arc<Metrics>,
}

impl RingKeeper {
    /// Creates the actor that keeps the shared hash ring `ring` up to date, starting from its
    /// current value.
    #[doc(hidden)]
    pub fn new(ring: Arc<ArcSwap<HashRing>>, metrics: Arc<Metrics>) -> Self {
        Self { ring, members: RingMembers::default(), metrics }
    }

    fn publish(&self, next: Option<HashRing>) {
        if let Some(next) = next {
            self.ring.store(Arc::new(next));
            self.metrics.ring_recalculations.increment();
        }
    }
}

node_actor!(RingKeeper);

impl Actor for RingKeeper {
    type Context = FairContext<Self>;
}

impl Handler<MembershipChanged> for RingKeeper {
    type Result = ();

    fn handle(&mut self, MembershipChanged(event): MembershipChanged, _: &mut Self::Context) {
        let next = self.members.apply(&self.ring.load(), &event);
        self.publish(next);
    }
}

impl Handler<LinksChanged> for RingKeeper {
    type Result = ();

    fn handle(&mut self, LinksChanged(links): LinksChanged, _: &mut Self::Context) {
        let next = self.members.set_links(&self.ring.load(), links);
        self.publish(next);
    }
}

impl Handler<OwnerOf> for RingKeeper {
    type Result = Option<NodeId>;

    fn handle(&mut self, OwnerOf(key): OwnerOf, _: &mut Self::Context) -> Self::Result {
        self.ring.load().owner_of(&key).cloned()
    }
}
