//! `Stealer` takes queued jobs from busier nodes by driving a [`Thief`].
//!
//! It owns the choice of victims (the nodes to steal from) and one connection per victim in use. If
//! it dies, the node stops.
//!
//! It receives [`FindWork`] from the deque owner, [`LoadChanged`] and [`MembershipChanged`] from the
//! membership store, [`SurplusHinted`] from the gossip socket, [`ForgetSteals`] from the lease
//! keeper, and [`PauseStealer`] and [`CloseStealer`] from the node.
//!
//! It sends:
//!
//! - steal requests to victims, and settlements, which report the offered jobs that this node took;
//! - `Transfer` and `ClaimsOf` to the store;
//! - [`RequestFailed`] and [`LinkObserved`] to the lease keeper;
//! - [`PushSorted`], [`ReleasePermits`], [`AcquirePermits`] and [`LowWater`] to the deque owner;
//! - [`JobEvent`] to the result collector.

use std::collections::HashMap;
use std::sync::Arc;

use crate::runtime::fair::FairContext;
use crate::runtime::start::node_actor;
use crate::runtime::task::spawn;
use crate::store::health::log_if_gone;
use actix::prelude::*;
use meshwork_protocol::dispatch::deque::JobSource;
use meshwork_protocol::dispatch::steal::{
    AskError, Effect, Input, StealCounters, Thief, TransferError,
};
use meshwork_protocol::id::{Generation, NodeId, Owner};
use meshwork_protocol::member::Member;
use meshwork_protocol::member::links::LinkObservation;
use meshwork_protocol::membership::Change;
use meshwork_protocol::store::{
    ClaimsOf, Holdings, StoreError, StoreResult, Transfer, Transferred,
};
use meshwork_protocol::time::Instant;
use tokio::sync::mpsc;
use tracing::{Span, field};

use crate::jobs::messages::{
    AcquirePermits, CloseStealer, FindWork, ForgetSteals, JobEvent, LowWater, PauseStealer,
    PushSorted, ReleasePermits, RequestFailed,
};
use crate::jobs::records;
use crate::jobs::steal_session::{OfferArrived, SessionCommand, StealSession};
use crate::membership::messages::{LinkObserved, LoadChanged, MembershipChanged, SurplusHinted};
use crate::runtime::driver::{Carrier, Driver};
use crate::runtime::load_cell::LoadCell;
use crate::store::messages::StoreRecipient;
use crate::transport::channel::Endpoint;
use crate::transport::links::Connector;

/// The maximum number of requests and settlements queued for one connection.
const CONNECTION_QUEUE: usize = 64;

/// A reply from the store or the deque owner.
#[derive(Message)]
#[rtype(result = "()")]
enum StealerReply {
    Transferred { victim: Owner, offer: u64, answer: StoreResult<Vec<Transferred>> },
    ReadBack { victim: Owner, offer: u64, answer: StoreResult<Holdings> },
    Acquired { space: usize },
}

/// The recipients of the stealer's messages.
pub struct Recipients {
    /// The store.
    pub store: StoreRecipients,
    /// `DequeOwner`.
    pub push: Recipient<PushSorted>,
    /// `DequeOwner`.
    pub release: Recipient<ReleasePermits>,
    /// `DequeOwner`.
    pub acquire: Recipient<AcquirePermits>,
    /// `DequeOwner`.
    pub low_water: Recipient<LowWater>,
    /// `ResultCollector`.
    pub events: Recipient<JobEvent>,
    /// `LeaseKeeper`.
    pub failed: Recipient<RequestFailed>,
    /// `LeaseKeeper`.
    pub links: Recipient<LinkObserved>,
}

/// The store's recipients, one for each request that the stealer sends.
pub struct StoreRecipients {
    /// Transfers offered jobs to this node.
    pub transfer: StoreRecipient<Transfer>,
    /// Lists this node's claims.
    pub claims_of: StoreRecipient<ClaimsOf>,
}

/// The dependencies of a stealer.
pub struct Setup {
    /// This node's identity, encryption keys and metrics.
    pub endpoint: Endpoint,
    /// This node's load.
    pub load: Arc<LoadCell>,
    /// Opens connections to victims.
    pub connector: Arc<dyn Connector>,
}

/// The actor that steals jobs from busier nodes.
pub struct Stealer {
    driver: Driver<Thief>,
    setup: Setup,
    connections: HashMap<NodeId, VictimConnection>,
    /// The start time and span of the steal in progress with each victim, from request to
    /// settlement.
    spans: HashMap<NodeId, (Instant, Span)>,
    counted: StealCounters,
    recipients: Recipients,
}

struct VictimConnection {
    /// This node's generation at the time of the handshake. A victim offers jobs only if that is
    /// still this node's current generation.
    generation: Generation,
    member: Member,
    commands: mpsc::Sender<SessionCommand>,
}

impl Stealer {
    /// Creates the actor that drives `thief`.
    pub fn new(thief: Thief, setup: Setup, recipients: Recipients) -> Self {
        let (driver, counted) = (Driver::new(thief), StealCounters::default());
        let (connections, spans) = (HashMap::new(), HashMap::new());
        Self { driver, setup, connections, spans, counted, recipients }
    }

    /// Returns the connection to `victim`. Opens a new one if there is none, or if either node's
    /// generation has changed.
    fn connection(
        &mut self,
        victim: &Member,
        ctx: &FairContext<Self>,
    ) -> &mpsc::Sender<SessionCommand> {
        let generation = self.setup.endpoint.identity.generation();
        let stale = self.connections.get(&victim.id).is_none_or(|connection| {
            connection.commands.is_closed()
                || connection.generation != generation
                || connection.member.generation != victim.generation
                || connection.member.steal != victim.steal
        });
        if stale {
            let (commands, queue) = mpsc::channel(CONNECTION_QUEUE);
            let session = StealSession {
                endpoint: self.setup.endpoint.clone(),
                load: self.setup.load.clone(),
                connector: self.setup.connector.clone(),
                victim: victim.clone(),
                stealer: ctx.address().recipient(),
            };
            spawn(session.run(queue));
            let connection = VictimConnection { generation, member: victim.clone(), commands };
            self.connections.insert(victim.id.clone(), connection);
        }
        &self.connections[&victim.id].commands
    }
}

impl Carrier for Stealer {
    type Machine = Thief;

    fn driver(&mut self) -> &mut Driver<Thief> {
        &mut self.driver
    }

    fn carry(&mut self, effect: Effect, ctx: &mut FairContext<Self>) {
        let Recipients { store, push, release, acquire, low_water, events, .. } = &self.recipients;
        let me = ctx.address();
        match effect {
            Effect::Ask { victim, seq, max } => {
                let span = tracing::debug_span!("steal", victim = %victim.id, seq, max, taken = field::Empty);
                self.spans.insert(victim.id.clone(), (self.driver.now(), span));
                if let Some(age) = self.driver.machine().load_age(&victim.id) {
                    self.setup.endpoint.metrics.jobs().load_ages.observe(age);
                }
                let asked =
                    self.connection(&victim, ctx).try_send(SessionCommand::Ask { seq, max });
                if asked.is_err() {
                    let answer = Err(AskError::Broken);
                    ctx.notify(OfferArrived { victim: victim.id, seq, answer });
                }
            }
            Effect::Transfer { victim, offer, claims, fetch } => {
                let to = self.setup.endpoint.identity.owner();
                let transfer = Transfer { from: victim.clone(), to, claims, fetch };
                let transfer = store.transfer.call(transfer);
                spawn(async move {
                    let answer = transfer.await;
                    me.do_send(StealerReply::Transferred { victim, offer, answer });
                });
            }
            Effect::ReadBack { victim, offer, claims: _ } => {
                let owner = self.setup.endpoint.identity.owner();
                let held = store.claims_of.call(ClaimsOf { owner });
                spawn(async move {
                    let answer = held.await;
                    me.do_send(StealerReply::ReadBack { victim, offer, answer });
                });
            }
            Effect::Settle { victim, offer, taken } => {
                if let Some((_, span)) = self.spans.remove(&victim) {
                    span.record("taken", taken.len());
                }
                // If the settlement is lost, the victim recovers its jobs with a `Retake`.
                if let Some(connection) = self.connections.get(&victim) {
                    let _ = connection.commands.try_send(SessionCommand::Settle { offer, taken });
                }
            }
            Effect::Push { jobs, from } => {
                let Endpoint { metrics, identity, .. } = &self.setup.endpoint;
                let now = self.driver.now();
                let asked = self.spans.get(&from).map_or(now, |(asked, _)| *asked);
                records::stolen(
                    metrics,
                    [&from, &identity.node],
                    &jobs,
                    now.saturating_since(asked),
                );
                let stolen = JobEvent::StolenIn { from, jobs: jobs.len() };
                push.do_send(PushSorted { jobs, source: JobSource::Stolen });
                events.do_send(stolen);
            }
            Effect::Release { space } => release.do_send(ReleasePermits(space)),
            Effect::Acquire => {
                let space = acquire.send(AcquirePermits);
                spawn(async move {
                    me.do_send(StealerReply::Acquired { space: space.await.unwrap_or(0) });
                });
            }
            Effect::LowWater { jobs } => low_water.do_send(LowWater(jobs)),
        }
    }

    fn publish(&mut self, _: &mut FairContext<Self>) {
        let now = self.driver.machine().counters();
        let (metrics, before) = (&self.setup.endpoint.metrics, &self.counted);
        let new = |now: u64, before: u64| usize::try_from(now - before).unwrap_or(0);
        metrics.steals_initiated.add(new(now.steals_initiated, before.steals_initiated));
        metrics.steals_succeeded.add(new(now.steals_succeeded, before.steals_succeeded));
        metrics.jobs_stolen_in.add(new(now.jobs_stolen_in, before.jobs_stolen_in));
        self.counted = now;
    }
}

/// Classifies a store error. The request's outcome is unknown only if the reply was lost.
fn transfer_error(error: &StoreError) -> TransferError {
    match error {
        StoreError::Stopped => TransferError::Unknown,
        _ => TransferError::NotCommitted,
    }
}

node_actor!(Stealer);

impl Actor for Stealer {
    type Context = FairContext<Self>;
}

impl Handler<FindWork> for Stealer {
    type Result = ();

    fn handle(&mut self, FindWork { space }: FindWork, ctx: &mut Self::Context) {
        let own = self.setup.load.load();
        self.input(Input::Idle { space, own }, ctx);
    }
}

impl Handler<LoadChanged> for Stealer {
    type Result = ();

    fn handle(&mut self, LoadChanged(report): LoadChanged, ctx: &mut Self::Context) {
        self.input(Input::Load(report), ctx);
    }
}

impl Handler<MembershipChanged> for Stealer {
    type Result = ();

    fn handle(&mut self, MembershipChanged(event): MembershipChanged, ctx: &mut Self::Context) {
        if matches!(event.change, Change::Died | Change::Left) {
            self.connections.remove(&event.member.id);
            self.spans.remove(&event.member.id);
        }
        self.input(Input::Membership(event), ctx);
    }
}

impl Handler<SurplusHinted> for Stealer {
    type Result = ();

    fn handle(&mut self, hint: SurplusHinted, ctx: &mut Self::Context) {
        self.input(Input::Hint { from: hint.from, stealable: hint.stealable }, ctx);
    }
}

impl Handler<OfferArrived> for Stealer {
    type Result = ();

    fn handle(&mut self, arrived: OfferArrived, ctx: &mut Self::Context) {
        let OfferArrived { victim, seq, answer } = arrived;
        if matches!(answer, Err(AskError::Unreachable)) {
            self.recipients
                .links
                .do_send(LinkObserved(LinkObservation::ConnectFailed(victim.clone())));
        }
        if answer.as_ref().is_ok_and(|offer| offer.jobs.is_empty())
            && let Some((_, span)) = self.spans.remove(&victim)
        {
            span.record("taken", 0);
        } else if answer.is_err() {
            self.spans.remove(&victim);
        }
        self.input(Input::Offer { victim, seq, answer }, ctx);
    }
}

impl Handler<StealerReply> for Stealer {
    type Result = ();

    fn handle(&mut self, answered: StealerReply, ctx: &mut Self::Context) {
        let input = match answered {
            StealerReply::Transferred { victim, offer, answer } => {
                let moved = answer.map_err(|error| {
                    if !log_if_gone(&error) {
                        tracing::warn!(
                            %error,
                            %victim,
                            runbook = "docs/runbook/stores.md#store-fails",
                            "failed to record in the store that this node has stolen jobs from \
                             another node; the jobs are not lost",
                        );
                    }
                    self.recipients.failed.do_send(RequestFailed);
                    transfer_error(&error)
                });
                Input::Transferred { victim, offer, moved }
            }
            StealerReply::ReadBack { victim, offer, answer } => {
                let held =
                    answer.map(|held| held.unstarted).map_err(|error| transfer_error(&error));
                Input::ReadBack { victim, offer, held }
            }
            StealerReply::Acquired { space } => Input::Idle { space, own: self.setup.load.load() },
        };
        self.input(input, ctx);
    }
}

impl Handler<PauseStealer> for Stealer {
    type Result = ();

    fn handle(&mut self, PauseStealer(paused): PauseStealer, ctx: &mut Self::Context) {
        self.input(Input::Paused(paused), ctx);
    }
}

impl Handler<CloseStealer> for Stealer {
    type Result = ();

    fn handle(&mut self, _: CloseStealer, ctx: &mut Self::Context) {
        self.input(Input::Close, ctx);
    }
}

impl Handler<ForgetSteals> for Stealer {
    type Result = ();

    fn handle(&mut self, _: ForgetSteals, ctx: &mut Self::Context) {
        self.connections.clear();
        self.spans.clear();
        self.input(Input::LeaseLost, ctx);
    }
}

#[cfg(test)]
mod tests {
    use std::net::{Ipv4Addr, SocketAddr};

    use meshwork_protocol::dispatch::steal::StealConfig;
    use meshwork_protocol::id::Incarnation;
    use meshwork_protocol::member::MemberState;
    use meshwork_protocol::member::load::{Load, LoadReport};
    use meshwork_protocol::membership::MembershipEvent;
    use meshwork_protocol::time::Instant;
    use meshwork_protocol::transport::handshake::Port;
    use meshwork_protocol::wire::stream::{Offer, StealFrame};
    use tokio::io::DuplexStream;

    use super::*;
    use crate::runtime::fair::StartFair;
    use crate::runtime::identity::{Identity, Lease};
    use crate::store::memory::MemoryStore;
    use crate::store::messages::StoreHandle;
    use crate::transport::channel::Channel;
    use crate::transport::channel::tests::endpoint;
    use crate::transport::links::{Connecting, Stream};

    /// Gives the victim's end of each stream to the test.
    struct Streams(mpsc::UnboundedSender<DuplexStream>);

    impl Connector for Streams {
        fn dial(&self, _: SocketAddr) -> Connecting {
            let (ours, theirs) = tokio::io::duplex(1 << 16);
            self.0.send(theirs).unwrap();
            Box::pin(async { Ok(Box::new(ours) as Box<dyn Stream>) })
        }
    }

    /// A fake deque owner that always grants one unit of space, and reports each release to the
    /// test.
    struct Deque(mpsc::UnboundedSender<usize>);

    impl Actor for Deque {
        type Context = FairContext<Self>;
    }

    impl Handler<AcquirePermits> for Deque {
        type Result = usize;

        fn handle(&mut self, _: AcquirePermits, _: &mut Self::Context) -> usize {
            1
        }
    }

    impl Handler<ReleasePermits> for Deque {
        type Result = ();

        fn handle(&mut self, ReleasePermits(space): ReleasePermits, _: &mut Self::Context) {
            // The test may be over.
            let _ = self.0.send(space);
        }
    }

    impl Handler<PushSorted> for Deque {
        type Result = ();

        fn handle(&mut self, _: PushSorted, _: &mut Self::Context) {}
    }

    impl Handler<RequestFailed> for Deque {
        type Result = ();

        fn handle(&mut self, _: RequestFailed, _: &mut Self::Context) {}
    }

    impl Handler<LinkObserved> for Deque {
        type Result = ();

        fn handle(&mut self, _: LinkObserved, _: &mut Self::Context) {}
    }

    impl Handler<LowWater> for Deque {
        type Result = ();

        fn handle(&mut self, _: LowWater, _: &mut Self::Context) {}
    }

    impl Handler<JobEvent> for Deque {
        type Result = ();

        fn handle(&mut self, _: JobEvent, _: &mut Self::Context) {}
    }

    fn lease(generation: u64) -> Lease {
        Lease { generation: Generation(generation), deadline: Instant::FAR_FUTURE }
    }

    fn victim() -> Member {
        let addr = SocketAddr::from((Ipv4Addr::LOCALHOST, 1));
        Member {
            id: NodeId::new("victim").unwrap(),
            generation: Generation(1),
            incarnation: Incarnation::default(),
            state: MemberState::Alive,
            gossip: addr,
            steal: addr,
            handlers: Default::default(),
            accusers: Default::default(),
            tags: Default::default(),
        }
    }

    /// Starts a stealer in generation 1 that knows one victim.
    fn thief(connector: Streams, deque: Deque) -> (Arc<Identity>, Addr<Stealer>) {
        let endpoint = endpoint("thief", 1);
        let (identity, load) = (endpoint.identity.clone(), Arc::<LoadCell>::default());
        load.set_executor(0, 4, 0);
        let setup = Setup { endpoint, load, connector: Arc::new(connector) };
        let deque = deque.start_fair().into_addr();
        let store = StoreHandle::of(&MemoryStore::default().start_fair().into_addr());
        let recipients = Recipients {
            store: StoreRecipients {
                transfer: store.transfer.clone(),
                claims_of: store.claims_of.clone(),
            },
            push: deque.clone().recipient(),
            release: deque.clone().recipient(),
            acquire: deque.clone().recipient(),
            low_water: deque.clone().recipient(),
            failed: deque.clone().recipient(),
            links: deque.clone().recipient(),
            events: deque.recipient(),
        };
        let machine = Thief::new(identity.node.clone(), StealConfig::default(), 1);
        let stealer = Stealer::new(machine, setup, recipients).start_fair().into_addr();
        let joined = MembershipEvent { epoch: 1, change: Change::Joined, member: victim() };
        stealer.do_send(MembershipChanged(joined));
        (identity, stealer)
    }

    /// Accepts a handshake and answers one request with an empty offer. Returns the thief's
    /// generation and the channel.
    async fn refuse(stream: DuplexStream) -> (Generation, Channel) {
        let victim = endpoint("victim", 1);
        let (mut channel, thief) =
            victim.respond(Port::Steal, Box::new(stream), |_| true).await.unwrap();
        let request: StealFrame = channel.expect().await.unwrap();
        let StealFrame::Request { seq, .. } = request else { panic!("{request:?}") };
        let nothing = Offer { seq, offer: 0, expires_ms: 0, jobs: Vec::new(), load: None };
        channel.send(&StealFrame::Offer(nothing)).await.unwrap();
        (thief.generation, channel)
    }

    #[test_macros::actix]
    async fn thief_sends_no_request_if_another_node_answers_at_the_address_of_the_victim() {
        for other in [endpoint("other", 1), endpoint("victim", 2)] {
            let (connector, mut streams) = mpsc::unbounded_channel();
            let (_, stealer) = thief(Streams(connector), Deque(mpsc::unbounded_channel().0));
            stealer.do_send(FindWork { space: 1 });
            let stream = Box::new(streams.recv().await.unwrap());
            let (mut channel, _) = other.respond(Port::Steal, stream, |_| true).await.unwrap();
            assert_eq!(channel.receive::<StealFrame>().await.unwrap(), None);
        }
    }

    #[test_macros::actix]
    async fn thief_reconnects_after_getting_a_new_lease() {
        let (connector, mut streams) = mpsc::unbounded_channel();
        let (deque, mut released) = mpsc::unbounded_channel();
        let (identity, stealer) = thief(Streams(connector), Deque(deque));
        stealer.do_send(FindWork { space: 1 });
        assert_eq!(refuse(streams.recv().await.unwrap()).await.0, Generation(1));
        assert_eq!(released.recv().await, Some(1));
        // The thief sends another request before it has a new lease.
        stealer.do_send(ForgetSteals);
        let (generation, mut channel) = refuse(streams.recv().await.unwrap()).await;
        assert_eq!(generation, Generation(1));
        assert_eq!(released.recv().await, Some(1));
        identity.set_lease(lease(2));
        // The victim stays busy, so the connection is never idle for long.
        let load = Load { version: 1, stealable: 9, queued: 9, slots: 1, ..Load::default() };
        let (node, generation) = (victim().id, victim().generation);
        stealer.do_send(LoadChanged(LoadReport { node, generation, load, age_ms: 0 }));
        let request: Option<StealFrame> = channel.receive().await.unwrap();
        assert_eq!(request, None, "that connection is over");
        assert_eq!(refuse(streams.recv().await.unwrap()).await.0, Generation(2));
    }
}
