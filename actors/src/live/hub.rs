//! `LiveHub` connects this process's publishers and subscribers to those of other processes.
//!
//! It owns a [`ReliableHub`], and writes to the subscribers' backlogs. It receives the commands of [`Live`], and
//! [`Parcels`], [`Unsent`] and [`LinkLost`] from the courier and the relay. It sends [`Dispatch`] to both,
//! finds its peers in the store, and reads the states of watched actors. If it dies, the node stops.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use actix::prelude::*;
use futures_util::future::LocalBoxFuture;
use indexmap::IndexMap;
use meshwork_protocol::id::{Generation, NodeId};
use meshwork_protocol::live::bounds::BACKLOG_BYTES;
use meshwork_protocol::live::budget::UnreadBudget;
use meshwork_protocol::live::directory::PeerListing;
use meshwork_protocol::live::effect::{Effect, SubjectUpdate};
use meshwork_protocol::live::frame::{HubFrame, LivePayload};
use meshwork_protocol::live::hub::Input;
use meshwork_protocol::live::reliable::ReliableHub;
use meshwork_protocol::live::subject::Subject;
use meshwork_protocol::sort::{CollectOrdered, IntoSorted};
use meshwork_protocol::store::inspect::actors::{ReadActors, ReadVersions};
use meshwork_protocol::store::nodes::subscribers::ListSubscribers;
use meshwork_protocol::store::{Leases, StoreError};
use meshwork_protocol::wire::codec;
use meshwork_protocol::wire::parcel::ParcelService;
use tokio::sync::oneshot;

use super::feed::SubjectFeed;
use super::handle::{CommandBatch, HubCommand, HubCommands, Live};
use super::quota::QuotaGuard;
use crate::runtime::driver::{Carrier, Driver};
use crate::runtime::fair::{FairContext, StartFair};
use crate::runtime::start::node_actor;
use crate::store::messages::StoreRecipient;
use crate::transport::messages::{Dispatch, LinkLost, Parcels, Unsent};

/// The node name under which `TestMesh` takes a lease to claim jobs. No hub runs under that name, so
/// it is excluded from the peers.
pub const TEST_LEASE: &str = "TestMesh::drain";

/// Lists the other live nodes.
pub type FindPeers = Box<dyn Fn() -> LocalBoxFuture<'static, BTreeMap<NodeId, Generation>>>;

/// Returns whether frames can travel between this process and the nodes.
pub type HasRoute = Box<dyn Fn() -> LocalBoxFuture<'static, bool>>;

/// The recipients of the hub's messages.
pub struct Recipients {
    /// `Courier`, or a client's route through the store.
    pub dispatch: Recipient<Dispatch>,
    /// `Relay`, or a client's route through the store.
    pub relay: Recipient<Dispatch>,
    /// The store.
    pub subscribers: StoreRecipient<ListSubscribers>,
    /// The store.
    pub leases: StoreRecipient<Leases>,
    /// The store.
    pub versions: StoreRecipient<ReadVersions>,
    /// The store.
    pub read: StoreRecipient<ReadActors>,
}

/// The actor that connects publishers and subscribers.
pub struct LiveHub {
    driver: Driver<ReliableHub>,
    name: NodeId,
    generation: Option<Generation>,
    unread: UnreadBudget,
    live: Live,
    commands: Option<HubCommands>,
    feeds: HashMap<Subject, (Arc<SubjectFeed>, QuotaGuard)>,
    forwards: HashMap<u64, (oneshot::Sender<bool>, QuotaGuard)>,
    last_forward: u64,
    /// The caller of [`Live::close`].
    closer: Option<oneshot::Sender<()>>,
    /// The outgoing frames, batched until the current dispatch ends.
    payloads: IndexMap<NodeId, Vec<Vec<u8>>>,
    find_peers: FindPeers,
    has_route: Option<HasRoute>,
    /// The value of [`ReliableHub::keeps_states`] that was last passed to `live`.
    keeps_states: bool,
    recipients: Recipients,
}

impl LiveHub {
    /// Creates the hub that serves `commands`. A client has no generation.
    pub fn new(
        name: NodeId,
        generation: Option<Generation>,
        commands: HubCommands,
        find_peers: FindPeers,
        recipients: Recipients,
    ) -> Self {
        Self {
            driver: Driver::new(ReliableHub::new(fastrand::u64(..))),
            name,
            generation,
            unread: UnreadBudget::default(),
            live: commands.live.clone(),
            commands: Some(commands),
            feeds: HashMap::new(),
            forwards: HashMap::new(),
            last_forward: 0,
            closer: None,
            payloads: IndexMap::new(),
            find_peers,
            has_route: None,
            keeps_states: false,
            recipients,
        }
    }

    /// Sets a check for whether this process can reach the nodes. While the check fails, the
    /// process does not register as a subscriber, so that no node waits for it.
    #[must_use]
    pub fn with_route_check(self, has_route: HasRoute) -> Self {
        Self { has_route: Some(has_route), ..self }
    }

    fn deliver(&mut self, subject: &Subject, update: SubjectUpdate) {
        let Some((feed, _)) = self.feeds.get(subject) else { return };
        let must_evict = self.unread.add(&update);
        feed.push(self.driver.now(), update);
        if must_evict {
            let (feeds, backlogs): (Vec<_>, Vec<_>) =
                self.feeds.values().filter_map(|(feed, _)| Some((feed, feed.unread()?))).unzip();
            self.unread.evict(&backlogs).into_iter().for_each(|index| feeds[index].clear());
        }
    }

    fn list(&self, subscribes: bool) -> impl Future<Output = Option<PeerListing>> + use<> {
        let (name, leases) = (self.name.clone(), self.recipients.leases.clone());
        let subscribers = self.recipients.subscribers.clone();
        let has_route = self.has_route.as_ref().map(|check| check());
        async move {
            if let Some(has_route) = has_route
                && !has_route.await
            {
                return Some(PeerListing::default());
            }
            let subscribers = subscribers.call(ListSubscribers { name: name.clone(), subscribes });
            let log = |error: StoreError| tracing::debug!(%error, "failed to list subscribers and nodes; will retry");
            // Wait until this process's subscriber entry is committed before reading the leases.
            let subscribers = subscribers.await.map_err(log).ok()?.into_iter().collect();
            let owners =
                leases.call(Leases).await.map_err(log).ok()?.into_iter().map(|it| it.owner);
            let others = owners.filter(|it| it.node != name && it.node.as_str() != TEST_LEASE);
            Some(PeerListing {
                nodes: others.map(|it| (it.node, it.generation)).collect_ordered(),
                subscribers,
            })
        }
    }
}

impl Carrier for LiveHub {
    type Machine = ReliableHub;

    fn driver(&mut self) -> &mut Driver<ReliableHub> {
        &mut self.driver
    }

    fn carry(&mut self, effect: Effect, ctx: &mut FairContext<Self>) {
        match effect {
            Effect::Send(to, frame) => {
                self.payloads.entry(to).or_default().push(codec::encode(&frame));
            }
            Effect::Relay(to, frame) => {
                let payloads = vec![codec::encode(&frame)];
                self.recipients.relay.do_send(Dispatch {
                    to,
                    service: ParcelService::Live,
                    payloads,
                });
            }
            Effect::Deliver(subject, update) => self.deliver(&subject, update),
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
            Effect::List(subscribes) => {
                let listing = self.list(subscribes).into_actor(self);
                ctx.spawn(listing.map(|it, hub, ctx| hub.input(Input::Listed(it), ctx)));
            }
            Effect::ReadVersions(keys) => {
                let versions =
                    self.recipients.versions.call(ReadVersions { keys }).into_actor(self);
                ctx.spawn(versions.map(|it, hub, ctx| {
                    hub.input(Input::Versions(it.unwrap_or_default()), ctx);
                }));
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
        let keeps_states = self.driver.machine().keeps_states();
        if std::mem::replace(&mut self.keeps_states, keeps_states) != keeps_states {
            self.live.set_all_states_wanted(keeps_states);
        }
        for (to, payloads) in std::mem::take(&mut self.payloads).into_sorted() {
            self.recipients.dispatch.do_send(Dispatch {
                to,
                service: ParcelService::Live,
                payloads,
            });
        }
    }
}

impl LiveHub {
    /// Starts the actor on the current arbiter, outside a node. Unlike `start_fair`, this method is
    /// not compiled again in the caller's crate.
    #[inline(never)]
    pub fn start_unsupervised(self) -> Addr<Self> {
        self.start_fair().into_addr()
    }
}

node_actor!(LiveHub);

impl Actor for LiveHub {
    type Context = FairContext<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        self.inputs(self.generation.map(Input::Open), ctx);
        if let Some(mut commands) = self.commands.take() {
            ctx.add_stream(futures_util::stream::poll_fn(move |task| commands.poll(task)));
        }
    }
}

impl StreamHandler<CommandBatch> for LiveHub {
    fn handle(&mut self, CommandBatch(commands): CommandBatch, ctx: &mut Self::Context) {
        let mut messages = IndexMap::<Subject, Vec<LivePayload>>::new();
        let mut is_closing = false;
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
                    is_closing = true;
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
        let published =
            messages.into_sorted().into_iter().map(|(subject, it)| Input::Publish(subject, it));
        self.inputs(published.chain(is_closing.then_some(Input::Close)), ctx);
        if is_closing {
            self.feeds.values().for_each(|(feed, _)| feed.close());
        }
    }
}

impl Handler<Parcels> for LiveHub {
    type Result = ();

    fn handle(&mut self, Parcels { from, payloads }: Parcels, ctx: &mut Self::Context) {
        let frames = payloads.iter().filter_map(|payload| HubFrame::decode(payload));
        self.inputs(frames.map(|frame| Input::Frame(from.clone(), frame)), ctx);
    }
}

impl Handler<Unsent> for LiveHub {
    type Result = ();

    fn handle(&mut self, unsent: Unsent, ctx: &mut Self::Context) {
        let frames = unsent.payloads.iter().filter_map(|payload| HubFrame::decode(payload));
        self.inputs(frames.map(|frame| Input::Returned(unsent.to.clone(), frame)), ctx);
    }
}

impl Handler<LinkLost> for LiveHub {
    type Result = ();

    fn handle(&mut self, LinkLost(node): LinkLost, ctx: &mut Self::Context) {
        self.input(Input::Lost(node), ctx);
    }
}
