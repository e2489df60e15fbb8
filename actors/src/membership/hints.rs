//! Sends hints: best-effort notifications to one peer, each in a single datagram.
//!
//! A lost hint delays work by one poll interval, but never loses a job. Hints are therefore
//! dropped, and counted, if the gossip socket's mailbox is full.

use std::sync::Arc;

use actix::prelude::*;
use arc_swap::ArcSwap;
use meshwork_protocol::id::NodeId;
use meshwork_protocol::wire::datagram::{Addressee, Body, Writer};

use crate::membership::member_table::MemberTable;
use crate::membership::messages::Transmit;
use crate::runtime::identity::Identity;
use crate::runtime::metrics::Metrics;

/// Sends hints to members by name.
#[derive(Clone)]
pub struct Hints {
    identity: Arc<Identity>,
    metrics: Arc<Metrics>,
    table: Arc<ArcSwap<MemberTable>>,
    transmit: Recipient<Transmit>,
}

impl Hints {
    /// Hints signed by `identity`, addressed by `table`.
    pub fn new(
        identity: Arc<Identity>,
        metrics: Arc<Metrics>,
        table: Arc<ArcSwap<MemberTable>>,
        transmit: Recipient<Transmit>,
    ) -> Self {
        Self { identity, metrics, table, transmit }
    }

    /// Sends `body` to `node` if it is present.
    pub fn send(&self, node: &NodeId, body: Body) {
        let table = self.table.load();
        if let Some(member) = table.get(node).filter(|m| m.is_present()) {
            let message = Writer::new(self.identity.sender(), body).finish();
            let addressee = Addressee { node: node.clone(), generation: member.generation };
            if self.transmit.try_send(Transmit { to: member.gossip, addressee, message }).is_err() {
                self.metrics.datagrams_dropped.increment();
            }
        }
    }
}
