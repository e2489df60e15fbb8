//! Runs a client's subscription hub, which exchanges frames with the nodes through the store.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use actix::prelude::*;
use meshwork_actors::live::handle::Live;
use meshwork_actors::live::hub::{FindPeers, HasRoute, LiveHub, Recipients};
use meshwork_actors::runtime::clock::Clock;
use meshwork_actors::runtime::driver::{Carrier, Driver};
use meshwork_actors::runtime::fair::{Budget, FairContext, StartFair};
use meshwork_actors::store::messages::StoreHandle;
use meshwork_actors::transport::messages::{Dispatch, LinkLost, Parcels, Unsent, UnsentCause};
use meshwork_protocol::id::{Generation, NodeId};
use meshwork_protocol::live::error::LiveError;
use meshwork_protocol::live::frame::LivePayload;
use meshwork_protocol::live::subject::Subject;
use meshwork_protocol::relay::{Effect, Input, StoreRoute};
use meshwork_protocol::sort::CollectOrdered;
use meshwork_protocol::store::Leases;
use meshwork_protocol::store::nodes::relay::SendHints;
use meshwork_protocol::time::Instant;
use meshwork_protocol::wire::hint::Hint;
use tokio::sync::Mutex;

/// How long a client reuses its list of nodes. Reading it costs two requests.
const CLIENT_PEERS_FRESH_FOR: Duration = Duration::from_secs(2);

/// A client's access to subscriptions.
pub(super) struct ClientLive {
    pub(super) live: Live,
    /// `None` if the client shares a node's hub.
    peers: Option<Arc<ClientPeers>>,
}

impl ClientLive {
    /// Uses the subscription hub of a node in this process.
    pub(super) fn of_node(live: Live) -> Self {
        Self { live, peers: None }
    }

    /// Starts a subscription hub on this thread, and the actor that relays its frames through the
    /// store. Neither sends a store request before it is first used.
    pub(super) fn start(
        store: &StoreHandle,
        name: &NodeId,
        has_notices: bool,
    ) -> (Self, Recipient<ParcelsStored>) {
        let status = if has_notices { Ok(()) } else { Err(LiveError::NoRoute) };
        let known =
            Mutex::new(CachedPeers { nodes: BTreeMap::new(), status, until: Instant::ZERO });
        let peers = Arc::new(ClientPeers { store: store.clone(), name: name.clone(), known });
        let shared = peers.clone();
        let find_peers: FindPeers = Box::new(move || {
            let peers = shared.clone();
            Box::pin(async move { peers.known().await.nodes })
        });
        let shared = peers.clone();
        let has_route: HasRoute = Box::new(move || {
            let peers = shared.clone();
            Box::pin(async move { peers.known().await.status != Err(LiveError::NoRoute) })
        });
        let (live, commands) = Live::channel(Arc::default());
        let route = ClientRoute::create_fair(Budget::default(), |ctx| {
            let recipients = Recipients {
                dispatch: ctx.address().recipient(),
                relay: ctx.address().recipient(),
                subscribers: store.list_subscribers.clone(),
                leases: store.leases.clone(),
                versions: store.read_versions.clone(),
                read: store.read_actors.clone(),
            };
            let hub = LiveHub::new(name.clone(), None, commands, find_peers, recipients)
                .with_route_check(has_route)
                .start_unsupervised();
            let route = StoreRoute::of_client(name.clone(), fastrand::u64(..), Clock.now());
            ClientRoute { driver: Driver::new(route), store: store.clone(), hub }
        });
        (Self { live, peers: Some(peers) }, route.into_addr().recipient())
    }

    /// Checks that frames can travel between this client and the nodes.
    pub(super) async fn check_route(&self) -> Result<(), LiveError> {
        match &self.peers {
            Some(peers) => peers.known().await.status,
            None => Ok(()),
        }
    }

    pub(super) async fn publish(
        &self,
        topic: &Subject,
        message: LivePayload,
    ) -> Result<(), LiveError> {
        if self.peers.is_none() {
            return self.live.publish(topic, message).await;
        }
        self.check_route().await?;
        self.live.forward(topic, message).await
    }
}

/// The nodes that a client can reach.
struct ClientPeers {
    store: StoreHandle,
    name: NodeId,
    known: Mutex<CachedPeers>,
}

#[derive(Clone)]
struct CachedPeers {
    /// The result of the last read that succeeded.
    nodes: BTreeMap<NodeId, Generation>,
    status: Result<(), LiveError>,
    until: Instant,
}

impl ClientPeers {
    async fn known(&self) -> CachedPeers {
        let mut known = self.known.lock().await;
        if known.until <= Clock.now() && known.status != Err(LiveError::NoRoute) {
            let status = self.read().await.map(|nodes| known.nodes = nodes);
            known.status = status;
            known.until = Clock.now() + CLIENT_PEERS_FRESH_FOR;
        }
        CachedPeers::clone(&known)
    }

    async fn read(&self) -> Result<BTreeMap<NodeId, Generation>, LiveError> {
        let listen = SendHints { from: self.name.clone(), hints: Vec::new() };
        if !self.store.call(listen).await? {
            return Err(LiveError::NoRoute);
        }
        let leases = self.store.call(Leases).await?;
        Ok(leases
            .into_iter()
            .filter(|it| !it.reaped)
            .map(|it| (it.owner.node, it.owner.generation))
            .collect_ordered())
    }
}

/// Notifies the route that the given node has stored parcels for the client.
#[derive(Message)]
#[rtype(result = "()")]
pub(super) struct ParcelsStored(pub(super) NodeId);

/// The client's counterpart of a node's `Relay`.
struct ClientRoute {
    driver: Driver<StoreRoute>,
    store: StoreHandle,
    hub: Addr<LiveHub>,
}

impl Carrier for ClientRoute {
    type Machine = StoreRoute;

    fn driver(&mut self) -> &mut Driver<StoreRoute> {
        &mut self.driver
    }

    fn carry(&mut self, effect: Effect, ctx: &mut FairContext<Self>) {
        match effect {
            Effect::Swap(swap) => {
                let swapped = self.store.call(swap).into_actor(self);
                ctx.spawn(swapped.map(|it, route, ctx| route.input(Input::Swapped(it), ctx)));
            }
            Effect::Payload(from, _, bytes) => {
                self.hub.do_send(Parcels { from, payloads: vec![bytes] });
            }
            Effect::Unreachable(to, _, bytes) => {
                self.hub.do_send(Unsent {
                    to,
                    cause: UnsentCause::Unreachable,
                    payloads: vec![bytes],
                });
            }
            Effect::Full(node, ..) | Effect::Lost(node) => {
                self.hub.do_send(LinkLost(node));
            }
            Effect::Notify(hints) => {
                // If this fails, the parcels expire and are reported as lost.
                let sent = self.store.call(hints).into_actor(self);
                ctx.spawn(sent.map(|_, route, ctx| route.input(Input::Notified, ctx)));
            }
            // These effects cannot occur, because a client sends only application payloads over
            // this route.
            Effect::Body(..) | Effect::Watched(..) => {}
        }
    }
}

impl Actor for ClientRoute {
    type Context = FairContext<Self>;
}

impl Handler<Dispatch> for ClientRoute {
    type Result = ();

    fn handle(&mut self, Dispatch { to, service, payloads }: Dispatch, ctx: &mut Self::Context) {
        let input = |bytes| Input::Payload { to: to.clone(), is_live: true, service, bytes };
        self.inputs(payloads.into_iter().map(input), ctx);
    }
}

impl Handler<ParcelsStored> for ClientRoute {
    type Result = ();

    fn handle(&mut self, ParcelsStored(from): ParcelsStored, ctx: &mut Self::Context) {
        self.input(Input::Hinted(from, Hint::Parcels), ctx);
    }
}
