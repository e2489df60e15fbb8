//! `DequeOwner` schedules the node's jobs by driving a [`Dispatcher`].
//!
//! It owns the deque (the node's local run queue), the steal offers in transit, the executor's
//! credits, and the schedule for polling the store. If it dies, the node stops.
//!
//! It receives:
//!
//! - enqueue requests from the application and from handlers (see `callers.rs`);
//! - the [`SaveStep`] of a flow that starts children, which it plans and passes on to the store;
//! - the application's [`PostSignal`], which it passes on to the store, with a claim if it is idle;
//! - [`Reports`] from the executor;
//! - [`PushSorted`], [`ReleasePermits`], [`AcquirePermits`] and [`LowWater`] from the stealer;
//! - [`NudgeNodes`] and [`ShedMessages`] from the host of actors;
//! - [`Surrender`] and [`Settle`] from the steal listener;
//! - [`Nudged`] and [`Surveyed`] from the gossip socket;
//! - [`Nudged`], [`PushSorted`], [`ClearDeque`], [`AuditClaims`], [`LinksChanged`] and
//!   [`WeightsChanged`] from the lease keeper;
//! - [`MembershipChanged`] from the membership store, and notifications from the database;
//! - [`ReadDepths`], [`ReadUnserved`], [`ReadQuarantined`], [`ReadExclusions`] and [`CloseDeque`]
//!   from the node.
//!
//! It sends:
//!
//! - inserts, claims, releases and lookups to the store (see `requests.rs`);
//! - [`Run`] and [`Finished`] to the executor;
//! - [`HostEvents`] to the host of actors;
//! - [`FindWork`] to the stealer;
//! - [`JobEvent`] to the result collector;
//! - [`RequestFailed`] to the lease keeper;
//! - hints and nudges to peers.
//!
//! The jobs that arrive in one time slice are batched into one insert ([`PendingInserts`]).

mod requests;

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use actix::prelude::*;
use arc_swap::ArcSwap;
use futures_util::future::LocalBoxFuture;
use meshwork_protocol::dispatch::deque::{
    DequeCounters, Dispatcher, Effect, Input, InsertAnswer, InsertBatch, PendingInserts,
    add_newcomers,
};
use meshwork_protocol::dispatch::host_event::HostEvent;
use meshwork_protocol::dispatch::notice::Notice;
use meshwork_protocol::dispatch::placement::EnqueueRefusal;
use meshwork_protocol::dispatch::roles::PeerProfile;
use meshwork_protocol::flow::cache::FlowCache;
use meshwork_protocol::id::{Generation, HandlerName};
use meshwork_protocol::job::handlers::HandlerSet;
use meshwork_protocol::job::obstacle::Obstacle;
use meshwork_protocol::machine::Machine;
use meshwork_protocol::member::load::LoadReport;
use meshwork_protocol::membership::Change;
use meshwork_protocol::membership::hash_ring::HashRing;
use meshwork_protocol::store::fair_queue::joint_tenant;
use meshwork_protocol::store::flows::signals::{PostSignal, Posted};
use meshwork_protocol::store::{
    Inserted, Leases, ReadIdentities, SaveStep, Saved, StoreError, StoreResult, Unserved,
    UnservedHandler,
};
use tokio::sync::{oneshot, watch};

pub use self::requests::StoreRecipients;
use crate::jobs::messages::{
    AcquirePermits, AuditClaims, ClearDeque, CloseDeque, FindWork, Finished, HostEvents, JobEvent,
    LowWater, NudgeNodes, PushSorted, ReadDepths, ReadExclusions, ReadQuarantined, ReadUnserved,
    ReleasePermits, Reports, RequestFailed, Run, Settle, ShedMessages, Surrender, WeightsChanged,
};
use crate::jobs::records;
use crate::membership::hints::Hints;
use crate::membership::member_table::MemberTable;
use crate::membership::messages::{LinksChanged, MembershipChanged, Nudged, Surveyed};
use crate::request::chosen_ids::ChosenIds;
use crate::request::enqueue::{Accepted, EnqueueError, UntypedEnqueue};
use crate::runtime::clock::unix_ms;
use crate::runtime::driver::{Carrier, Driver};
use crate::runtime::fair::FairContext;
use crate::runtime::identity::Identity;
use crate::runtime::load_cell::LoadCell;
use crate::runtime::metrics::Metrics;
use crate::runtime::start::node_actor;
use crate::runtime::task::{SpawnedResponse, spawn};
use crate::runtime::throttle::Throttle;
use crate::store::messages::{Call, StoreRecipient};
use crate::store::notices::Notices;

/// The minimum interval between two reports of failed inserts to the lease keeper.
const FAILED_INSERT_REPORTS_EVERY: Duration = Duration::from_millis(100);

/// Replies to one enqueue request.
type EnqueueReplySender = oneshot::Sender<Result<Vec<Accepted>, EnqueueError>>;

/// Sends the accepted jobs to the store at the end of a time slice.
#[derive(Message)]
#[rtype(result = "()")]
struct FlushInserts;

#[derive(Message)]
#[rtype(result = "()")]
struct InsertAnswered {
    batch: InsertBatch<EnqueueReplySender>,
    answer: StoreResult<Vec<Inserted>>,
}

/// A reply that is forwarded unchanged to the state machine.
#[derive(Message)]
#[rtype(result = "()")]
struct Answered(Input);

/// The recipients of the deque owner's messages.
pub struct Recipients {
    /// The store.
    pub store: StoreRecipients,
    /// `TenantExecutor`.
    pub run: Recipient<Run>,
    /// `TenantExecutor`.
    pub finished: Recipient<Finished>,
    /// `Stealer`, on a node that steals.
    pub find_work: Option<Recipient<FindWork>>,
    /// `ResultCollector`.
    pub events: Recipient<JobEvent>,
    /// `LeaseKeeper`.
    pub failed: Recipient<RequestFailed>,
    /// `ActorHost`.
    pub host_events: Recipient<HostEvents>,
    /// Other nodes.
    pub hints: Hints,
}

/// The dependencies of a deque owner.
pub struct Setup {
    /// This node's identity.
    pub identity: Arc<Identity>,
    /// This node's metrics.
    pub metrics: Arc<Metrics>,
    /// The cell in which the deque's length is published.
    pub load: Arc<LoadCell>,
    /// The steps of recently resumed flows, to which signals add the steps that they return.
    pub flows: Arc<Mutex<FlowCache>>,
    /// A snapshot of the hash ring, which maps each routing key to its owner.
    pub ring: Arc<ArcSwap<HashRing>>,
    /// A snapshot of the member table.
    pub table: Arc<ArcSwap<MemberTable>>,
    /// The node's handlers, with the defaults of their jobs.
    pub registered: HandlerSet,
    /// The handlers whose jobs a test runs on behalf of this node. They are never unserved.
    pub run_by_test: HandlerSet,
    /// The store's notifications about jobs that were inserted without going through a node. `None`
    /// if the store sends no notifications.
    pub notices: Option<Notices>,
    /// `None` if no handler needs a resource that can be unavailable.
    pub unready: Option<UnreadyHandlers>,
}

/// The handlers that currently lack a resource, such as a database connection. The node claims no
/// jobs for them.
#[derive(Clone)]
pub struct UnreadyHandlers {
    /// The names of the handlers.
    pub names: watch::Receiver<BTreeSet<HandlerName>>,
    /// The obstacle that names the resource.
    pub obstacle: Obstacle,
}

/// The actor that accepts jobs and owns the deque, the node's local run queue.
///
/// Send it an [`Enqueue`](crate::request::enqueue::Enqueue) or a [`Batch`](crate::request::batch::Batch).
pub struct DequeOwner {
    driver: Driver<Dispatcher>,
    setup: Setup,
    /// The snapshot of the hash ring that was last passed to the state machine.
    ring: Arc<HashRing>,
    table: Arc<MemberTable>,
    generation: Option<Generation>,
    /// The values of the dispatcher's counters when they were last added to the metrics.
    counted: DequeCounters,
    /// The jobs accepted in the current time slice.
    inserts: PendingInserts<EnqueueReplySender>,
    /// Throttles reports of failed inserts, so that they cannot flood the lease keeper's arbiter.
    failures: Throttle,
    /// The events that the current dispatch has produced for `ActorHost`.
    host_events: Vec<HostEvent>,
    recipients: Recipients,
}

impl DequeOwner {
    /// Creates the actor that drives the `dispatcher` state machine.
    #[doc(hidden)]
    pub fn new(dispatcher: Dispatcher, setup: Setup, recipients: Recipients) -> Self {
        Self {
            driver: Driver::new(dispatcher),
            setup,
            ring: Arc::new(HashRing::new(1)),
            table: Arc::default(),
            generation: None,
            counted: DequeCounters::default(),
            inserts: PendingInserts::default(),
            failures: Throttle::new(FAILED_INSERT_REPORTS_EVERY),
            host_events: Vec::new(),
            recipients,
        }
    }

    /// Lists the unserved handlers. A finding is checked against the leases, because the member
    /// table lacks the other nodes for a moment after this node or one of them has started.
    fn read_unserved(
        &self,
        mut request: Unserved,
    ) -> LocalBoxFuture<'static, StoreResult<Vec<UnservedHandler>>> {
        let store = &self.recipients.store;
        let (count, leases) = (store.unserved.clone(), store.leases.clone());
        let (table, run_by_test) = (self.table.clone(), self.setup.run_by_test.clone());
        let read = count.call(request.clone());
        Box::pin(async move {
            let mut unserved = read.await?;
            if !unserved.is_empty()
                && add_newcomers(&mut request.by, &leases.call(Leases).await?, &table.members)
            {
                unserved = count.call(request).await?;
            }
            unserved.retain(|it| !run_by_test.contains(&it.handler));
            Ok(unserved)
        })
    }

    /// Accepts all of the jobs or none, and completes when they are stored. Jobs enqueued by this
    /// node's handlers are accepted even during shutdown.
    pub(super) fn enqueue(
        &mut self,
        mut requests: Vec<UntypedEnqueue>,
        of_handler: bool,
        ctx: &mut FairContext<Self>,
    ) -> LocalBoxFuture<'static, Result<Vec<Accepted>, EnqueueError>> {
        self.refresh();
        let (now, now_ms, jobs) = (self.driver.now(), unix_ms(), requests.len());
        let Setup { identity, registered, .. } = &self.setup;
        let chosen = Some(ChosenIds::of(&requests)).filter(|it| !it.is_empty());
        let chosen = chosen.map(|it| (it, self.identities()));
        let spans = records::enqueuing(&identity.node, &mut requests);
        let specs = requests
            .into_iter()
            .map(|it| registered.apply_defaults(it.into_detached_job(&identity.node, now_ms)));
        let dispatcher = self.driver.machine_mut();
        let plans = match of_handler {
            true => dispatcher.enqueue_of_handler(now, now_ms, specs),
            false => dispatcher.enqueue(now, now_ms, specs),
        };
        let plans = match plans {
            Ok(plans) => plans,
            Err(refusal) => {
                if let EnqueueRefusal::Overloaded { tenant, .. } = &refusal {
                    records::shed(&self.setup.metrics, tenant, jobs);
                }
                let error = EnqueueError::refused(refusal, dispatcher.insert_time(now));
                return Box::pin(async { Err(error) });
            }
        };
        // If the new jobs displaced others from the deque, release the displaced jobs to the store
        // before the insert.
        self.dispatch(ctx);
        let tenants: Vec<_> = plans.iter().map(|plan| plan.spec.tenant.clone()).collect();
        let metrics = self.setup.metrics.clone();
        let (caller, accepted) = oneshot::channel();
        if self.inserts.push(plans, caller) {
            ctx.notify(FlushInserts);
        }
        // If no reply arrives, it is unknown whether the jobs were stored.
        let stopped = || Err(EnqueueError::Store(StoreError::Stopped));
        Box::pin(async move {
            let _spans = spans;
            let accepted = accepted.await.unwrap_or_else(|_| stopped());
            metrics.record_store_waits(tenants.iter().map(|tenant| (tenant, now)));
            if let (Some((chosen, store)), Ok(accepted)) = (chosen, &accepted) {
                chosen.check_inserted(&store, accepted).await?;
            }
            accepted
        })
    }

    pub(super) fn identities(&self) -> StoreRecipient<ReadIdentities> {
        self.recipients.store.identities.clone()
    }

    fn members(&self) -> Input {
        let identity = &self.setup.identity;
        Input::Members(PeerProfile::all(&identity.node, self.table.present(), &identity.links()))
    }

    /// Sends the jobs accepted so far to the store. Call this before any request that must see
    /// them.
    fn flush_inserts(&mut self, me: &Addr<Self>) {
        let batches = self.inserts.take();
        self.insert(batches, me);
    }

    fn insert(&self, batches: Vec<InsertBatch<EnqueueReplySender>>, me: &Addr<Self>) {
        for mut batch in batches {
            let request = batch.request(self.setup.identity.owner());
            let (insert, me) =
                (self.recipients.store.insert.call_for(request.tenant(), request), me.clone());
            spawn(async move {
                let answer = insert.await;
                me.do_send(InsertAnswered { batch, answer });
            });
        }
    }
}

impl Carrier for DequeOwner {
    type Machine = Dispatcher;

    fn driver(&mut self) -> &mut Driver<Dispatcher> {
        &mut self.driver
    }

    fn refresh(&mut self) {
        let now = self.driver.now();
        let generation = self.setup.identity.generation();
        if self.generation.replace(generation) != Some(generation) {
            self.driver.machine_mut().handle(now, Input::Generation(generation));
        }
        let ring = self.setup.ring.load();
        if !Arc::ptr_eq(&ring, &self.ring) {
            self.ring = Arc::clone(&ring);
            self.driver.machine_mut().handle(now, Input::Ring(Arc::clone(&ring)));
        }
        let table = self.setup.table.load();
        if !Arc::ptr_eq(&table, &self.table) {
            self.table = Arc::clone(&table);
            let members = self.members();
            self.driver.machine_mut().handle(now, members);
        }
    }

    fn carry(&mut self, effect: Effect, ctx: &mut FairContext<Self>) {
        let (Recipients { store, find_work, events, hints, .. }, metrics) =
            (&self.recipients, &self.setup.metrics);
        match effect {
            Effect::Executor(inputs) => self.recipients.run.do_send(Run(inputs)),
            Effect::Claim { request, after } => {
                let Recipients { finished, failed, .. } = &self.recipients;
                answer(ctx, store.claim(request, after, finished, failed, metrics));
            }
            Effect::CheckDue(request) => answer(ctx, store.check_due(request)),
            Effect::Route(request) => answer(ctx, store.route(request)),
            Effect::Retake { offer, request } => answer(ctx, store.retake(offer, request)),
            Effect::ReadHandlers(digest) => answer(ctx, store.handlers_of(digest)),
            Effect::ReadUnserved { by, known } => {
                let read = self.read_unserved(Unserved { by, known });
                answer(ctx, async { Input::Unserved(read.await.ok()) });
            }
            // Releases use the account of claims, so that a later claim sees them.
            Effect::Release(request) => store.release.tell_for(joint_tenant(), request),
            Effect::FindWork { space } => match find_work {
                Some(find_work) => find_work.do_send(FindWork { space }),
                None => ctx.notify(Answered(Input::Release(space))),
            },
            Effect::Host(event) => self.host_events.push(event),
            Effect::Send(node, body) => hints.send(&node, body),
            Effect::Quarantine(change) => events.do_send(records::quarantine(metrics, change)),
            Effect::Service(change) => events.do_send(records::service(metrics, change)),
        }
    }

    fn publish(&mut self, _: &mut FairContext<Self>) {
        let dispatcher = self.driver.machine();
        let before = std::mem::replace(&mut self.counted, dispatcher.counters());
        records::dispatched(&self.setup.metrics, before, self.counted);
        self.setup.load.set_deque(dispatcher.queued(), dispatcher.stealable());
        if !self.host_events.is_empty() {
            self.recipients.host_events.do_send(HostEvents(std::mem::take(&mut self.host_events)));
        }
    }
}

/// Awaits a store request in the background, and passes its result to the state machine.
fn answer(ctx: &FairContext<DequeOwner>, request: impl Future<Output = Input> + 'static) {
    let me = ctx.address();
    spawn(async move { me.do_send(Answered(request.await)) });
}

node_actor!(DequeOwner);

impl Actor for DequeOwner {
    type Context = FairContext<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        if let Some(UnreadyHandlers { mut names, obstacle }) = self.setup.unready.take() {
            // This precedes every other input, because any of them can cause the first claim.
            let (now, handlers) = (self.driver.now(), names.borrow_and_update().clone());
            self.driver.machine_mut().handle(now, Input::Unready(handlers, obstacle));
            let me = ctx.address();
            let forward = async move {
                while names.changed().await.is_ok() {
                    me.do_send(Answered(Input::Unready(
                        names.borrow_and_update().clone(),
                        obstacle,
                    )));
                }
            };
            ctx.spawn(forward.into_actor(self));
        }
        if let Some(mut notices) = self.setup.notices.take() {
            let (me, failed) = (ctx.address(), self.recipients.failed.clone());
            spawn(async move {
                while let Some(notice) = notices.next().await {
                    // The store reports this whenever its connection is lost or restored.
                    if matches!(notice, Notice::Listening(_)) {
                        failed.do_send(RequestFailed);
                    }
                    me.do_send(Answered(Input::Notice(notice)));
                }
            });
        }
        self.refresh();
        self.dispatch(ctx);
    }
}

impl Handler<FlushInserts> for DequeOwner {
    type Result = ();

    fn handle(&mut self, _: FlushInserts, ctx: &mut Self::Context) {
        self.flush_inserts(&ctx.address());
    }
}

impl Handler<InsertAnswered> for DequeOwner {
    type Result = ();

    fn handle(&mut self, answered: InsertAnswered, ctx: &mut Self::Context) {
        if answered.answer.is_err() && self.failures.admit(self.driver.now()).is_some() {
            self.recipients.failed.do_send(RequestFailed);
        }
        match answered.batch.answered(answered.answer) {
            InsertAnswer::Retry(batches) => self.insert(batches, &ctx.address()),
            InsertAnswer::Done { plans, outcomes, replies } => {
                let inserted = outcomes.as_deref().unwrap_or_default();
                records::inserted(&self.setup.metrics, &plans, inserted);
                self.input(Input::Inserted { plans, outcomes }, ctx);
                let accepted = |(id, inserted)| Accepted::of(id, inserted);
                for (caller, reply) in replies {
                    let reply = reply.map(|jobs| jobs.into_iter().map(accepted).collect());
                    // The caller may have given up.
                    let _ = caller.send(reply.map_err(EnqueueError::Store));
                }
            }
        }
    }
}

impl Handler<Call<SaveStep>> for DequeOwner {
    type Result = SpawnedResponse<StoreResult<Saved>>;

    fn handle(&mut self, Call(mut step): Call<SaveStep>, ctx: &mut Self::Context) -> Self::Result {
        self.refresh();
        let now = self.driver.now();
        let plans = self.driver.machine_mut().plan_children(now, unix_ms(), &mut step);
        self.dispatch(ctx);
        let tenant = step.jobs.first().map(|child| child.spec.tenant.clone());
        let (save, (caller, saved)) =
            (self.recipients.store.save_step.call_for(tenant, step), oneshot::channel());
        answer(ctx, async move {
            let saved = save.await;
            let outcomes = saved.as_ref().ok().and_then(|saved| saved.children(plans.len()));
            // The attempt may have ended.
            let _ = caller.send(saved);
            Input::Inserted { plans, outcomes }
        });
        SpawnedResponse::new(async move { saved.await.unwrap_or(Err(StoreError::Stopped)) })
    }
}

impl Handler<Call<PostSignal>> for DequeOwner {
    type Result = SpawnedResponse<StoreResult<Posted>>;

    fn handle(&mut self, Call(signal): Call<PostSignal>, ctx: &mut Self::Context) -> Self::Result {
        self.refresh();
        self.dispatch(ctx);
        let now = self.driver.now();
        let claim = self.driver.machine_mut().claim_with_signal(now);
        let Recipients { store, failed, .. } = &self.recipients;
        let Some(claim) = claim else {
            return SpawnedResponse::new(
                store.signal.call_for(signal.to.tenant().cloned(), signal),
            );
        };
        let (first, (caller, posted)) =
            (PostSignal { start: None, ..signal.clone() }, oneshot::channel());
        let claimed = store.signal_and_claim(first, claim, &self.setup.flows, caller);
        answer(ctx, requests::claim_input(claimed, failed, &self.setup.metrics));
        let store = store.signal.clone();
        SpawnedResponse::new(async move {
            match posted.await.unwrap_or(Err(StoreError::Stopped)) {
                Ok(Posted::Unknown) if signal.start.is_some() => {
                    store.call_for(signal.to.tenant().cloned(), signal).await
                }
                posted => posted,
            }
        })
    }
}

impl Handler<PushSorted> for DequeOwner {
    type Result = ();

    fn handle(&mut self, PushSorted { jobs, source }: PushSorted, ctx: &mut Self::Context) {
        self.input(Input::PushSorted { jobs, source }, ctx);
    }
}

impl Handler<ReleasePermits> for DequeOwner {
    type Result = ();

    fn handle(&mut self, ReleasePermits(space): ReleasePermits, ctx: &mut Self::Context) {
        self.input(Input::Release(space), ctx);
    }
}

impl Handler<AcquirePermits> for DequeOwner {
    type Result = usize;

    fn handle(&mut self, _: AcquirePermits, ctx: &mut Self::Context) -> usize {
        let now = self.driver.now();
        let space = self.driver.machine_mut().acquire_to_steal(now);
        self.dispatch(ctx);
        space
    }
}

impl Handler<LowWater> for DequeOwner {
    type Result = ();

    fn handle(&mut self, LowWater(jobs): LowWater, ctx: &mut Self::Context) {
        self.input(Input::LowWater(jobs), ctx);
    }
}

impl Handler<Reports> for DequeOwner {
    type Result = ();

    fn handle(&mut self, Reports(reports): Reports, ctx: &mut Self::Context) {
        self.input(Input::Reports(reports), ctx);
    }
}

impl Handler<Nudged> for DequeOwner {
    type Result = ();

    fn handle(&mut self, Nudged(nudge): Nudged, ctx: &mut Self::Context) {
        self.input(Input::Nudged(nudge), ctx);
    }
}

impl Handler<NudgeNodes> for DequeOwner {
    type Result = ();

    fn handle(&mut self, NudgeNodes(nudges): NudgeNodes, ctx: &mut Self::Context) {
        self.inputs(nudges.into_iter().map(|(node, it)| Input::Notice(Notice::For(node, it))), ctx);
    }
}

impl Handler<ShedMessages> for DequeOwner {
    type Result = ();

    fn handle(&mut self, ShedMessages(late): ShedMessages, _: &mut Self::Context) {
        self.driver.machine_mut().shed_messages(late);
    }
}

impl Handler<Surveyed> for DequeOwner {
    type Result = ();

    fn handle(&mut self, Surveyed { from, survey }: Surveyed, ctx: &mut Self::Context) {
        self.input(Input::Survey(from, survey), ctx);
    }
}

impl Handler<ReadQuarantined> for DequeOwner {
    type Result = MessageResult<ReadQuarantined>;

    fn handle(&mut self, _: ReadQuarantined, _: &mut Self::Context) -> Self::Result {
        MessageResult(self.driver.machine().quarantined())
    }
}

impl Handler<ReadExclusions> for DequeOwner {
    type Result = MessageResult<ReadExclusions>;

    fn handle(&mut self, _: ReadExclusions, _: &mut Self::Context) -> Self::Result {
        MessageResult(self.driver.machine().exclusions())
    }
}

impl Handler<Surrender> for DequeOwner {
    type Result = MessageResult<Surrender>;

    fn handle(&mut self, request: Surrender, ctx: &mut Self::Context) -> Self::Result {
        let Surrender { thief, seq, max, load: theirs } = request;
        let mine = self.setup.load.load();
        let now = self.driver.now();
        let plan = self.driver.machine_mut().surrender(now, &thief, max, &mine, &theirs);
        self.dispatch(ctx);
        let load = LoadReport {
            node: self.setup.identity.node.clone(),
            generation: self.setup.identity.generation(),
            load: self.setup.load.load(),
            age_ms: 0,
        };
        MessageResult(plan.into_frame(seq, Some(load)))
    }
}

impl Handler<Settle> for DequeOwner {
    type Result = ();

    fn handle(&mut self, Settle { thief, offer, taken }: Settle, ctx: &mut Self::Context) {
        self.setup.metrics.jobs().stolen_by.add(&thief.node, taken.len());
        self.input(Input::Settle { thief, offer, taken }, ctx);
    }
}

impl Handler<MembershipChanged> for DequeOwner {
    type Result = ();

    fn handle(&mut self, MembershipChanged(event): MembershipChanged, ctx: &mut Self::Context) {
        if matches!(event.change, Change::Died | Change::Left) {
            self.input(Input::PeerEnded(event.member.id), ctx);
        } else {
            // The member's details and handlers are read from the member table.
            self.refresh();
            self.dispatch(ctx);
        }
    }
}

impl Handler<LinksChanged> for DequeOwner {
    type Result = ();

    fn handle(&mut self, _: LinksChanged, ctx: &mut Self::Context) {
        self.refresh();
        let (now, members) = (self.driver.now(), self.members());
        self.driver.machine_mut().handle(now, members);
        self.dispatch(ctx);
    }
}

impl Handler<WeightsChanged> for DequeOwner {
    type Result = ();

    fn handle(&mut self, WeightsChanged(stored): WeightsChanged, ctx: &mut Self::Context) {
        self.input(Input::Weights(stored), ctx);
    }
}

impl Handler<ClearDeque> for DequeOwner {
    type Result = ();

    fn handle(&mut self, _: ClearDeque, ctx: &mut Self::Context) {
        let dispatcher = self.driver.machine();
        let forgotten = dispatcher.queued() + dispatcher.in_transit();
        tracing::warn!(
            forgotten,
            runbook = "docs/runbook/nodes.md#lease-lost",
            "lease lost; discarding this node's local queue, whose jobs remain in the store",
        );
        self.input(Input::LeaseLost, ctx);
    }
}

impl Handler<AuditClaims> for DequeOwner {
    type Result = MessageResult<AuditClaims>;

    fn handle(
        &mut self,
        AuditClaims(mut audit): AuditClaims,
        _: &mut Self::Context,
    ) -> Self::Result {
        self.driver.machine().audit(&mut audit);
        MessageResult(audit)
    }
}

impl Handler<Answered> for DequeOwner {
    type Result = ();

    fn handle(&mut self, Answered(input): Answered, ctx: &mut Self::Context) {
        self.input(input, ctx);
    }
}

impl Handler<ReadDepths> for DequeOwner {
    type Result = MessageResult<ReadDepths>;

    fn handle(&mut self, _: ReadDepths, _: &mut Self::Context) -> Self::Result {
        MessageResult(self.driver.machine().depths())
    }
}

impl Handler<ReadUnserved> for DequeOwner {
    type Result = SpawnedResponse<StoreResult<Vec<UnservedHandler>>>;

    fn handle(&mut self, _: ReadUnserved, _: &mut Self::Context) -> Self::Result {
        self.refresh();
        let by = self.driver.machine().handlers_of_members();
        SpawnedResponse::new(self.read_unserved(Unserved { by, known: Vec::new() }))
    }
}

impl Handler<CloseDeque> for DequeOwner {
    type Result = MessageResult<CloseDeque>;

    fn handle(&mut self, _: CloseDeque, ctx: &mut Self::Context) -> Self::Result {
        self.flush_inserts(&ctx.address());
        let left = self.driver.machine_mut().close();
        self.dispatch(ctx);
        MessageResult(left)
    }
}
