//! `ActorHost` schedules the turns of the node's durable actors, by driving a [`Host`].
//!
//! It owns the actors' mailboxes and committed records, and this node's waiting callers. If it
//! dies, the node stops.
//!
//! It receives:
//!
//! - [`CallActor`] from the application and from handlers;
//! - [`Parcels`] and [`LinkLost`] from the courier;
//! - [`HostEvents`] from the deque owner;
//! - [`TurnsRan`] from the shards;
//! - [`CancelAll`], [`CancelClaims`], [`AuditClaims`] and [`WeightsChanged`] from the lease keeper;
//! - [`AwaitIdle`] and [`CancelAll`] during a drain.
//!
//! It sends:
//!
//! - reads, claims and commits to the store (see `requests.rs`);
//! - [`RunTurns`] and [`InspectRecord`] to the shards;
//! - [`Dispatch`] to the courier;
//! - [`NudgeNodes`] and [`ShedMessages`] to the deque owner;
//! - [`MessageEvents`] to the result collector;
//! - [`RequestFailed`] to the lease keeper.

mod reports;
mod requests;

use std::collections::HashMap;
use std::sync::Arc;

use actix::prelude::*;
use futures_util::future::AbortHandle;
use indexmap::IndexMap;
use meshwork_protocol::durable::host::{Effect, Input, Response};
use meshwork_protocol::durable::{Host, HostFrame, Reply, TurnTask, shard_of};
use meshwork_protocol::id::NodeId;
use meshwork_protocol::job::handlers::HandlerSet;
use meshwork_protocol::machine::Machine;
use meshwork_protocol::payload::PayloadKeys;
use meshwork_protocol::sort::IntoSorted;
use meshwork_protocol::store::actors::state::StateKey;
use meshwork_protocol::wire::nudge::Nudge;
use meshwork_protocol::wire::parcel::ParcelService;
use tokio::sync::{oneshot, watch};

use self::reports::EventReporter;
pub use self::requests::StoreRecipients;
use super::messages::{CallActor, InspectRecord, NewTurn, RunTurns, TurnsRan};
use crate::jobs::attempt::{DropTracker, Polling};
use crate::jobs::messages::{
    AuditClaims, AwaitIdle, CancelAll, CancelClaims, HostEvents, MessageEvents, NudgeNodes,
    RequestFailed, ShedMessages, WeightsChanged,
};
use crate::jobs::records;
use crate::runtime::clock::unix_ms;
use crate::runtime::driver::{Carrier, Driver};
use crate::runtime::fair::FairContext;
use crate::runtime::identity::Identity;
use crate::runtime::metrics::Metrics;
use crate::runtime::start::node_actor;
use crate::runtime::task::{SpawnedResponse, spawn};
use crate::transport::messages::{Dispatch, LinkLost, Parcels};

#[derive(Message)]
#[rtype(result = "()")]
struct Responded(Response);

/// Dispatches the pending effects. It queues behind the messages already in the actix mailbox, so
/// their effects are batched.
#[derive(Message)]
#[rtype(result = "()")]
struct Flush;

/// One `ActorShard`.
pub struct ActorShardHandle {
    /// Receives the turns to run.
    pub run: Recipient<RunTurns>,
    /// Receives peers' requests to check whether this node can decode an actor's stored record.
    pub inspect: Recipient<InspectRecord>,
    /// Shows whether a handler blocks the shard's thread.
    pub polling: Arc<Polling>,
}

/// The recipients of the host's messages.
pub struct Recipients {
    /// The store.
    pub store: StoreRecipients,
    /// The shards, at least one.
    pub shards: Vec<ActorShardHandle>,
    /// `Courier`.
    pub courier: Recipient<Dispatch>,
    /// `DequeOwner`.
    pub nudges: Recipient<NudgeNodes>,
    /// `DequeOwner`.
    pub shed: Recipient<ShedMessages>,
    /// `ResultCollector`.
    pub events: Recipient<MessageEvents>,
    /// `LeaseKeeper`.
    pub failed: Recipient<RequestFailed>,
}

/// The dependencies and settings of an [`ActorHost`].
pub struct Setup {
    /// The node and its lease.
    pub identity: Arc<Identity>,
    /// The node's counters.
    pub metrics: Arc<Metrics>,
    /// The node's handlers, with the defaults of their jobs.
    pub registered: HandlerSet,
    /// The keys of payloads.
    pub payload_keys: Option<PayloadKeys>,
}

/// The actor that hosts the node's durable actors.
pub struct ActorHost {
    driver: Driver<Host>,
    setup: Setup,
    callers: HashMap<u64, (oneshot::Sender<Reply>, Option<oneshot::Receiver<()>>)>,
    last_caller: u64,
    /// The handles that abort and cancel each running task.
    tasks: HashMap<u64, (AbortHandle, watch::Sender<bool>)>,
    alive: DropTracker,
    idle_waiters: Vec<oneshot::Sender<()>>,
    is_flush_sent: bool,
    // The outgoing messages, batched until the current dispatch ends.
    turns: IndexMap<usize, Vec<NewTurn>>,
    payloads: IndexMap<NodeId, Vec<Vec<u8>>>,
    nudges: Vec<(NodeId, Nudge)>,
    reports: EventReporter,
    recipients: Recipients,
}

impl ActorHost {
    /// Creates the actor that drives `host`.
    pub fn new(host: Host, setup: Setup, recipients: Recipients) -> Self {
        Self {
            driver: Driver::new(host),
            setup,
            callers: HashMap::new(),
            last_caller: 0,
            tasks: HashMap::new(),
            alive: DropTracker::default(),
            idle_waiters: Vec::new(),
            is_flush_sent: false,
            turns: IndexMap::new(),
            payloads: IndexMap::new(),
            nudges: Vec::new(),
            reports: EventReporter::default(),
            recipients,
        }
    }

    /// Feeds inputs to the state machine, and defers their effects until the already queued actix
    /// messages have been handled.
    fn input_batched(&mut self, inputs: impl IntoIterator<Item = Input>, ctx: &FairContext<Self>) {
        self.refresh();
        let now = self.driver.now();
        inputs.into_iter().for_each(|input| self.driver.machine_mut().handle(now, input));
        if !std::mem::replace(&mut self.is_flush_sent, true) {
            ctx.address().do_send(Flush);
        }
    }

    /// Returns the actor whose handler blocks the thread of a shard.
    fn blocker(&self, shard: usize) -> Option<&StateKey> {
        let task = self.recipients.shards[shard].polling.blocked_by(self.driver.now())?;
        self.driver.machine().actor_of(task.0)
    }

    fn run(&mut self, task: TurnTask) {
        let ((abort, registration), (cancel, cancelled)) =
            (AbortHandle::new_pair(), watch::channel(false));
        self.tasks.insert(task.number, (abort, cancel));
        let shard = shard_of(&task.key, self.recipients.shards.len(), |at| self.blocker(at));
        let alive = self.alive.token();
        self.turns.entry(shard).or_default().push(NewTurn { task, cancelled, registration, alive });
    }
}

impl Carrier for ActorHost {
    type Machine = Host;

    fn driver(&mut self) -> &mut Driver<Host> {
        &mut self.driver
    }

    fn refresh(&mut self) {
        let (now, host) = (self.driver.now(), self.driver.machine_mut());
        host.handle(now, Input::Time(unix_ms()));
        host.handle(now, Input::Generation(self.setup.identity.generation()));
    }

    fn carry(&mut self, effect: Effect, ctx: &mut FairContext<Self>) {
        match effect {
            Effect::Store(request) => {
                let (response, me) = (self.recipients.store.send(request), ctx.address());
                spawn(async move { me.do_send(Responded(response.await)) });
            }
            Effect::Run(task) => self.run(task),
            Effect::Cancel(task) => {
                _ = self.tasks.get(&task).map(|(_, cancel)| cancel.send_replace(true));
            }
            Effect::Abort(task) => {
                self.tasks.remove(&task).into_iter().for_each(|(task, _)| task.abort());
            }
            Effect::Inspect { peer: to, question, actor, record } => {
                let free = (0..self.recipients.shards.len()).find(|at| self.blocker(*at).is_none());
                let can_read = self.recipients.shards[free.unwrap_or(0)]
                    .inspect
                    .send(InspectRecord { actor, record });
                let courier = self.recipients.courier.clone();
                spawn(async move {
                    let payloads = vec![
                        HostFrame::Inspected(question, can_read.await.unwrap_or(false)).encode(),
                    ];
                    courier.do_send(Dispatch { to, service: ParcelService::Actors, payloads });
                });
            }
            Effect::Send(node, mut frame) => {
                self.setup.payload_keys.iter().for_each(|keys| frame.encrypt(keys));
                self.payloads.entry(node).or_default().push(frame.encode());
            }
            Effect::Nudge(node, nudge) => self.nudges.push((node, nudge)),
            Effect::Shed(late) => self.recipients.shed.do_send(ShedMessages(late)),
            // Send errors are ignored, because a caller may have stopped waiting.
            Effect::Reply(caller, reply) => {
                let Some((sender, handler)) = self.callers.remove(&caller) else { return };
                if let Some(left) = handler.filter(|_| !matches!(reply, Reply::Done(_))) {
                    ctx.spawn(left.into_actor(self).map(move |_, host, ctx| {
                        host.input(Input::HandlerLeft(caller), ctx);
                    }));
                }
                _ = sender.send(reply);
            }
            Effect::Idle => self.idle_waiters.drain(..).for_each(|waiter| _ = waiter.send(())),
            Effect::Event(event) => {
                self.reports.add(&self.setup.metrics, &self.setup.identity.node, event);
            }
        }
    }

    fn publish(&mut self, _: &mut FairContext<Self>) {
        let Recipients { shards, courier, nudges, events, .. } = &self.recipients;
        for (to, payloads) in std::mem::take(&mut self.payloads).into_sorted() {
            courier.do_send(Dispatch { to, service: ParcelService::Actors, payloads });
        }
        for (shard, turns) in std::mem::take(&mut self.turns).into_sorted() {
            shards[shard].run.do_send(RunTurns(turns));
        }
        if !self.nudges.is_empty() {
            self.nudges.dedup();
            nudges.do_send(NudgeNodes(std::mem::take(&mut self.nudges)));
        }
        self.reports.take().into_iter().for_each(|it| events.do_send(it));
    }
}

node_actor!(ActorHost);

impl Actor for ActorHost {
    type Context = FairContext<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        self.inputs([], ctx);
    }

    fn stopped(&mut self, _: &mut Self::Context) {
        self.tasks.values().for_each(|(task, _)| task.abort());
    }
}

impl Handler<Flush> for ActorHost {
    type Result = ();

    fn handle(&mut self, _: Flush, ctx: &mut Self::Context) {
        self.is_flush_sent = false;
        self.dispatch(ctx);
    }
}

impl Handler<CallActor> for ActorHost {
    type Result = ();

    fn handle(
        &mut self,
        CallActor(mut request, sender, handler): CallActor,
        ctx: &mut Self::Context,
    ) {
        let Setup { identity, registered, .. } = &self.setup;
        drop(records::enqueuing(&identity.node, std::slice::from_mut(&mut request)));
        let job = registered.apply_defaults(request.into_detached_job(&identity.node, unix_ms()));
        self.last_caller += 1;
        let (caller, is_of_handler) = (self.last_caller, handler.is_some());
        self.callers.insert(caller, (sender, handler));
        self.input_batched([Input::Call { caller, job, is_of_handler }], ctx);
    }
}

impl Handler<Parcels> for ActorHost {
    type Result = ();

    fn handle(&mut self, Parcels { from, payloads }: Parcels, ctx: &mut Self::Context) {
        let frames = payloads.iter().filter_map(|payload| HostFrame::decode(payload));
        let keys = self.setup.payload_keys.clone();
        let input = |mut frame: HostFrame| {
            keys.iter().for_each(|keys| frame.decrypt(keys));
            Input::Frame(from.clone(), frame)
        };
        self.input_batched(frames.map(input), ctx);
    }
}

impl Handler<LinkLost> for ActorHost {
    type Result = ();

    fn handle(&mut self, LinkLost(node): LinkLost, ctx: &mut Self::Context) {
        self.input(Input::LinkLost(node), ctx);
    }
}

impl Handler<HostEvents> for ActorHost {
    type Result = ();

    fn handle(&mut self, HostEvents(events): HostEvents, ctx: &mut Self::Context) {
        self.input_batched(events.into_iter().map(Input::HostEvent), ctx);
    }
}

impl Handler<TurnsRan> for ActorHost {
    type Result = ();

    fn handle(&mut self, TurnsRan(turns): TurnsRan, ctx: &mut Self::Context) {
        turns.iter().for_each(|(task, _)| drop(self.tasks.remove(task)));
        self.input_batched(turns.into_iter().map(|(task, ran)| Input::Ran(task, ran)), ctx);
    }
}

impl Handler<Responded> for ActorHost {
    type Result = ();

    fn handle(&mut self, Responded(response): Responded, ctx: &mut Self::Context) {
        if response.error().is_some_and(|error| self.reports.store_failed(error)) {
            self.recipients.failed.do_send(RequestFailed);
        }
        self.input_batched([Input::Response(response)], ctx);
        self.setup.metrics.record_store_waits(self.driver.machine().store_waits());
    }
}

impl Handler<WeightsChanged> for ActorHost {
    type Result = ();

    fn handle(&mut self, WeightsChanged(stored): WeightsChanged, ctx: &mut Self::Context) {
        self.input(Input::Weights(stored), ctx);
    }
}

impl Handler<CancelClaims> for ActorHost {
    type Result = ();

    fn handle(&mut self, CancelClaims(claims): CancelClaims, ctx: &mut Self::Context) {
        self.input(Input::Cancelled(claims), ctx);
    }
}

impl Handler<AuditClaims> for ActorHost {
    type Result = MessageResult<AuditClaims>;

    fn handle(
        &mut self,
        AuditClaims(mut audit): AuditClaims,
        _: &mut Self::Context,
    ) -> Self::Result {
        self.driver.machine_mut().audit(&mut audit);
        MessageResult(audit)
    }
}

impl Handler<CancelAll> for ActorHost {
    type Result = SpawnedResponse<()>;

    fn handle(&mut self, _: CancelAll, ctx: &mut Self::Context) -> Self::Result {
        self.input(Input::CancelAll, ctx);
        self.alive.abort_all();
        SpawnedResponse::new(self.alive.aborted())
    }
}

impl Handler<AwaitIdle> for ActorHost {
    type Result = SpawnedResponse<()>;

    fn handle(&mut self, _: AwaitIdle, ctx: &mut Self::Context) -> Self::Result {
        let ((waiter, idle), aborted) = (oneshot::channel(), self.alive.aborted());
        self.idle_waiters.push(waiter);
        self.input(Input::Close, ctx);
        SpawnedResponse::new(async move {
            // A dropped sender means that the host is gone, and so are its turns.
            let _ = idle.await;
            aborted.await;
        })
    }
}
