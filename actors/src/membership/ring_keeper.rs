//! `RingKeeper` keeps the hash ring up to date with the live members.
//!
//! It owns the ring and publishes it as an `Arc` snapshot. It receives [`MembershipChanged`] from
//! the membership store and [`OwnerOf`] from any caller, and sends nothing. If it dies, the node
//! stops.

use std::sync::Arc;

use crate::runtime::fair::FairContext;
use actix::prelude::*;
use arc_swap::ArcSwap;
use meshwork_protocol::id::NodeId;
use meshwork_protocol::membership::hash_ring::HashRing;

use crate::membership::messages::{MembershipChanged, OwnerOf};
use crate::runtime::metrics::Metrics;

/// The actor that maintains the hash ring. Send it [`OwnerOf`] to find the owner of a key.
pub struct RingKeeper {
    ring: Arc<ArcSwap<HashRing>>,
    metrics: Arc<Metrics>,
}

impl RingKeeper {
    /// Creates the actor that keeps the shared hash ring `ring` up to date, starting from its
    /// current value.
    pub fn new(ring: Arc<ArcSwap<HashRing>>, metrics: Arc<Metrics>) -> Self {
        Self { ring, metrics }
    }
}

impl Actor for RingKeeper {
    type Context = FairContext<Self>;
}

impl Handler<MembershipChanged> for RingKeeper {
    type Result = ();

    fn handle(&mut self, MembershipChanged(event): MembershipChanged, _: &mut Self::Context) {
        if let Some(next) = self.ring.load().apply(&event) {
            self.ring.store(Arc::new(next));
            self.metrics.ring_recalculations.increment();
        }
    }
}

impl Handler<OwnerOf> for RingKeeper {
    type Result = Option<NodeId>;

    fn handle(&mut self, OwnerOf(key): OwnerOf, _: &mut Self::Context) -> Self::Result {
        self.ring.load().owner_of(&key).cloned()
    }
}
