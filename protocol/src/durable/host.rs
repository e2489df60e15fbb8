//! The state machine that runs the turns of all durable actors on a node.
//!
//! | file | decides |
//! |---|---|
//! | `calls.rs` | where a call goes, and when it is stored |
//! | `repeats.rs` | whether a call with an old or chosen id may run before it is stored |
//! | `turns.rs` | what an actor reads and runs next |
//! | `commits.rs` | what is written when a turn ends or a timer fires |
//! | `state_mismatch.rs` | what happens to a state that this node cannot read |
//!
//! Invariants: an actor has one turn at a time on a node. A result is sent only after its commit.
//! Calls keep their order, because a call leaves an actor's mailbox only when it is answered, or
//! together with all calls behind it.

mod actor;
mod calls;
mod commits;
mod effect;
mod repeats;
mod state_mismatch;
mod turns;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use indexmap::{IndexMap, IndexSet};

use self::actor::{Actor, ActorCall, ActorPhase, CachedActor, Novelty, ReadNeed};
pub use self::effect::{Effect, Event, HostRequest, Input, Response};
use super::bounds::{REPEATS_SUSPECTED_FOR, TURNS_MAX};
use super::cache::Cache;
use super::intake::{Intake, IntakeEffect};
use super::outbox::StoreOutbox;
use super::readers::Readers;
use super::record::type_of;
use super::stranded::Stranded;
use super::turn_slots::TurnSlots;
use crate::dispatch::audit::Audit;
use crate::dispatch::host_event::{HostEvent, MeshView};
use crate::dispatch::notice::Notice;
use crate::dispatch::placement::KnownHandlers;
use crate::dispatch::polling::PollConfig;
use crate::fair::{NodeGates, Overload, Sharing};
use crate::id::{HandlerName, JobId, NodeId, Owner, Tenant};
use crate::job::handlers::HandlerSet;
use crate::job::queue::HandlerQueue;
use crate::job::{Claim, ClaimedJob, HandlerRetries, JobSpec};
use crate::machine::Machine;
use crate::sort::CollectOrdered;
use crate::store::actors::state::StateKey;
use crate::store::actors::turns::{CloseTurn, CloseTurns, OpenTurn, OpenTurns};
use crate::store::{AttemptDetails, Finish, FinishedAttempt, Lookup, NextDue, Start};
use crate::time::Instant;
use crate::wire::nudge::Nudge;

/// The maximum number of messages in one claim request. A larger request would delay the calls that
/// the store commits together with it.
const CLAIMED_MESSAGES_MAX: usize = 128;

/// The maximum number of messages in one claim request on a node that has per-node limits. It is
/// small, because a claimed message might have to wait for those limits.
const CLAIMED_UNDER_LIMITS_MAX: usize = 16;

/// The maximum number of actors in one read, whose response can contain a state for each.
const OPENED_TURNS_MAX: usize = 128;

/// The number of busy actors at which a node stops claiming messages. At that point, most of them
/// are waiting because of a limit.
const BUSY_ACTORS_MAX: usize = 4 * TURNS_MAX;

/// How often a node with busy actors checks its deadlines, such as those for storing slow calls and
/// for replies from peers.
const SWEEP_EVERY: Duration = Duration::from_millis(100);

/// The settings of a [`Host`].
#[derive(Clone, Debug, Default)]
pub struct HostConfig {
    /// All handlers that the node runs, and its queues.
    pub here: HandlerSet,
    /// The handlers that callers on this node are allowed to send jobs to.
    pub known: KnownHandlers,
    /// The handlers of messages, each with the name of its actors' type.
    pub types: IndexMap<HandlerName, Arc<str>>,
    /// The retry policy of each message handler.
    pub policies: IndexMap<HandlerName, HandlerRetries>,
    /// The limits that apply to this node alone.
    pub sharing: Sharing,
    /// The settings for polling the store.
    pub polling: PollConfig,
    /// How long a job is reserved for the node that owns its routing key.
    pub affinity_wait: Duration,
}

/// The failure of a stored message, waiting to be written to the store.
#[derive(Clone, Debug)]
struct PendingFinish {
    ended: FinishedAttempt,
    run: AttemptDetails,
    /// The node that should run the message next.
    next_node: Option<NodeId>,
    /// Whether the error text has been replaced because the store rejected the original.
    is_replaced: bool,
}

/// Runs the durable actors of one node, and passes its calls on to other nodes.
#[derive(Debug)]
pub struct Host {
    config: HostConfig,
    /// The message handlers that this node runs, and the names of their actor types.
    accepts: HandlerSet,
    kinds: IndexSet<Arc<str>>,
    owner: Owner,
    is_leased: bool,
    is_draining: bool,
    /// Whether the host has stopped accepting messages. A draining host is closed, except while a
    /// handler awaits the result of a stored message.
    is_closed: bool,
    is_idle_awaited: bool,
    now: Instant,
    unix_ms: u64,
    rng: fastrand::Rng,
    /// The counter that numbers calls, tasks and inserts. It starts at a random value, so that a
    /// reply meant for an earlier process of this node matches no number in use.
    next_number: u64,

    // The actors.
    busy: IndexMap<StateKey, Box<Actor>>,
    idle: Cache<CachedActor>,
    /// The busy actors that may be able to make progress. They advance once all inputs of a batch
    /// are handled.
    ready: VecDeque<StateKey>,
    /// The actors to wake because this node has stored a message for them. Waking is deferred,
    /// because an actor can send a message to itself, and its entry is then still being updated.
    to_wake: Vec<StateKey>,
    turn_slots: TurnSlots,
    tasks: IndexMap<u64, StateKey>,
    /// `suspects` holds the crash suspects that wait to start, each with the time it was queued.
    /// `last_suspect` is the one that started last, with its start time.
    suspects: VecDeque<(StateKey, Instant)>,
    last_suspect: Option<(StateKey, Instant)>,
    sweep_at: Option<Instant>,
    /// `overload` tracks how long stored messages wait. `is_shedding` is set if the last
    /// [`Effect::Shed`] listed any tenant.
    overload: Overload,
    is_shedding: bool,

    // The calls.
    /// The callers that are handlers or singletons, each with whether it awaits a stored message.
    handlers: IndexMap<u64, bool>,
    call_units: (usize, IndexMap<Tenant, usize>),
    /// The forwarded calls, oldest first, each with its destination node.
    relayed: BTreeMap<u64, (NodeId, ActorCall)>,
    /// The batches of calls being stored. The flag is set if the batch came from an actor's
    /// mailbox.
    storing: IndexMap<u64, (Vec<ActorCall>, bool)>,
    /// Caches, for each tenant, handler and queue, whether its messages are neither paused nor
    /// under a mesh-wide limit. Each entry has an expiry time.
    clearances: IndexMap<(Tenant, HandlerQueue), (bool, Instant)>,

    // The other nodes.
    mesh: MeshView,
    /// The peers in backoff, which are sent no frames until the given time.
    unlinked: IndexMap<NodeId, Instant>,
    /// Until this time, a repeated call is treated as a possible cause of a recent crash.
    suspects_repeats_until: Instant,
    readers: Readers,

    // The store.
    intake: Intake,
    lookups: StoreOutbox<BTreeSet<JobId>>,
    opens: StoreOutbox<OpenTurn>,
    closes: StoreOutbox<Arc<CloseTurn>>,
    starts: StoreOutbox<Claim>,
    ends: StoreOutbox<PendingFinish>,
    stranded: Stranded,
    /// See [`Host::store_waits`].
    store_waits: Vec<(Tenant, Instant)>,

    effects: VecDeque<Effect>,
}

impl Host {
    /// Creates the host of `owner`. `seed` must differ between hosts, because state versions are
    /// drawn from it.
    pub fn new(owner: Owner, mut config: HostConfig, seed: u64) -> Self {
        config.types.retain(|handler, _| config.here.contains(handler));
        let others = config
            .here
            .names()
            .filter(|it| !config.types.contains_key(*it))
            .cloned()
            .collect_ordered();
        let weights = NodeGates::new(config.sharing.clone()).weights().options;
        let mut rng = fastrand::Rng::with_seed(seed);
        Self {
            accepts: config.here.only(|handler| config.types.contains_key(handler)),
            kinds: config.types.values().cloned().collect(),
            is_leased: true,
            is_draining: false,
            is_closed: false,
            is_idle_awaited: false,
            now: Instant::ZERO,
            unix_ms: 0,
            next_number: rng.u64(1..1 << 62),
            rng,
            busy: IndexMap::new(),
            idle: Cache::new(1),
            ready: VecDeque::new(),
            to_wake: Vec::new(),
            turn_slots: TurnSlots::new(config.sharing.clone()),
            tasks: IndexMap::new(),
            suspects: VecDeque::new(),
            last_suspect: None,
            sweep_at: None,
            overload: Overload::new(config.sharing.tenants.clone()),
            is_shedding: false,
            handlers: IndexMap::new(),
            call_units: Default::default(),
            relayed: BTreeMap::new(),
            storing: IndexMap::new(),
            clearances: IndexMap::new(),
            mesh: MeshView::alone(&owner.node, &config.here),
            unlinked: IndexMap::new(),
            suspects_repeats_until: Instant::ZERO,
            readers: Readers::default(),
            intake: Intake::new(
                &owner.node,
                others,
                weights,
                (config.polling, config.affinity_wait),
            ),
            lookups: StoreOutbox::default(),
            opens: StoreOutbox::default(),
            closes: StoreOutbox::default(),
            starts: StoreOutbox::default(),
            ends: StoreOutbox::default(),
            stranded: Stranded::default(),
            store_waits: Vec::new(),
            effects: VecDeque::new(),
            config,
            owner,
        }
    }

    /// Returns `true` if no actor is busy and no caller waits.
    pub fn is_idle(&self) -> bool {
        self.busy.is_empty() && self.relayed.is_empty() && self.storing.is_empty()
    }

    /// Returns the actor of a running task.
    pub fn actor_of(&self, task: u64) -> Option<&StateKey> {
        self.tasks.get(&task)
    }

    /// Lists the reads and commits of turns that the latest [`Response`] has answered. Each is given
    /// by its tenant and the time at which it was queued.
    pub fn store_waits(&self) -> impl Iterator<Item = (&Tenant, Instant)> {
        self.store_waits.iter().map(|(tenant, since)| (tenant, *since))
    }

    /// Returns the claims that the host holds on messages.
    pub fn claims(&self) -> impl Iterator<Item = Claim> {
        self.busy.values().flat_map(|actor| actor.claims())
    }

    /// Removes the claims that the host still holds from `audit`, which confirms them.
    pub fn audit(&mut self, audit: &mut Audit) {
        audit.confirm(&self.claims().collect_ordered(), self.opens.in_flight_since());
        self.stranded.audited(self.now, audit.stranded(), self.opens.in_flight_since());
    }

    fn number(&mut self) -> u64 {
        self.next_number += 1;
        self.next_number
    }

    /// Returns `true` if the node accepts new messages.
    fn is_open(&self) -> bool {
        self.is_leased && !self.is_closed && !self.kinds.is_empty()
    }

    /// Returns `true` if this node can run `job` as a message to the actor that its serial key names.
    fn hosts(&self, job: &JobSpec) -> bool {
        let kind = job.terms.serial.as_deref().map(type_of);
        self.accepts.runs(job) && self.config.types.get(&job.handler).map(|it| &**it) == kind
    }

    /// Applies `change` to an actor, marking it busy if necessary. Queues the actor to advance if
    /// it is then ready.
    fn with(&mut self, key: &StateKey, change: impl FnOnce(&mut Self, &mut Actor)) {
        let mut actor = self.busy.swap_remove(key).unwrap_or_else(|| {
            let kind = self.kinds.get(type_of(&key.key)).cloned().unwrap_or_default();
            Box::new(Actor::new(key.clone(), kind, self.idle.take(key).unwrap_or_default()))
        });
        change(self, &mut actor);
        if actor.phase == ActorPhase::Ready && self.ready.back() != Some(key) {
            self.ready.push_back(key.clone());
        }
        self.busy.insert(key.clone(), actor);
    }

    /// Changes each busy actor for which `is_wanted` holds.
    fn with_each(
        &mut self,
        is_wanted: impl Fn(&Actor) -> bool,
        change: impl Fn(&mut Self, &mut Actor),
    ) {
        let keys: Vec<_> =
            self.busy.values().filter(|it| is_wanted(it)).map(|it| it.key.clone()).collect();
        keys.iter().for_each(|key| self.with(key, &change));
    }

    /// Notes that the store has a due message for an actor.
    fn wake(&mut self, key: &StateKey) {
        if self.kinds.contains(type_of(&key.key)) {
            self.with(key, |_, actor| actor.request_read(ReadNeed::Hinted));
        } else {
            // This node has no such actor type. Nudge the dispatcher instead, because an ordinary
            // job can have keys that look like an actor's address.
            self.effects.push_back(Effect::Nudge(self.owner.node.clone(), Nudge::now(0)));
        }
    }

    /// Leaves stored messages to be found by the next claim of this node or a peer.
    fn leave_to_claims(&mut self) {
        self.intake.expect(self.now, Duration::ZERO);
        // Peers in this node's group have the same handlers and queues, so wake them only if this
        // host is not open.
        let (is_open, delegates) =
            (self.is_open(), self.mesh.roles.delegates(self.now.as_micros()));
        let peers = delegates.filter(|(_, is_own_group)| !is_own_group || !is_open);
        self.effects.extend(peers.map(|(node, _)| Effect::Nudge(node.clone(), Nudge::WAKE)));
    }

    fn claimed(&mut self, job: ClaimedJob) {
        let JobSpec { id, tenant, key, terms, .. } = &*job.spec;
        let is_timer = job.spec.is_timer() && key.is_some();
        // A message without an address is assigned to a placeholder actor named after its job id,
        // where it then fails.
        let address = if is_timer { key } else { &terms.serial };
        let key = StateKey {
            tenant: tenant.clone(),
            key: address.clone().unwrap_or_else(|| id.to_string().into()),
        };
        self.with(&key, |_, actor| {
            if is_timer {
                actor.request_read(ReadNeed::Required);
            } else if actor.claims().all(|claim| claim != job.claim()) {
                actor.arrived = Some(job);
            }
        });
    }

    fn host_event(&mut self, host_event: HostEvent) {
        match host_event {
            HostEvent::Mesh(mesh) => {
                self.mesh = mesh;
                self.suspects_repeats_until = self.now + REPEATS_SUSPECTED_FOR;
                let waiting = self.readers.clear();
                self.resume(&waiting);
            }
            HostEvent::Nudge(nudge) => self.intake.nudged(self.now, nudge, &self.mesh),
            HostEvent::Notice(Notice::Message { handler, actor }) => {
                if self.config.types.get(&handler).is_some_and(|it| **it == *type_of(&actor.key)) {
                    self.wake(&actor);
                } else if self.intake.others.contains(&handler) {
                    // An ordinary job can have keys that look like an actor's address.
                    self.effects.push_back(Effect::Nudge(self.owner.node.clone(), Nudge::now(0)));
                } else {
                    self.intake.expect(self.now, Duration::ZERO);
                }
            }
            HostEvent::Notice(notice) => self.intake.notice(self.now, notice, &self.mesh),
            HostEvent::Stored(job, node) => self.announce(&job, node),
        }
    }

    fn response(&mut self, response: Response) {
        let now = self.now;
        self.store_waits.clear();
        match response {
            Response::Lookup(rows) => self.looked_up(rows),
            Response::Open(all) => {
                for (key, request, opened) in self.opens.answered(now, all) {
                    self.with(&key, |host, actor| {
                        host.store_waits.push((key.tenant.clone(), actor.requested_at));
                        host.opened(actor, &request, opened);
                    });
                }
            }
            Response::Close(all) => {
                for (key, turn, closed) in self.closes.answered(now, all) {
                    self.with(&key, |host, actor| {
                        host.store_waits.push((key.tenant.clone(), actor.requested_at));
                        host.closed(actor, &turn, closed);
                    });
                }
            }
            Response::Start(all) => {
                for (key, _, may_run) in self.starts.answered(now, all) {
                    self.with(&key, |host, actor| host.started(actor, may_run == Ok(true)));
                }
            }
            Response::Finish(all) => {
                for (key, ending, is_recorded) in self.ends.answered(now, all) {
                    self.with(&key, |host, actor| host.finished(actor, ending, &is_recorded));
                }
            }
            Response::Release(_) => self.leave_to_claims(),
            Response::Insert(number, inserted) => self.stored(number, inserted),
            Response::Claim(claimed) => {
                let jobs = self.intake.claimed(now, claimed.ok(), &self.mesh);
                jobs.into_iter().for_each(|job| self.claimed(job));
            }
            Response::NextDue(Ok(upcoming)) => {
                self.intake.handle_next_due(now, &upcoming, &self.mesh);
            }
            // It is safe to ignore the error, because the next poll finds any due messages.
            Response::NextDue(Err(_)) => {}
            Response::Route(routed) => self.intake.routed(now, routed.unwrap_or_default()),
        }
    }

    /// Closes a draining host, unless a handler awaits a stored message. There may be no other node
    /// left to run that message.
    fn close_unless_needed(&mut self) {
        if self.is_draining && !self.handlers.values().any(|is_stored| *is_stored) {
            self.is_closed = true;
            self.suspects.clear();
            self.with_each(
                |it| matches!(it.phase, ActorPhase::Queued(_) | ActorPhase::Suspect),
                Self::release_turn_slot,
            );
        }
    }

    /// Drops all turns and claims. The end of the lease requeues the claimed messages, and waiting
    /// calls are stored.
    fn cancel_all(&mut self) {
        self.is_leased = false;
        self.effects.extend(std::mem::take(&mut self.tasks).into_keys().map(Effect::Abort));
        (self.suspects, self.last_suspect) = Default::default();
        self.readers.clear();
        self.lookups.clear();
        self.opens.clear();
        self.closes.clear();
        self.starts.clear();
        self.ends.clear();
        self.with_each(
            |_| true,
            |host, actor| {
                host.end_turn(actor);
                (actor.arrived, actor.known.is_clear) = (None, false);
                actor.mailbox.iter_mut().for_each(|call| call.novelty = Novelty::Repeat);
            },
        );
    }

    /// Reports the tenants that still have stored messages, if those messages wait longer than the
    /// tenant's `wait_max`.
    fn shed(&mut self) {
        let waiting = self.busy.values().filter(|it| it.leader.is_some() || !it.waited.is_zero());
        let late = waiting.filter_map(|it| {
            let waited = self.overload.refuses(self.now, &it.key.tenant, || true, || true)?;
            Some((it.key.tenant.clone(), waited))
        });
        let late: BTreeMap<_, _> = late.collect_ordered();
        let was_shedding = std::mem::replace(&mut self.is_shedding, !late.is_empty());
        if was_shedding || self.is_shedding {
            self.effects.push_back(Effect::Shed(late));
        }
    }

    /// Advances the ready actors, and sends the pending store requests.
    fn advance(&mut self) {
        std::mem::take(&mut self.to_wake).iter().for_each(|key| self.wake(key));
        self.start_suspects();
        loop {
            if let Some((key, lane)) = self.turn_slots.grant(self.now) {
                self.with(&key, |_, actor| {
                    (actor.turn_slot, actor.phase) = (Some(lane), ActorPhase::Ready);
                });
            } else if let Some(key) = self.ready.pop_front() {
                self.advance_actor(key);
            } else {
                break;
            }
        }
        debug_assert!(!self.is_idle() || (self.turn_slots.is_empty() && self.call_units.0 == 0));
        self.send_batches();
        if self.is_open() {
            self.claim();
        }
        if self.is_shedding && self.busy.is_empty() {
            self.shed();
        }
        if !self.is_idle() {
            self.sweep_at.get_or_insert(self.now + SWEEP_EVERY);
        } else if self.is_closed
            && !self.intake.is_claiming()
            && std::mem::take(&mut self.is_idle_awaited)
        {
            self.effects.push_back(Effect::Idle);
        }
    }

    fn send_batches(&mut self) {
        let (now, owner) = (self.now, || self.owner.clone());
        let finish = |endings: Vec<PendingFinish>| {
            let reassigned = endings
                .iter()
                .filter_map(|it| Some((it.ended.claim, it.next_node.clone()?)))
                .collect();
            let (ended, runs) = endings.into_iter().map(|it| (it.ended, it.run)).unzip();
            HostRequest::Finish(Finish { ended, reassigned, runs })
        };
        let open = |mut turns: Vec<OpenTurn>| {
            // Compute the calls' ages only now, because the read may have been queued or retried.
            for turn in &mut turns {
                if let Some(actor) = self.busy.get(&turn.key) {
                    turn.arrivals = actor.known.ages_ms(now);
                }
            }
            HostRequest::Open(OpenTurns { owner: owner(), accepts: self.accepts.clone(), turns })
        };
        let requests = [
            self.lookups.take(now, TURNS_MAX).map(|ids| {
                HostRequest::Lookup(Lookup { jobs: ids.into_iter().flatten().collect() })
            }),
            self.opens.take(now, OPENED_TURNS_MAX).map(open),
            self.closes
                .take(now, TURNS_MAX)
                .map(|turns| HostRequest::Close(CloseTurns { owner: owner(), turns })),
            self.starts
                .take(now, TURNS_MAX)
                .map(|claims| HostRequest::Start(Start { owner: owner(), claims })),
            self.ends.take(now, TURNS_MAX).map(finish),
        ];
        self.effects.extend(requests.into_iter().flatten().map(Effect::Store));
    }

    fn claim(&mut self) {
        let has_limits = self.turn_slots.gates().has_any_limits();
        let max = if has_limits { CLAIMED_UNDER_LIMITS_MAX } else { CLAIMED_MESSAGES_MAX };
        let max =
            max.min(self.turn_slots.room()).min(BUSY_ACTORS_MAX.saturating_sub(self.busy.len()));
        let exclusions = || self.turn_slots.exclusions(&self.config.types);
        if let Some(mut claim) =
            self.intake.poll(self.now, (&self.owner, &self.mesh), max, exclusions)
        {
            claim.start = if has_limits { 0 } else { max };
            self.effects.push_back(Effect::Store(HostRequest::Claim(claim)));
        }
        self.effects.extend(self.intake.effects.drain(..).map(|effect| match effect {
            IntakeEffect::ReadNextDue => {
                Effect::Store(HostRequest::NextDue(NextDue::of(self.owner.node.clone())))
            }
            IntakeEffect::Route(route) => Effect::Store(HostRequest::Route(route)),
            IntakeEffect::Nudge(node, nudge) => Effect::Nudge(node, nudge),
        }));
    }
}

impl Machine for Host {
    type Input = Input;
    type Effect = Effect;

    fn handle(&mut self, now: Instant, input: Input) {
        self.now = now;
        match input {
            Input::Call { caller, job, is_of_handler } => self.call(caller, job, is_of_handler),
            Input::HandlerLeft(caller) => {
                self.handlers.swap_remove(&caller);
                self.close_unless_needed();
            }
            Input::Frame(from, frame) => self.receive(from, frame),
            Input::LinkLost(node) => self.unlink(&node),
            Input::HostEvent(host_event) => self.host_event(host_event),
            Input::Response(response) => self.response(response),
            Input::Ran(task, ran) => {
                if let Some(key) = self.tasks.swap_remove(&task) {
                    self.with(&key, |host, actor| host.ran(actor, ran));
                }
            }
            Input::Claimed(job) => self.claimed(job),
            Input::Cancelled(claims) => self.cancel(&claims),
            Input::Weights(stored) => self.intake.stored_weights = stored,
            Input::Time(unix_ms) => self.unix_ms = unix_ms,
            Input::Generation(generation) if generation == self.owner.generation => {}
            Input::Generation(generation) => {
                self.cancel_all();
                (self.owner.generation, self.is_leased) = (generation, true);
                self.intake.restart();
            }
            Input::CancelAll => self.cancel_all(),
            Input::Close => {
                (self.is_draining, self.is_idle_awaited) = (true, true);
                self.close_unless_needed();
            }
        }
    }

    fn handle_timeout(&mut self, now: Instant) {
        self.now = now;
        self.idle.evict(now);
        self.turn_slots.handle_timeout(now);
        if self.is_open() {
            self.intake.handle_timeout(now, &self.mesh);
        }
        if self.sweep_at.take_if(|at| *at <= now).is_some() {
            self.sweep_calls();
            self.shed();
            self.resume_settled();
            self.with_each(
                |it| it.phase == ActorPhase::BackingOff,
                |_, actor| actor.phase = ActorPhase::Ready,
            );
        }
    }

    fn poll_effect(&mut self) -> Option<Effect> {
        if self.effects.is_empty() {
            self.advance();
        }
        self.effects.pop_front()
    }

    fn poll_timeout(&self) -> Option<Instant> {
        let deadlines = [
            self.sweep_at,
            self.idle.poll_timeout(),
            self.turn_slots.gates().next_deadline(),
            self.intake.poll_timeout(&self.mesh).filter(|_| self.is_open()),
            self.lookups.poll_timeout(),
            self.opens.poll_timeout(),
            self.closes.poll_timeout(),
            self.starts.poll_timeout(),
            self.ends.poll_timeout(),
        ];
        deadlines.into_iter().flatten().min()
    }
}
