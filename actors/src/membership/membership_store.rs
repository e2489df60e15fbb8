//! `MembershipStore` maintains the member table by driving [`Members`].
//!
//! It owns the table with its tombstones, this node's incarnation number, and the joins and state
//! exchanges in progress. It decides which of two conflicting records wins, and publishes the table
//! as an `Arc` snapshot. If it dies, the node stops.
//!
//! It receives:
//!
//! - [`MembersHeard`], [`MemberVerdict`] and [`IsolationChanged`] from the prober;
//! - [`PeerRequest`] from the gossip socket;
//! - [`GenerationChanged`] and [`LeasesListed`] from the lease keeper;
//! - [`SubscribeMembership`], [`JoinSeeds`], [`ReadLoads`], [`SetTags`] and [`Leave`] from the
//!   node.
//!
//! It sends:
//!
//! - [`SpreadChanged`] and [`AnnounceLeave`] to the prober;
//! - [`Dial`] to the gossip socket;
//! - [`MembershipChanged`] and [`LoadChanged`] to the actors of this node that track members;
//! - membership events to subscribers.
//!
//! The reply to [`Leave`] is sent only after the gossip socket has sent the datagrams that announce
//! the departure. A datagram that is still in an actor's mailbox when the node stops would never be
//! sent.

use std::collections::HashMap;
use std::sync::Arc;

use actix::prelude::*;
use arc_swap::ArcSwap;
use meshwork_protocol::membership::members::{DialError, Effect, Input, Members};
use meshwork_protocol::membership::{MembershipEvent, MembershipSnapshot};
use meshwork_protocol::wire::datagram::Sender;
use meshwork_protocol::wire::stream::{GossipResponse, StreamError};
use tokio::sync::oneshot;

use super::change_log::MembershipLog;
use crate::membership::member_table::MemberTable;
use crate::membership::messages::{
    AnnounceLeave, Dial, GenerationChanged, IsolationChanged, JoinSeeds, LeasesListed, Leave,
    LoadChanged, MemberVerdict, MembersHeard, MembershipChanged, PeerRequest, ReadLoads, SetTags,
    SpreadChanged, SubscribeMembership,
};
use crate::runtime::driver::{Carrier, Driver};
use crate::runtime::fair::FairContext;
use crate::runtime::messages::NodeNotice;
use crate::runtime::metrics::Metrics;
use crate::runtime::start::node_actor;
use crate::runtime::subscribers::{Publisher, Subscribers};
use crate::runtime::task::{SpawnedResponse, spawn};

/// The actors that `MembershipStore` sends to.
pub struct Recipients {
    /// `SwimProber`.
    pub spread: Recipient<SpreadChanged>,
    /// `SwimProber`.
    pub announce_leave: Recipient<AnnounceLeave>,
    /// `GossipSocket`.
    pub dial: Recipient<Dial>,
    /// `RingKeeper`, `Stealer`, `LeaseKeeper`, `DequeOwner`.
    pub followers: Vec<Recipient<MembershipChanged>>,
    /// `Stealer`.
    pub loads: Vec<Recipient<LoadChanged>>,
    /// The node.
    pub notices: Recipient<NodeNotice>,
}

/// The result of a TCP request.
#[derive(Message)]
#[rtype(result = "()")]
struct Dialled {
    id: u64,
    result: Result<(Sender, GossipResponse), DialError>,
}

/// The actor that maintains the member table. Send it [`SubscribeMembership`] to receive membership
/// events.
pub struct MembershipStore {
    driver: Driver<Members>,
    table: Arc<ArcSwap<MemberTable>>,
    subscribers: Subscribers<MembershipEvent, MembershipSnapshot>,
    /// The reply channels of unanswered requests from peers.
    requests: HashMap<u64, oneshot::Sender<GossipResponse>>,
    next_request: u64,
    change_log: MembershipLog,
    metrics: Arc<Metrics>,
    recipients: Recipients,
}

impl MembershipStore {
    /// Creates the actor that drives the `members` state machine and publishes the member table in
    /// `table`.
    #[doc(hidden)]
    pub fn new(
        members: Members,
        table: Arc<ArcSwap<MemberTable>>,
        metrics: Arc<Metrics>,
        recipients: Recipients,
    ) -> Self {
        Self {
            driver: Driver::new(members),
            table,
            subscribers: Subscribers::default(),
            requests: HashMap::new(),
            next_request: 0,
            change_log: MembershipLog::default(),
            metrics,
            recipients,
        }
    }

    fn members(&self) -> &Members {
        self.driver.machine()
    }

    fn publish_table(&self) {
        let epoch = self.members().epoch();
        let members: Arc<[_]> = self.members().table().cloned().collect();
        self.table.store(Arc::new(MemberTable { epoch, members }));
    }
}

node_actor!(MembershipStore);

impl Actor for MembershipStore {
    type Context = FairContext<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        self.publish_table();
        self.input(Input::Start, ctx);
    }
}

impl Carrier for MembershipStore {
    type Machine = Members;

    fn driver(&mut self) -> &mut Driver<Members> {
        &mut self.driver
    }

    fn publish(&mut self, _: &mut FairContext<Self>) {
        let counters = self.driver.machine().counters();
        self.metrics.false_alarms.set(counters.false_alarms);
        self.metrics.refutations.set(counters.refutations);
        self.metrics.syncs.set(counters.syncs);
        self.metrics.records_unusable.set(counters.records_unusable);
    }

    fn carry(&mut self, effect: Effect, ctx: &mut FairContext<Self>) {
        match effect {
            Effect::Changed(changed) => {
                self.publish_table();
                self.recipients.spread.do_send(SpreadChanged(changed));
            }
            Effect::Event(event) => {
                let now = self.driver.now();
                self.change_log.log(now, self.driver.machine(), &event);
                // A state exchange with a peer can produce many events. Publish the table only for
                // the first event, because the table already reflects the later events.
                if self.table.load().epoch < event.epoch {
                    self.publish_table();
                }
                for follower in &self.recipients.followers {
                    follower.do_send(MembershipChanged(event.clone()));
                }
                self.emit(&event, ctx);
            }
            Effect::Load(report) => {
                for recipient in &self.recipients.loads {
                    recipient.do_send(LoadChanged(report.clone()));
                }
            }
            Effect::Dial { id, to, request } => {
                let dial = self.recipients.dial.send(Dial { to, request });
                let me = ctx.address();
                spawn(async move {
                    let result = dial.await.unwrap_or(Err(DialError::Closed));
                    me.do_send(Dialled { id, result });
                });
            }
            Effect::Respond { id, response } => {
                if let Some(peer) = self.requests.remove(&id) {
                    // The peer may have hung up.
                    let _ = peer.send(response);
                }
            }
            Effect::Decline { id } => {
                self.requests.remove(&id);
            }
            Effect::GenerationTooLow { at_least } => {
                self.recipients.notices.do_send(NodeNotice::GenerationTooLow { at_least });
            }
            Effect::Refused { holder } => {
                self.recipients.notices.do_send(NodeNotice::Refused { holder });
            }
            Effect::SeedUnreachable { seed, error } => {
                let refused = matches!(error, DialError::Stream(StreamError::OtherMesh(_)));
                let reason = error.to_string();
                let notice = NodeNotice::SeedUnreachable { seed, reason, refused };
                self.recipients.notices.do_send(notice);
            }
            Effect::Joined => self.recipients.notices.do_send(NodeNotice::Joined),
            Effect::OwnSeed => self.recipients.notices.do_send(NodeNotice::OwnSeed),
        }
    }
}

impl Handler<MembersHeard> for MembershipStore {
    type Result = ();

    fn handle(&mut self, MembersHeard(heard): MembersHeard, ctx: &mut Self::Context) {
        self.change_log.record_contact(self.driver.now(), &heard.from);
        self.input(Input::Heard(heard), ctx);
    }
}

impl Handler<MemberVerdict> for MembershipStore {
    type Result = ();

    fn handle(&mut self, MemberVerdict(verdict): MemberVerdict, ctx: &mut Self::Context) {
        self.input(Input::Verdict(verdict), ctx);
    }
}

impl Handler<IsolationChanged> for MembershipStore {
    type Result = ();

    fn handle(&mut self, IsolationChanged(is_isolated): IsolationChanged, ctx: &mut Self::Context) {
        self.input(Input::Isolated(is_isolated), ctx);
    }
}

impl Handler<ReadLoads> for MembershipStore {
    type Result = MessageResult<ReadLoads>;

    fn handle(&mut self, _: ReadLoads, _: &mut Self::Context) -> Self::Result {
        MessageResult(self.driver.machine().loads().reports(self.driver.now()))
    }
}

impl Handler<SetTags> for MembershipStore {
    type Result = ();

    fn handle(&mut self, SetTags(tags): SetTags, ctx: &mut Self::Context) {
        self.input(Input::SetTags(tags), ctx);
    }
}

impl Handler<PeerRequest> for MembershipStore {
    type Result = SpawnedResponse<Option<GossipResponse>>;

    fn handle(
        &mut self,
        PeerRequest { from, request }: PeerRequest,
        ctx: &mut Self::Context,
    ) -> Self::Result {
        self.change_log.record_contact(self.driver.now(), &from.node);
        let id = self.next_request;
        self.next_request += 1;
        let (sender, receiver) = oneshot::channel();
        self.requests.retain(|_, peer| !peer.is_closed());
        self.requests.insert(id, sender);
        self.input(Input::Request { id, from, request }, ctx);
        SpawnedResponse::new(async move { receiver.await.ok() })
    }
}

impl Handler<Dialled> for MembershipStore {
    type Result = ();

    fn handle(&mut self, Dialled { id, result }: Dialled, ctx: &mut Self::Context) {
        if let Ok((by, _)) = &result {
            self.change_log.record_contact(self.driver.now(), &by.node);
        }
        self.input(Input::Response { id, result }, ctx);
    }
}

impl Publisher for MembershipStore {
    type Event = MembershipEvent;
    type Snapshot = MembershipSnapshot;

    fn subscribers(&mut self) -> &mut Subscribers<MembershipEvent, MembershipSnapshot> {
        &mut self.subscribers
    }

    fn snapshot(&self) -> MembershipSnapshot {
        self.members().snapshot()
    }
}

impl Handler<SubscribeMembership> for MembershipStore {
    type Result = ();

    fn handle(&mut self, subscribe: SubscribeMembership, ctx: &mut Self::Context) {
        self.subscribe(subscribe, ctx);
    }
}

impl Handler<JoinSeeds> for MembershipStore {
    type Result = ();

    fn handle(&mut self, JoinSeeds(seeds): JoinSeeds, ctx: &mut Self::Context) {
        self.input(Input::JoinSeeds(seeds), ctx);
    }
}

impl Handler<LeasesListed> for MembershipStore {
    type Result = ();

    fn handle(&mut self, LeasesListed(leases): LeasesListed, ctx: &mut Self::Context) {
        self.input(Input::Listed(leases), ctx);
    }
}

impl Handler<Leave> for MembershipStore {
    type Result = SpawnedResponse<()>;

    fn handle(&mut self, _: Leave, ctx: &mut Self::Context) -> Self::Result {
        self.input(Input::Leave, ctx);
        let announced = self.recipients.announce_leave.send(AnnounceLeave);
        SpawnedResponse::new(async move {
            // If the prober has stopped, nothing is announced. Peers then detect the departure by
            // probing.
            let _ = announced.await;
        })
    }
}

impl Handler<GenerationChanged> for MembershipStore {
    type Result = ();

    fn handle(
        &mut self,
        GenerationChanged(generation): GenerationChanged,
        ctx: &mut Self::Context,
    ) {
        self.input(Input::GenerationChanged(generation), ctx);
    }
}
