//! `LiveHub` connects this process's publishers and subscribers to those of other processes.
//!
//! It owns a [`Hub`], and writes to the subscribers' backlogs. It receives the commands of [`Live`], and
//! [`Parcels`], [`Unsent`] and [`LinkLost`] from the courier and the relay. It sends [`Dispatch`] to the
//! courier, and reads the states of watched actors. If it dies, the node stops.

use std::collections::HashMap;
use std::sync::Arc;

use actix::prelude::*;
use futures_util::future::LocalBoxFuture;
use meshwork_protocol::id::{Generation, NodeId};
use meshwork_protocol::live::bounds::BACKLOG_BYTES;
use meshwork_protocol::live::effect::Effect;
use meshwork_protocol::live::frame::{HubFrame, LivePayload};
use meshwork_protocol::live::hub::{Hub, Input};
use meshwork_protocol::live::subject::Subject;
use meshwork_protocol::sorted::SortedMap;
use meshwork_protocol::store::inspect::actors::ReadActors;
use meshwork_protocol::wire::codec;
use meshwork_protocol::wire::parcel::ParcelService;
use tokio::sync::oneshot;

use super::feed::SubjectFeed;
use super::handle::{CommandBatch, HubCommand, HubCommands, Live};
use super::quota::QuotaGuard;
use crate::runtime::driver::{Carrier, Driver};
use crate::runtime::fair::FairContext;
use crate::store::messages::StoreRecipient;
use crate::transport::messages::{Dispatch, LinkLost, Parcels, Unsent};

/// Lists the other live nodes.
pub type FindPeers = Box<dyn Fn() -> LocalBoxFuture<'static, SortedMap<NodeId, Generation>>>;

/// The recipients of the hub's messages.
pub struct Recipients {
    /// `Courier`, or a client's route through the store.
    pub dispatch: Recipient<Dispatch>,
    /// The store.
    pub read: StoreRecipient<ReadActors>,
}

/// The actor that connects publishers and subscribers.
pub struct LiveHub {
    driver: Driver<Hub>,
    live: Live,
    commands: Option<HubCommands>,
    feeds: HashMap<Subject, (Arc<SubjectFeed>, QuotaGuard)>,
    forwards: HashMap<u64, (oneshot::Sender<bool>, QuotaGuard)>,
    last_forward: u64,
    /// The caller of [`Live::close`].
    closer: Option<oneshot::Sender<()>>,
    /// The outgoing frames, batched until the current dispatch ends.
    payloads: SortedMap<NodeId, Vec<Vec<u8>>>,
    find_peers: FindPeers,
    recipients: Recipients,
}

impl LiveHub {
    /// Creates the hub that serves `commands`.
    pub fn new(commands: HubCommands, find_peers: FindPeers, recipients: Recipients) -> Self {
        Self {
            driver: Driver::new(Hub::new(fastrand::u64(..))),
            live: commands.live.clone(),
            commands: Some(commands),
            feeds: HashMap::new(),
            forwards: HashMap::new(),
            last_forward: 0,
            closer: None,
            payloads: SortedMap::new(),
            find_peers,
            recipients,
        }
    }
}

impl Carrier for LiveHub {
    type Machine = Hub;

    fn driver(&mut self) -> &mut Driver<Hub> {
        &mut self.driver
    }

    fn carry(&mut self, effect: Effect, ctx: &mut FairContext<Self>) {
        match effect {
            Effect::Send(to, frame) => {
                self.payloads.entry(to).or_default().push(codec::encode(&frame));
            }
            Effect::Deliver(subject, update) => {
                if let Some((feed, _)) = self.feeds.get(&subject) {
                    feed.push(update);
                }
            }
            Effect::Wanted(subject, is_wanted) => {
                self.live.set_wanted_elsewhere(subject, is_wanted);
            }
            Effect::Used(hash) => self.live.set_used(hash),
            Effect::Closed => {
                if let Some(caller) = self.closer.take() {
                    _ = caller.send(());
                }
            }
            Effect::FindPeers => {
                let peers = (self.find_peers)().into_actor(self);
                ctx.spawn(peers.map(|peers, hub, ctx| hub.input(Input::Peers(peers), ctx)));
            }
            Effect::Read(keys) => {
                let read = ReadActors { keys, messages_max: 1, bytes_max: BACKLOG_BYTES };
                let rows = self.recipients.read.call(read).into_actor(self);
                ctx.spawn(rows.map(|rows, hub, ctx| {
                    if let Err(error) = &rows {
                        tracing::debug!(%error, "failed to read watched actors; will retry");
                    }
                    let states = rows.unwrap_or_default().into_iter().map(|row| row.state);
                    hub.input(Input::Read(states.collect()), ctx);
                }));
            }
            Effect::Forwarded(number, is_confirmed) => {
                if let Some((caller, _)) = self.forwards.remove(&number) {
                    _ = caller.send(is_confirmed);
                }
            }
        }
    }

    fn publish(&mut self, _: &mut FairContext<Self>) {
        self.live.metrics().live_messages_dropped.add(self.driver.machine_mut().take_dropped());
        while let Some((to, payloads)) = self.payloads.pop_first() {
            self.recipients.dispatch.do_send(Dispatch {
                to,
                service: ParcelService::Live,
                payloads,
            });
        }
    }
}

impl Actor for LiveHub {
    type Context = FairContext<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        if let Some(mut commands) = self.commands.take() {
            ctx.add_stream(futures_util::stream::poll_fn(move |task| commands.poll(task)));
        }
    }
}

impl StreamHandler<CommandBatch> for LiveHub {
    fn handle(&mut self, CommandBatch(commands): CommandBatch, ctx: &mut Self::Context) {
        let mut messages = SortedMap::<Subject, Vec<LivePayload>>::new();
        let mut close = None;
        for command in commands {
            match command {
                HubCommand::Publish(subject, message, room) => {
                    messages.entry(subject).or_default().push(message);
                    drop(room);
                }
                HubCommand::Subscribe(subject, feed, room) => {
                    self.feeds.insert(subject.clone(), (feed, room));
                    self.input(Input::Subscribe(subject), ctx);
                }
                HubCommand::Close(caller) => {
                    self.closer = Some(caller);
                    close = Some(Input::Close);
                }
                HubCommand::Unsubscribe(subject) => {
                    self.feeds.remove(&subject);
                    self.input(Input::Unsubscribe(subject), ctx);
                }
                HubCommand::Forward(subject, message, room, caller) => {
                    self.last_forward += 1;
                    self.forwards.insert(self.last_forward, (caller, room));
                    self.input(Input::Forward(self.last_forward, subject, message), ctx);
                }
            }
        }
        let published = messages.into_iter().map(|(subject, it)| Input::Publish(subject, it));
        self.inputs(published.chain(close), ctx);
    }
}

impl Handler<Parcels> for LiveHub {
    type Result = ();

    fn handle(&mut self, Parcels { from, payloads }: Parcels, ctx: &mut Self::Context) {
        let frames = payloads.iter().filter_map(|payload| HubFrame::decode(payload));
        self.inputs(frames.map(|frame| Input::Frame(from.clone(), frame)), ctx);
    }
}

/// Without this handler, the courier would report the hub's unsent frames as a loss to other services.
impl Handler<Unsent> for LiveHub {
    type Result = ();

    fn handle(&mut self, unsent: Unsent, ctx: &mut Self::Context) {
        self.input(Input::Lost(unsent.to), ctx);
    }
}

impl Handler<LinkLost> for LiveHub {
    type Result = ();

    fn handle(&mut self, LinkLost(node): LinkLost, ctx: &mut Self::Context) {
        self.input(Input::Lost(node), ctx);
    }
}
