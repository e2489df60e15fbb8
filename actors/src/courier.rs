//! `Courier` carries application traffic between nodes.
//!
//! It owns a queue and an outgoing stream for each peer that is in use. It receives [`Dispatch`] from
//! the services, and [`Attach`] from the steal port's listener for each incoming stream. It sends
//! `Parcels`, [`Unsent`] and `LinkLost` to the services, and passes the payloads for unlinked nodes to
//! `Relay`. If it dies, the node stops.

pub mod inbound;
mod outbound;
pub mod relay;
pub mod services;
#[cfg(test)]
mod tests;

use std::collections::HashMap;
use std::rc::Rc;
use std::sync::Arc;

use actix::prelude::*;
use arc_swap::ArcSwap;
use meshwork_protocol::id::{Generation, NodeId};
use meshwork_protocol::member::Member;
use meshwork_protocol::member::links::LinkObservation;
use meshwork_protocol::transport::parcels::Backoffs;
use tokio::sync::mpsc;

use crate::courier::inbound::{Attach, Inbound};
use crate::courier::outbound::{Outbound, PeerQueue};
use crate::courier::services::Services;
use crate::membership::member_table::{MemberTable, is_member};
use crate::membership::messages::LinkObserved;
use crate::runtime::clock::Clock;
use crate::runtime::fair::FairContext;
use crate::runtime::start::node_actor;
use crate::transport::channel::Endpoint;
use crate::transport::links::{Connector, LinkError};
use crate::transport::messages::{Dispatch, Unsent, UnsentCause};

/// The dependencies of a [`Courier`].
pub struct Setup {
    /// This node's identity, keys and counters.
    pub endpoint: Endpoint,
    /// The peers and their addresses.
    pub table: Arc<ArcSwap<MemberTable>>,
    /// Opens the connections.
    pub connector: Arc<dyn Connector>,
    /// `Relay`. If this is `None`, peers that are not in the member table are unreachable.
    pub relay: Option<Recipient<Dispatch>>,
    /// `LeaseKeeper`, which is notified of failed connections.
    pub links: Option<Recipient<LinkObserved>>,
}

/// The actor that carries application traffic between nodes.
pub struct Courier {
    setup: Setup,
    services: Arc<Services>,
    outgoing: HashMap<NodeId, OutgoingStream>,
    /// One channel per incoming stream, for reporting lost payloads to its peer. Dropping a sender
    /// closes the stream.
    incoming: HashMap<NodeId, mpsc::Sender<()>>,
    backoffs: Backoffs,
}

struct OutgoingStream {
    generation: Generation,
    queue: Rc<PeerQueue>,
    task: SpawnHandle,
}

impl Courier {
    /// Creates a courier that delivers to `services`.
    pub fn new(setup: Setup, services: Services) -> Self {
        let (outgoing, incoming, backoffs) = Default::default();
        Self { setup, services: Arc::new(services), outgoing, incoming, backoffs }
    }

    fn is_linked(&self, node: &NodeId) -> bool {
        self.setup.table.load().get(node).is_some_and(Member::is_present)
            && !self.setup.endpoint.identity.links().is_unlinked(node)
    }

    /// Returns the queue for `to`, and opens a stream if needed. Returns `None` if that peer is not
    /// a live member, or if the backoff after a failed stream has not elapsed.
    fn queue(&mut self, to: &NodeId, ctx: &mut FairContext<Self>) -> Option<Rc<PeerQueue>> {
        let table = self.setup.table.load();
        let peer = table.get(to).filter(|peer| peer.is_present())?;
        if let Some(link) = self.outgoing.get(to) {
            if link.generation == peer.generation {
                return Some(link.queue.clone());
            }
            ctx.cancel_future(link.task);
            self.abandon(to);
        }
        self.backoffs.may_connect(Clock.now(), to, peer.generation).then(|| self.open(peer, ctx))
    }

    fn open(&mut self, peer: &Member, ctx: &mut FairContext<Self>) -> Rc<PeerQueue> {
        let (node, generation, queue) =
            (peer.id.clone(), peer.generation, Rc::<PeerQueue>::default());
        let outbound = Outbound {
            endpoint: self.setup.endpoint.clone(),
            table: self.setup.table.clone(),
            connector: self.setup.connector.clone(),
            services: self.services.clone(),
            peer: peer.clone(),
            queue: queue.clone(),
        };
        let task = ctx.spawn(outbound.run().into_actor(self).map(move |end, courier, _| {
            let Err(error) = end else {
                courier.outgoing.remove(&node);
                return;
            };
            tracing::debug!(peer = %node, %error, "a stream for application traffic failed");
            if let Some(links) = &courier.setup.links
                && matches!(error, LinkError::ConnectTimeout | LinkError::Io(_))
            {
                links.do_send(LinkObserved(LinkObservation::ConnectFailed(node.clone())));
            }
            courier.backoffs.fail(Clock.now(), &node, generation);
            courier.abandon(&node);
        }));
        self.outgoing
            .insert(peer.id.clone(), OutgoingStream { generation, queue: queue.clone(), task });
        queue
    }

    /// Removes a failed link, and reports its payloads as unsent or lost.
    fn abandon(&mut self, peer: &NodeId) {
        let Some(OutgoingStream { queue, .. }) = self.outgoing.remove(peer) else { return };
        for (service, payloads) in queue.take_outbox().into_unsent() {
            let unsent = Unsent { to: peer.clone(), cause: UnsentCause::Unreachable, payloads };
            self.services.return_unsent(service, unsent);
        }
        if queue.has_sent() {
            self.services.report_loss(peer);
        } else {
            self.services.report_unsent_as_loss(peer);
        }
        self.notify_peer(peer);
    }

    /// Notifies the peer that payloads addressed to it were lost, because the peer may be waiting
    /// for replies.
    fn notify_peer(&self, peer: &NodeId) {
        if let Some(losses) = self.incoming.get(peer) {
            // A failure is harmless: either a loss report is already pending, or the stream has
            // ended, which also reports a loss.
            let _ = losses.try_send(());
        }
    }
}

node_actor!(Courier);

impl Actor for Courier {
    type Context = FairContext<Self>;
}

impl Handler<Dispatch> for Courier {
    type Result = ();

    fn handle(&mut self, Dispatch { to, service, payloads }: Dispatch, ctx: &mut Self::Context) {
        if let Some(relay) = self.setup.relay.as_ref().filter(|_| !self.is_linked(&to)) {
            return relay.do_send(Dispatch { to, service, payloads });
        }
        let (cause, payloads) = match self.queue(&to, ctx) {
            Some(queue) => (UnsentCause::Full, queue.push(service, payloads)),
            None => (UnsentCause::Unreachable, payloads),
        };
        if payloads.is_empty() {
            return;
        }
        let unsent = Unsent { to: to.clone(), cause, payloads };
        let is_returned = self.services.return_unsent(service, unsent);
        if !is_returned {
            self.services.report_unsent_as_loss(&to);
        }
        // Notify the peer of the loss, unless the service can do so itself. For that, the service
        // needs its payloads back and a working stream.
        if !is_returned || cause == UnsentCause::Unreachable {
            self.notify_peer(&to);
        }
    }
}

impl Handler<Attach> for Courier {
    type Result = Option<Inbound>;

    fn handle(&mut self, Attach(peer): Attach, _: &mut Self::Context) -> Self::Result {
        let table = self.setup.table.clone();
        if !is_member(&table, &peer.node, peer.generation) {
            return None;
        }
        let (report, losses) = mpsc::channel(1);
        self.incoming.retain(|_, stream| !stream.is_closed());
        // A new stream means that the peer has abandoned its older one. Payloads still on the older
        // stream would arrive out of order, so they are reported as lost.
        if self.incoming.insert(peer.node.clone(), report).is_some() {
            self.services.report_loss(&peer.node);
        }
        Some(Inbound { peer, table, services: self.services.clone(), losses })
    }
}
