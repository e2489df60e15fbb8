//! `SingletonRouter` runs this node's singletons, and carries calls to them on any node.
//!
//! It owns this node's unanswered calls, and a [`SingletonHost`] task for each singleton.
//! It receives [`CallSingleton`] from callers, and [`Parcels`], [`Unsent`] and
//! [`LinkLost`] from the courier. It sends [`Dispatch`] to the courier, reads the singletons' records, and
//! passes requests to their hosts on this node. If it dies, the node stops.

pub mod host;
pub mod instance;
pub mod messages;

use std::collections::HashMap;
use std::sync::Arc;

use actix::prelude::*;
use actix_rt::ArbiterHandle;
use arc_swap::ArcSwap;
use meshwork_protocol::durable::singleton::Holder;
use meshwork_protocol::durable::singleton::calls::{
    CALLS_MAX, Effect, Input, SingletonCalls, SingletonError, locate,
};
use meshwork_protocol::durable::singleton::wire::{Reply, Request, SingletonPayload};
use meshwork_protocol::id::NodeId;
use meshwork_protocol::member::Member;
use meshwork_protocol::store::jobs::serial_chunks::ReadSerialChunk;
use meshwork_protocol::wire::codec;
use meshwork_protocol::wire::parcel::ParcelService;
use tokio::sync::mpsc::error::TrySendError;
use tokio::sync::{mpsc, oneshot};

use crate::membership::member_table::MemberTable;
use crate::runtime::driver::{Carrier, Driver};
use crate::runtime::fair::FairContext;
use crate::runtime::identity::Identity;
use crate::runtime::start::node_actor;
use crate::runtime::task::{SpawnedResponse, spawn};
use crate::singletons::host::SingletonHost;
use crate::singletons::messages::{AwaitSingletons, CallSingleton, Incoming, SingletonCaller};
use crate::store::messages::StoreRecipient;
use crate::transport::messages::{Dispatch, LinkLost, Parcels, Unsent, UnsentCause};

/// The dependencies of a [`SingletonRouter`].
pub struct Setup {
    /// This node.
    pub identity: Arc<Identity>,
    /// The member table of the mesh.
    pub table: Arc<ArcSwap<MemberTable>>,
    /// `Courier`.
    pub dispatch: Recipient<Dispatch>,
    /// The store.
    pub read: StoreRecipient<ReadSerialChunk>,
}

impl Setup {
    fn is_live(&self, node: &NodeId) -> bool {
        *node == self.identity.node
            || self.identity.links().is_unlinked(node)
            || self.table.load().get(node).is_some_and(Member::is_present)
    }
}

/// The actor that runs this node's singletons and routes calls to singletons.
pub struct SingletonRouter {
    driver: Driver<SingletonCalls<SingletonCaller>>,
    setup: Setup,
    /// The request queue of each singleton's host, by name. Dropping a sender stops that host.
    hosts: HashMap<String, mpsc::Sender<Incoming>>,
}

impl SingletonRouter {
    /// Creates a router, and starts each host on its arbiter.
    pub fn new(setup: Setup, hosts: Vec<(SingletonHost, ArbiterHandle)>) -> Self {
        let hosts = hosts.into_iter().map(|(host, arbiter)| {
            let (name, (queue, requests)) = (host.name.clone(), mpsc::channel(CALLS_MAX));
            arbiter.spawn_fn(move || drop(spawn(host.run(requests))));
            (name, queue)
        });
        Self {
            driver: Driver::new(SingletonCalls::new(fastrand::u64(..))),
            setup,
            hosts: hosts.collect(),
        }
    }

    fn send(&mut self, to: NodeId, payload: SingletonPayload, ctx: &mut FairContext<Self>) {
        if to == self.setup.identity.node {
            return self.receive(to, payload, ctx);
        }
        let payloads = vec![codec::encode(&payload)];
        self.setup.dispatch.do_send(Dispatch { to, service: ParcelService::Singletons, payloads });
    }

    fn receive(&mut self, from: NodeId, payload: SingletonPayload, ctx: &mut FairContext<Self>) {
        match payload {
            SingletonPayload::Reply(id, reply) => self.input(Input::Replied(from, id, reply), ctx),
            SingletonPayload::Request(id, request) => {
                let reply = self.deliver(request).into_actor(self);
                ctx.spawn(reply.map(move |reply, router, ctx| {
                    router.send(from, SingletonPayload::Reply(id, reply), ctx);
                }));
            }
        }
    }

    fn deliver(&self, request: Request) -> impl Future<Output = Reply> + use<> {
        let (sender, reply) = oneshot::channel();
        let host = self.hosts.get(&request.singleton);
        let queued = host.map(|host| host.try_send((request, sender)));
        async move {
            match queued {
                Some(Ok(())) => reply.await.unwrap_or(Reply::Interrupted),
                Some(Err(TrySendError::Full(_))) => Reply::Overloaded,
                Some(Err(TrySendError::Closed(_))) | None => Reply::NotHere,
            }
        }
    }
}

impl Carrier for SingletonRouter {
    type Machine = SingletonCalls<SingletonCaller>;

    fn driver(&mut self) -> &mut Driver<Self::Machine> {
        &mut self.driver
    }

    fn carry(&mut self, effect: Effect<SingletonCaller>, ctx: &mut FairContext<Self>) {
        match effect {
            Effect::Locate(name) => {
                let read = self.setup.read.call(ReadSerialChunk::state(Holder::key(&name)));
                ctx.spawn(read.into_actor(self).map(move |read, router, ctx| {
                    let location = read
                        .and_then(|(state, _)| Holder::decode(&state))
                        .map_err(SingletonError::Store)
                        .and_then(|holder| locate(&name, holder, |it| router.setup.is_live(it)));
                    router.input(Input::Located(name, location), ctx);
                }));
            }
            Effect::Send(to, id, request) => {
                self.send(to, SingletonPayload::Request(id, request), ctx);
            }
            // The caller may have stopped waiting.
            Effect::Answer(caller, result) => drop(caller.send(result)),
        }
    }
}

node_actor!(SingletonRouter);

impl Actor for SingletonRouter {
    type Context = FairContext<Self>;
}

impl Handler<CallSingleton> for SingletonRouter {
    type Result = ();

    fn handle(&mut self, CallSingleton(caller, request): CallSingleton, ctx: &mut Self::Context) {
        self.driver.machine_mut().check_location(&request.singleton, |it| self.setup.is_live(it));
        self.input(Input::Call(caller, request), ctx);
    }
}

impl Handler<AwaitSingletons> for SingletonRouter {
    type Result = SpawnedResponse<()>;

    fn handle(&mut self, _: AwaitSingletons, _: &mut Self::Context) -> Self::Result {
        let hosts = self.hosts.clone();
        SpawnedResponse::new(async move {
            for host in hosts.into_values() {
                host.closed().await;
            }
        })
    }
}

impl Handler<Parcels> for SingletonRouter {
    type Result = ();

    fn handle(&mut self, Parcels { from, payloads }: Parcels, ctx: &mut Self::Context) {
        for bytes in payloads {
            match SingletonPayload::decode(&bytes) {
                Ok(payload) => self.receive(from.clone(), payload, ctx),
                Err(error) => tracing::debug!(%from, %error, "dropped a payload for singletons"),
            }
        }
    }
}

impl Handler<Unsent> for SingletonRouter {
    type Result = ();

    fn handle(&mut self, Unsent { to, cause, payloads }: Unsent, ctx: &mut Self::Context) {
        for bytes in payloads {
            match (SingletonPayload::decode(&bytes), cause) {
                (Ok(SingletonPayload::Request(id, _)), UnsentCause::Unreachable) => {
                    self.input(Input::Unreachable(to.clone(), id), ctx);
                }
                (Ok(SingletonPayload::Request(id, _)), UnsentCause::Full) => {
                    self.input(Input::Replied(to.clone(), id, Reply::Overloaded), ctx);
                }
                (Ok(SingletonPayload::Reply(id, Reply::Handled(_))), UnsentCause::Full) => {
                    let reason = "the connection has no room for it; make fewer calls at once";
                    let reply = Reply::InvalidReply(reason.into());
                    self.send(to.clone(), SingletonPayload::Reply(id, reply), ctx);
                }
                // Drop any other payload. Its caller gets `LinkLost` from the courier on the
                // caller's node, or times out.
                _ => {}
            }
        }
    }
}

impl Handler<LinkLost> for SingletonRouter {
    type Result = ();

    fn handle(&mut self, LinkLost(node): LinkLost, ctx: &mut Self::Context) {
        self.input(Input::LinkLost(node), ctx);
    }
}
