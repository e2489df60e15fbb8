//! Sends hints: best-effort notifications to one peer, each in a single datagram or through the store.
//!
//! A lost hint delays work by one poll interval, but never loses a job. Hints are therefore
//! dropped, and counted, if the mailbox of the gossip socket or the relay is full.

use std::sync::Arc;

use actix::prelude::*;
use arc_swap::ArcSwap;
use meshwork_protocol::id::NodeId;
use meshwork_protocol::relay::route::is_relayed;
use meshwork_protocol::wire::datagram::{Addressee, DatagramBody, DatagramWriter};

use crate::membership::member_table::MemberTable;
use crate::membership::messages::{RelayHint, Transmit};
use crate::runtime::identity::Identity;
use crate::runtime::metrics::Metrics;

/// Sends hints to members by name.
#[derive(Clone)]
pub struct Hints {
    identity: Arc<Identity>,
    metrics: Arc<Metrics>,
    table: Arc<ArcSwap<MemberTable>>,
    transmit: Recipient<Transmit>,
    relay: Recipient<RelayHint>,
}

impl Hints {
    /// Creates a sender that sends hints as `identity` and looks up addresses in `table`.
    pub fn new(
        identity: Arc<Identity>,
        metrics: Arc<Metrics>,
        table: Arc<ArcSwap<MemberTable>>,
        transmit: Recipient<Transmit>,
        relay: Recipient<RelayHint>,
    ) -> Self {
        Self { identity, metrics, table, transmit, relay }
    }

    /// Sends `body` to `node` in a datagram if possible. Otherwise, relays `body` through the
    /// store, provided that this kind of hint may be relayed.
    pub fn send(&self, node: &NodeId, body: DatagramBody) {
        let (table, links) = (self.table.load(), self.identity.links());
        if let Some(member) =
            table.get(node).filter(|m| m.is_present() && links.takes_datagrams(node))
        {
            let message = DatagramWriter::new(self.identity.sender(), body).finish();
            let addressee = Addressee { node: node.clone(), generation: member.generation };
            if self.transmit.try_send(Transmit { to: member.gossip, addressee, message }).is_err() {
                self.metrics.datagrams_dropped.increment();
            }
        } else if is_relayed(&links, node, &body) {
            self.relay(RelayHint::Body(node.clone(), body));
        }
    }

    /// Sends a hint through the store.
    pub fn relay(&self, hint: RelayHint) {
        if self.relay.try_send(hint).is_err() {
            self.metrics.datagrams_dropped.increment();
        }
    }

    /// Returns whether any live node is unlinked.
    pub fn has_unlinked(&self) -> bool {
        !self.identity.links().is_complete()
    }
}
