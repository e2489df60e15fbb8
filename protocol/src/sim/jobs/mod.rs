//! The job state machines of one simulated node, connected in the same way as the production
//! actors.
//!
//! Each part stands for one actor and handles one message at a time. A message to another part is
//! emitted as [`Output::Post`] and delivered after a delay. The parts share only the state that the
//! actors also share: the load, the lease deadline, and the snapshots of the member table and the
//! hash ring.

mod actor_host;
mod actor_shard;
mod actors;
mod attempt_script;
mod deque;
mod executor;
mod family;
mod flow;
mod handlers;
mod leases;
mod ledger;
mod messages;
mod outcomes;
mod output;
pub(super) mod periodic;
mod runner;
mod schedules;
mod stealer;

use std::collections::{BTreeMap, VecDeque};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

pub use self::actors::Actors;
pub use self::attempt_script::{AttemptAction, AttemptScript};
pub(super) use self::ledger::LedgerMessage;
pub use self::ledger::{Ledger, LedgerOp, LedgerReply, Version};
pub(super) use self::messages::of_datagram;
pub use self::messages::{
    FlowReply, Message, NodePart, RequestId, SimStoreCall, StepBegan, Surrender, ToActors, ToDeque,
    ToHandler, ToStealer,
};
pub use self::output::{Output, Refused};
pub use self::periodic::{Periodic, Scripts};
pub use self::runner::HandlerPoll;
use crate::dispatch::deque::{
    DequeConfig, Dispatcher, Input as ToDispatcher, PendingInserts, ServiceChange,
};
use crate::dispatch::executor::{Executor, ExecutorConfig};
use crate::dispatch::lease::{self, LeaseConfig, LeaseHolder};
use crate::dispatch::outcomes::Outcomes;
use crate::dispatch::placement::RunsAt;
use crate::dispatch::polling::PollConfig;
use crate::dispatch::quarantine::QuarantineChange;
use crate::dispatch::roles::PeerProfile;
use crate::dispatch::steal::{self, RateLimit, StealConfig, Thief};
use crate::fair::Sharing;
use crate::id::{Generation, HandlerName, JobId, NodeId, Owner};
use crate::job::HandlerRetries;
use crate::job::defaults::HandlerDefaults;
use crate::job::handlers::HandlerSet;
use crate::job::{JobSpec, RetryPolicy};
use crate::machine::Machine;
use crate::member::Member;
use crate::member::links::Links;
use crate::member::load::Load;
use crate::membership::MembershipEvent;
use crate::membership::hash_ring::HashRing;
use crate::membership::ring_members::RingMembers;
use crate::schedule::Scheduler;
use crate::store::{QueueSet, Registered, StoreResult};
use crate::time::Instant;
use crate::wire::datagram::Sender;

/// How long a simulated job without a count of attempts is retried.
pub const SIM_RETRY_PERIOD: Duration = Duration::from_secs(2);

/// The job settings shared by all nodes of a world.
#[derive(Clone, Debug)]
pub struct JobsConfig {
    /// The deque settings.
    pub deque: DequeConfig,
    /// The work-stealing settings. Their capacity is replaced by the deque's.
    pub steal: StealConfig,
    /// The polling settings.
    pub polling: PollConfig,
    /// The lease settings.
    pub lease: LeaseConfig,
    /// The maximum number of requests per second that a victim serves for one thief.
    pub steal_rate: u32,
    /// The number of handlers that a node runs concurrently.
    pub slots: usize,
    /// The number of arbiters that run handlers.
    pub shards: usize,
    /// The per-node weights and limits of tenants and handlers.
    pub sharing: Sharing,
    /// The retry policy of all handlers.
    pub retry: RetryPolicy,
    /// The maximum drift between two nodes' clocks, in microseconds per second.
    pub drift_ppm: u32,
    /// Makes the handler of [`JobKind::Rare`] a batch handler.
    pub chunks: Option<crate::dispatch::executor::ChunkRule>,
}

/// The lease deadline, which is checked before each poll of a handler.
#[derive(Clone, Copy, Debug)]
struct LeaseDeadline {
    generation: Generation,
    deadline: Instant,
}

/// The job state machines of one node.
#[derive(Debug)]
pub struct Jobs {
    pub(super) dispatcher: Dispatcher,
    pub(super) thief: Thief,
    pub(super) executor: Executor,
    pub(super) leases: LeaseHolder,
    pub(super) outcomes: Outcomes,
    pub(super) actors: Option<Box<Actors>>,
    /// `None` on a node that does not run schedules.
    scheduler: Option<Scheduler<Scripts>>,
    me: NodeId,
    config: JobsConfig,
    /// This node's wall-clock time, in milliseconds since the Unix epoch.
    pub(super) now_ms: u64,
    lease: LeaseDeadline,
    ring: HashRing,
    ring_members: RingMembers,
    pub(super) links: Arc<Links>,
    /// The latest snapshot of the present members, including this node.
    table: BTreeMap<NodeId, Member>,
    rate: RateLimit,
    inserts: PendingInserts<JobId>,
    runner: runner::Runner,
    load: Load,
    readopted: u64,
    handlers: HandlerSet,
    service_changes: Vec<(Instant, ServiceChange)>,
    pub(super) quarantine_changes: Vec<QuarantineChange>,
    /// The generation last passed to the dispatcher.
    generation: Generation,
    outputs: VecDeque<Output>,
}

/// Returns the handlers of `kinds`, restricted to `queues`.
pub(super) fn handlers_of(kinds: &[JobKind], queues: &QueueSet) -> HandlerSet {
    let handlers = HandlerSet::new(kinds.iter().map(|kind| kind.handler()));
    let reported = HandlerDefaults { has_failure_handler: true, ..HandlerDefaults::default() };
    let defaults = [(JobKind::Reported.handler(), reported)].into();
    handlers.expect("a few handlers").in_queues(queues.clone()).with_defaults(defaults)
}

/// A kind of job. Each has a handler of its own, and every node accepts every kind.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum JobKind {
    /// Runs on every node by default.
    Common,
    /// Runs on even-numbered nodes by default.
    Rare,
    /// Runs only on nodes to which it was explicitly deployed.
    New,
    /// A message to a [`Ledger`]. Runs only on nodes to which it was explicitly deployed.
    Message,
    /// Like `Message`, but with a different handler.
    OtherMessage,
    /// Like `New`, but has a failure handler.
    Reported,
    /// The failure handler of `Reported`.
    Report,
}

impl JobKind {
    /// All kinds.
    pub const ALL: [Self; 7] = [
        Self::Common,
        Self::Rare,
        Self::New,
        Self::Message,
        Self::OtherMessage,
        Self::Reported,
        Self::Report,
    ];

    /// The kinds that an actor host runs.
    pub const MESSAGES: [Self; 2] = [Self::Message, Self::OtherMessage];

    /// Returns the name of this kind's handler.
    pub fn handler(self) -> HandlerName {
        let name = match self {
            Self::Common => "common",
            Self::Rare => "rare",
            Self::New => "new",
            Self::Message => "message",
            Self::OtherMessage => "other-message",
            Self::Reported => "reported",
            Self::Report => "reported#failure",
        };
        HandlerName::new(name).expect("a valid name")
    }
}

impl Jobs {
    pub(super) fn new(
        me: NodeId,
        config: JobsConfig,
        handlers: HandlerSet,
        registered: Registered,
        now: Instant,
        seed: u64,
    ) -> Self {
        let mut rng = fastrand::Rng::with_seed(seed);
        let at = |name| if handlers.contains(&name) { RunsAt::Here } else { RunsAt::Elsewhere };
        let known = JobKind::ALL.map(|kind| (kind.handler(), at(kind.handler())));
        let retries = HandlerRetries { policy: config.retry, period: Some(SIM_RETRY_PERIOD) };
        let policies = handlers.names().map(|name| (name.clone(), retries)).collect();
        let chunk_rules =
            config.chunks.iter().map(|rule| (JobKind::Rare.handler(), *rule)).collect();
        let executor = ExecutorConfig {
            slots: config.slots,
            shards: config.shards,
            threads: config.sharing.threads as usize,
            policies,
        };
        let capacity = config.deque.capacity;
        let generation = registered.generation;
        let leases = LeaseHolder::new(config.lease, me.clone(), registered, now, rng.u64(..), now);
        let lease = LeaseDeadline { generation, deadline: now + config.lease.valid() };
        Self {
            dispatcher: Dispatcher::new(
                Owner { node: me.clone(), generation },
                (config.deque, config.polling),
                handlers.clone(),
                known.into(),
                config.sharing.clone(),
                rng.u64(..),
            )
            .with_chunks(chunk_rules),
            thief: Thief::new(me.clone(), StealConfig { capacity, ..config.steal }, rng.u64(..)),
            executor: Executor::new(executor),
            leases,
            outcomes: Outcomes::new(me.clone(), now),
            actors: None,
            scheduler: None,
            now_ms: 0,
            lease,
            ring: HashRing::new(8),
            ring_members: RingMembers::default(),
            links: Arc::default(),
            table: BTreeMap::new(),
            rate: RateLimit::new(config.steal_rate),
            inserts: PendingInserts::default(),
            runner: runner::Runner::default(),
            load: Load::default(),
            readopted: 0,
            service_changes: Vec::new(),
            quarantine_changes: Vec::new(),
            handlers,
            generation,
            outputs: VecDeque::new(),
            config,
            me,
        }
    }

    /// Handles one message.
    pub(super) fn handle(&mut self, now: Instant, message: Message) {
        match message {
            Message::Deque(message) => self.handle_deque(now, message),
            Message::Stealer(message) => self.handle_stealer(now, message),
            Message::Executor(input) => {
                let cancels = matches!(input, crate::dispatch::executor::Input::CancelAll);
                self.executor.handle(now, input);
                if cancels {
                    self.drive_executor(now);
                    self.answer_leases(lease::Input::HandlersCancelled);
                }
            }
            Message::ExecutorBatch(inputs) => {
                inputs.into_iter().for_each(|input| self.executor.handle(now, input));
            }
            Message::Handler(serial, answer) => self.answered(now, serial, answer),
            Message::Hint(job, digest) => self.runner.hint(now, job, digest),
            Message::AuditExecutor(mut audit) => {
                self.executor.audit(&mut audit);
                self.answer_leases(lease::Input::Audited(audit));
            }
            Message::Leases(input) => self.leases.handle(now, input),
            Message::ClaimsOfDead(release) if release.claims.is_empty() => {}
            Message::ClaimsOfDead(release) => self.ask(SimStoreCall::ReleaseOfDead(release)),
            Message::Outcomes(input) => self.outcomes.handle(now, input),
            Message::Actors(message) => self.handle_actors(now, message),
            Message::Schedules(input) => self.handle_schedules(now, input),
        }
        self.drive_all(now);
    }

    /// Processes the expired deadlines of all parts.
    pub(super) fn handle_timeout(&mut self, now: Instant) {
        let is_due = |at: Option<Instant>| at.is_some_and(|at| at <= now);
        if is_due(self.dispatcher.poll_timeout()) {
            self.refresh_generation(now);
            self.dispatcher.handle_timeout(now);
        }
        if is_due(self.thief.poll_timeout()) {
            self.thief.handle_timeout(now);
        }
        if is_due(self.executor.poll_timeout()) {
            self.executor.handle_timeout(now);
        }
        if is_due(self.leases.poll_timeout()) {
            self.leases.handle_timeout(now);
        }
        if is_due(self.outcomes.poll_timeout()) {
            self.outcomes.handle_timeout(now);
        }
        if let Some(scheduler) = &mut self.scheduler {
            scheduler.handle_timeout(now);
        }
        self.wake_actors(now);
        self.poll_handlers(now);
        self.drive_all(now);
    }

    /// Returns the deadline for the next call to [`Self::handle_timeout`].
    pub(super) fn poll_timeout(&self) -> Option<Instant> {
        [
            self.dispatcher.poll_timeout(),
            self.thief.poll_timeout(),
            self.executor.poll_timeout(),
            self.leases.poll_timeout(),
            self.outcomes.poll_timeout(),
            self.scheduler.as_ref().and_then(Scheduler::poll_timeout),
            self.runner.poll_timeout(),
            self.actors.as_deref().and_then(Actors::poll_timeout),
        ]
        .into_iter()
        .flatten()
        .min()
    }

    /// Takes the next output.
    pub(super) fn poll_output(&mut self) -> Option<Output> {
        self.outputs.pop_front()
    }

    /// Returns the node's current load.
    pub(super) fn load(&self) -> Load {
        self.load
    }

    /// Returns the node's id and current generation.
    pub(super) fn owner(&self) -> Owner {
        Owner { node: self.me.clone(), generation: self.lease.generation }
    }

    /// Publishes a membership change: updates the snapshot immediately, and then posts the event to
    /// each subscribed part.
    pub(super) fn publish(&mut self, now: Instant, event: &MembershipEvent) {
        let member = &event.member;
        if member.is_present() {
            self.table.insert(member.id.clone(), member.clone());
        } else {
            self.table.remove(&member.id);
        }
        let to_stealer = steal::Input::Membership(event.clone());
        let messages = [
            Message::Deque(ToDeque::Membership(event.clone())),
            Message::Stealer(ToStealer::Input(to_stealer)),
            Message::Leases(lease::Input::Member(member.id.clone(), member.state)),
        ];
        for message in messages {
            self.outputs.push_back(Output::Post(NodePart::Outside, message));
        }
        self.refresh(now);
    }

    /// Dispatches the queued effects of every state machine.
    fn drive_all(&mut self, now: Instant) {
        self.drive_deque(now);
        self.drive_stealer();
        self.drive_executor(now);
        self.drive_leases();
        self.drive_outcomes(now);
        self.drive_schedules();
        self.update_load();
        if self.load.queued > 0 || self.load.running > 0 {
            self.leases.handle(now, lease::Input::Activity);
        }
    }

    /// Notifies the lease keeper if an insert, a claim or a transfer has failed.
    fn report_failure<T>(&mut self, from: NodePart, answer: &StoreResult<T>) {
        if answer.is_err() {
            self.post(from, Message::Leases(lease::Input::RequestFailed));
        }
    }

    /// Passes the current peers to the dispatcher. The real actors read them from snapshots before
    /// each message.
    fn refresh(&mut self, now: Instant) {
        let others = PeerProfile::all(&self.me, self.table.values(), &self.links);
        self.dispatcher.handle(now, ToDispatcher::Members(others));
    }

    fn update_load(&mut self) {
        let count = |n: usize| u32::try_from(n).unwrap_or(u32::MAX);
        let load = Load {
            version: self.load.version,
            stealable: count(self.dispatcher.stealable()),
            queued: count(self.dispatcher.queued()),
            running: count(self.executor.load()),
            slots: count(self.executor.slots()),
            service_us: u32::try_from(self.executor.service_us()).unwrap_or(u32::MAX),
        };
        if load != self.load {
            self.load = Load { version: load.version + 1, ..load };
        }
    }

    fn post(&mut self, from: NodePart, message: Message) {
        self.outputs.push_back(Output::Post(from, message));
    }

    fn ask(&mut self, call: SimStoreCall) {
        self.outputs.push_back(Output::Ask(call));
    }

    /// Returns the gossip address of a present member.
    pub(super) fn address_of(&self, node: &NodeId) -> Option<SocketAddr> {
        self.table.get(node).map(|member| member.gossip)
    }

    fn is_member(&self, sender: &Sender) -> bool {
        self.table.get(&sender.node).is_some_and(|m| m.generation == sender.generation)
    }

    fn set_ring(&mut self, now: Instant, ring: Option<HashRing>) {
        if let Some(ring) = ring {
            self.ring = ring.clone();
            self.dispatcher.handle(now, ToDispatcher::Ring(Arc::new(ring)));
        }
    }

    fn lease_holds(&self, generation: Generation, now: Instant) -> bool {
        self.lease.generation == generation && now < self.lease.deadline
    }

    /// Returns the deque space in use: for queued jobs, jobs in transit, inserts, and pending
    /// claims or steals.
    pub(super) fn space_in_use(&self) -> [usize; 4] {
        let deque = &self.dispatcher;
        [deque.queued(), deque.in_transit(), deque.reserved(), deque.acquired()]
    }

    /// Makes every attempt end at once with `defect`. `None` repairs the node.
    pub(super) fn set_defect(&mut self, defect: Option<AttemptAction>) {
        self.runner.defect = defect;
    }

    /// Returns the number of running handlers.
    pub(super) fn running(&self) -> usize {
        self.runner.running()
    }

    /// Returns `true` if a slot is free and is not being kept free for an exclusive run.
    pub(super) fn has_free_slot(&self) -> bool {
        self.running() < self.config.slots && !self.executor.has_exclusive_run()
    }

    /// Returns `true` if the node serves the job's handler and queue, and has no obstacle for the
    /// job.
    pub(super) fn would_start(&self, job: &JobSpec) -> bool {
        self.handlers.runs(job) && self.dispatcher.obstacle(job, false).is_none()
    }

    /// Returns the number of handlers that stalled on a blocked arbiter, and so occupy no slot.
    pub(super) fn stalled(&self) -> usize {
        self.runner.stalled()
    }

    /// Returns the running jobs, each with a flag for whether it occupies a slot. Only one job per
    /// chunk occupies a slot.
    pub(super) fn running_jobs(&self) -> impl Iterator<Item = (&JobSpec, bool)> {
        let mut chunks = std::collections::BTreeSet::new();
        let runs = self.runner.runs.values();
        runs.map(move |run| (&*run.job.spec, run.seat.is_none_or(|it| chunks.insert(it.chunk))))
    }

    /// Returns the running jobs.
    pub(super) fn runs(&self) -> impl Iterator<Item = JobId> {
        self.runner.runs.values().filter(|run| !run.is_concluding()).map(|run| run.job.spec.id)
    }

    /// Returns the handlers and queues of this node.
    pub(super) fn handlers(&self) -> &HandlerSet {
        &self.handlers
    }

    /// Returns this node's weights and limits for tenants and handlers.
    pub(super) fn sharing(&self) -> &Sharing {
        &self.config.sharing
    }

    /// Returns the deque's current capacity.
    pub(super) fn deque_capacity(&self) -> usize {
        self.dispatcher.capacity()
    }

    /// Returns the node's reports that a handler has become unserved or served again, with their
    /// times on this node's clock.
    pub(super) fn service_changes(&self) -> &[(Instant, ServiceChange)] {
        &self.service_changes
    }

    /// Returns how many times a resident flow has regained a slot.
    pub(super) fn resumptions(&self) -> u32 {
        self.runner.resumptions
    }

    /// Returns the number of untracked claims that the node has recovered.
    pub(super) fn readopted(&self) -> u64 {
        self.readopted
    }
}
