//! `Relay` carries hints and application traffic through the store, to unlinked nodes and clients.
//!
//! It owns a [`StoreRoute`]. It receives [`RelayHint`] from the job actors, [`Dispatch`] from the courier
//! and the hub, and the store's notifications. It sends [`Relayed`] to the gossip socket, [`Watched`] to the result
//! collector, and the courier's messages to the services. If it dies, the node stops.

use std::sync::Arc;

use actix::prelude::*;
use meshwork_protocol::dispatch::notice::Notice;
use meshwork_protocol::id::NodeId;
use meshwork_protocol::relay::{Effect, Input, StoreRoute};
use meshwork_protocol::store::nodes::relay::{SendHints, SwapParcels};
use meshwork_protocol::wire::parcel::ParcelService;
use tokio::sync::mpsc;

use crate::courier::services::Services;
use crate::membership::messages::{RelayHint, Relayed, Watched};
use crate::runtime::clock::Clock;
use crate::runtime::driver::{Carrier, Driver};
use crate::runtime::fair::FairContext;
use crate::runtime::identity::Identity;
use crate::runtime::start::node_actor;
use crate::store::messages::StoreRecipient;
use crate::transport::messages::{Dispatch, Parcels, Unsent, UnsentCause};

/// The recipients of the relay's messages.
pub struct Recipients {
    /// The store.
    pub notify: StoreRecipient<SendHints>,
    /// The store.
    pub swap: StoreRecipient<SwapParcels>,
    /// `GossipSocket`.
    pub relayed: Recipient<Relayed>,
    /// `ResultCollector`.
    pub watched: Recipient<Watched>,
    /// The receivers of payloads.
    pub services: Services,
}

/// The actor that carries hints and parcels through the store.
pub struct Relay {
    driver: Driver<StoreRoute>,
    identity: Arc<Identity>,
    notices: Option<mpsc::Receiver<Notice>>,
    recipients: Recipients,
}

impl Relay {
    /// Creates a relay that reads the store's notifications from `notices`.
    pub fn new(
        identity: Arc<Identity>,
        notices: Option<mpsc::Receiver<Notice>>,
        recipients: Recipients,
    ) -> Self {
        let route = StoreRoute::new(identity.node.clone(), fastrand::u64(..), Clock.now());
        Self { driver: Driver::new(route), identity, notices, recipients }
    }

    fn return_unsent(
        &self,
        to: &NodeId,
        service: ParcelService,
        bytes: Vec<u8>,
        cause: UnsentCause,
    ) {
        let services = &self.recipients.services;
        if !services.return_unsent(service, Unsent { to: to.clone(), cause, payloads: vec![bytes] })
        {
            services.report_unsent_as_loss(to);
        }
    }
}

impl Carrier for Relay {
    type Machine = StoreRoute;

    fn driver(&mut self) -> &mut Driver<StoreRoute> {
        &mut self.driver
    }

    fn carry(&mut self, effect: Effect, ctx: &mut FairContext<Self>) {
        match effect {
            Effect::Notify(hints) => {
                let sent = self.recipients.notify.call(hints).into_actor(self);
                ctx.spawn(sent.map(|sent, relay, ctx| {
                    if let Err(error) = sent {
                        tracing::debug!(%error, "failed to send hints through the store");
                    }
                    relay.input(Input::Notified, ctx);
                }));
            }
            Effect::Swap(swap) => {
                let swapped = self.recipients.swap.call(swap).into_actor(self);
                ctx.spawn(swapped.map(|swapped, relay, ctx| {
                    if let Err(error) = &swapped {
                        tracing::debug!(%error, "failed to exchange parcels through the store");
                    }
                    relay.input(Input::Swapped(swapped), ctx);
                }));
            }
            // A hint is dropped if the actix mailbox is full. Polling makes up for the loss.
            Effect::Body(from, body) => {
                drop(self.recipients.relayed.try_send(Relayed { from, body }));
            }
            Effect::Watched(by, jobs) => {
                drop(self.recipients.watched.try_send(Watched { by, jobs }));
            }
            Effect::Payload(from, service, bytes) => {
                if let Some((parcels, ..)) = self.recipients.services.0.get(&service) {
                    parcels.do_send(Parcels { from, payloads: vec![bytes] });
                }
            }
            Effect::Unreachable(to, service, bytes) => {
                self.return_unsent(&to, service, bytes, UnsentCause::Unreachable);
            }
            Effect::Full(to, service, bytes) => {
                self.return_unsent(&to, service, bytes, UnsentCause::Full);
            }
            Effect::Lost(peer) => self.recipients.services.report_loss(&peer),
        }
    }
}

node_actor!(Relay);

impl Actor for Relay {
    type Context = FairContext<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        if let Some(mut notices) = self.notices.take() {
            ctx.add_stream(futures_util::stream::poll_fn(move |task| notices.poll_recv(task)));
        }
        self.dispatch(ctx);
    }
}

impl StreamHandler<Notice> for Relay {
    fn handle(&mut self, notice: Notice, ctx: &mut Self::Context) {
        match notice {
            Notice::Hint(from, hint) => self.input(Input::Hinted(from, hint), ctx),
            Notice::Listening(is_listening) => self.input(Input::Listening(is_listening), ctx),
            _ => {}
        }
    }

    /// Keeps the actor running, because the store closes before the node stops its actors.
    fn finished(&mut self, _: &mut Self::Context) {}
}

impl Handler<RelayHint> for Relay {
    type Result = ();

    fn handle(&mut self, hint: RelayHint, ctx: &mut Self::Context) {
        match hint {
            RelayHint::Body(to, body) => self.input(Input::Body(to, body), ctx),
            RelayHint::Hint(to, hint) => self.input(Input::Hint(to, hint), ctx),
        }
    }
}

impl Handler<Dispatch> for Relay {
    type Result = ();

    fn handle(&mut self, Dispatch { to, service, payloads }: Dispatch, ctx: &mut Self::Context) {
        // Assume that the peers of `LiveHub` are alive. The hub reads them from the store, so it
        // can know of a peer before `links` does.
        let is_live = service == ParcelService::Live || self.identity.links().is_unlinked(&to);
        let input = |bytes| Input::Payload { to: to.clone(), is_live, service, bytes };
        self.inputs(payloads.into_iter().map(input), ctx);
    }
}
