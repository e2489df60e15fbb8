//! Enforces a node's gates: the concurrency and rate limits of tenants and handlers, the slot caps
//! of queues, and the threads for blocking handlers.
//!
//! A [`Gate`] counts the jobs in progress and holds a token bucket, which loses a token for each
//! job that starts and refills at a constant rate. The gate is closed while the concurrency limit
//! is reached or the bucket is empty.
//!
//! The gates of the threads and of a handler's concurrency limit also admit a few short jobs *ahead*,
//! so that nothing idles while starts are committed. The executor makes those wait, without a slot.
//!
//! A gate is dropped once it is back in its initial state. Memory use therefore depends only on the
//! recently active tenants.
//!
//! The deque can also *defer* a tenant in favour of others, which has the effect of a closed gate.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use indexmap::IndexMap;

use super::bounds::GATES_MAX;
use super::options::{Limits, Rate, Sharing, TenantOptions, TenantOptionsMap};
use super::weights::StoredWeights;
use crate::id::{HandlerName, QueueName, Tenant};
use crate::job::obstacle::{ExcludedJobs, Exclusion, Obstacle};
use crate::job::queue::{HandlerQueue, QueueSet};
use crate::job::{ClaimedJob, JobSpec};
use crate::time::ewma::ewma;
use crate::time::{Instant, micros};

/// The amount of work that a gate admits ahead.
const GATE_WORK_AHEAD: Duration = Duration::from_millis(20);

/// The most jobs in [`GATE_WORK_AHEAD`]. A crash costs each of them an attempt.
const GATE_JOBS_AHEAD_MAX: u64 = 128;

/// Returns how many jobs of this `duration` a gate with these `permits` admits ahead.
fn jobs_ahead(permits: u32, duration: Option<Duration>) -> u32 {
    let rounds = duration.map_or(0, |it| micros(GATE_WORK_AHEAD) / micros(it).max(1));
    (rounds * u64::from(permits)).min(GATE_JOBS_AHEAD_MAX) as u32
}

/// Adds how long a job has run to a smoothed `duration`. A job that never ran may have waited too long
/// behind a long one, so the duration is then unknown.
fn smooth(duration: &mut Option<Duration>, ran: Option<Duration>) {
    *duration = ran.map(|ran| duration.map_or(ran, |it| ewma(it, ran)));
}

/// By how much more than [`Reserve::age`] a job with a routing key may be newer than its tenant's
/// oldest job, and still be claimed first by its owner. It spans a few claims under a backlog.
const AFFINITY_WINDOW: Duration = Duration::from_secs(2);

/// The pairs of tenant and handler whose jobs are currently not allowed to start.
pub type BlockedKinds = BTreeSet<(Tenant, HandlerName)>;

/// The conditions of a node's claim: which jobs to skip, for example because of a per-node limit,
/// and how to weight tenants.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClaimFilter {
    /// The tenants to skip.
    pub tenants: BTreeSet<Tenant>,
    /// The handlers to skip.
    pub handlers: BTreeSet<HandlerName>,
    /// The queues to skip.
    pub queues: QueueSet,
    /// The pairs of tenant and handler to skip.
    pub kinds: BlockedKinds,
    /// Whether the claim is for actors' messages, whose tenants take turns apart from those of jobs.
    pub is_for_messages: bool,
    /// Only a store sets this.
    pub progress: ClaimProgress,
    /// Whether crash suspects are skipped.
    pub suspects: bool,
    /// The conditions for taking jobs whose routing keys belong to other nodes. With `None`, such
    /// jobs get no special treatment.
    pub reserve: Option<Reserve>,
    /// Whether a tenant's jobs are taken by age alone, whichever node owns their keys.
    pub by_age: bool,
    /// Whether the claim is for the jobs that wait for the permits that this node has just freed.
    pub is_for_successors: bool,
    /// Whether the caller is the only node that runs jobs, as in a `TestMesh`. An empty claim then
    /// means that no job is due. For other callers, a store may briefly hide a newly committed job.
    pub is_sole_worker: bool,
    /// If set, the claim leaves the free permits of a mesh-wide limit to earlier jobs that it
    /// cannot take itself. The set lists the exceptions: the claim leaves no permits to the jobs of
    /// these lanes.
    pub yields_except: Option<BTreeSet<HandlerQueue>>,
    /// The node's batch and blocking handlers. Their jobs are claimed, but start only when their chunk
    /// is closed or a thread is free.
    pub chunked: BTreeSet<HandlerName>,
    /// The tenant options that supply the weights. Left at the default if every weight is 1.
    pub options: Arc<TenantOptionsMap>,
    /// The weights that override those in `options`. A store may read its own rows instead.
    pub stored_weights: StoredWeights,
}

/// How far a claim has come. Under mesh-wide limits, a claim selects jobs several times.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClaimProgress {
    /// The lowest priority to select.
    pub lowest: Option<i32>,
    /// Whether the first job of a selection has been admitted, which may be that of a lower priority.
    pub has_first: bool,
    /// The priority, lane and tenant of the job that was admitted last.
    pub last: Option<(i16, HandlerQueue, Tenant)>,
}

impl ClaimFilter {
    /// Whether the store is allowed to mark `job` as started in the same request that claims it.
    pub fn may_start(&self, job: &ClaimedJob) -> bool {
        job.may_start_at_once()
            && !(self.chunked.contains(&job.spec.handler) && job.spec.terms.may_be_gathered())
    }

    /// Returns `true` if the lane's handler or queue is to be skipped.
    pub fn skips_lane(&self, lane: &HandlerQueue) -> bool {
        self.handlers.contains(&lane.handler) || self.queues.contains(&lane.queue)
    }

    /// Returns for how long after a tenant's oldest job the node's own keys come first, or `None` if
    /// the claim takes jobs by age alone. A crash suspect that is skipped cannot anchor the window.
    pub fn affinity_window(&self) -> Option<Duration> {
        let reserved = self.reserve.map_or(Duration::ZERO, |reserve| reserve.age);
        (!self.by_age && !self.suspects).then(|| reserved.saturating_add(AFFINITY_WINDOW))
    }

    /// Returns the number of jobs that the tenant gets per round.
    pub fn weight(&self, tenant: &Tenant) -> usize {
        self.stored_weights.of(tenant, &self.options).max(1) as usize
    }
}

/// A limit on the jobs of one node, apart from its slots.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum NodeGate {
    /// The limits of a tenant.
    Tenant(Tenant),
    /// The limits of a handler.
    Handler(HandlerName),
    /// The cap of a queue, which is `None` for the default queue.
    Queue(Option<QueueName>),
    /// The threads for blocking handlers.
    Threads,
}

impl NodeGate {
    fn obstacle(&self) -> Obstacle {
        match self {
            Self::Tenant(_) => Obstacle::TenantLimit,
            Self::Handler(_) => Obstacle::HandlerLimit,
            Self::Queue(_) => Obstacle::QueueCap,
            Self::Threads => Obstacle::NoThread,
        }
    }
}

/// The gates of a node.
///
/// Invariant: no gate exceeds its limits by more than the jobs that it admits ahead, provided that
/// callers check that it is open before a job enters.
#[derive(Clone, Debug, Default)]
pub struct NodeGates {
    sharing: Sharing,
    options: Arc<TenantOptionsMap>,
    stored_weights: StoredWeights,
    table: GateTable,
    /// The tenants that are deferred in favour of others. Each value is the highest priority among
    /// the tenant's jobs that may be waiting in the store.
    deferred: IndexMap<Tenant, Option<i16>>,
    /// The highest priority of the waiting jobs of tenants whose deferral has ended.
    resumed: Option<i16>,
    /// The number of threads that still run a handler although its job has left.
    abandoned_threads: u32,
    /// The smoothed duration of blocking jobs.
    thread_time: Option<Duration>,
    /// The smoothed duration of the jobs of each handler whose gate admits jobs ahead.
    handler_times: IndexMap<HandlerName, Option<Duration>>,
}

impl NodeGates {
    /// Creates the gates, all of them open.
    pub fn new(sharing: Sharing) -> Self {
        let options = sharing.tenants.named.values().chain([&sharing.tenants.others]);
        let has_weights = options.map(TenantOptions::share).any(|weight| weight != 1);
        let options = Arc::new(if has_weights {
            sharing.tenants.clone()
        } else {
            TenantOptionsMap::default()
        });
        Self { sharing, options, ..Self::default() }
    }

    /// Returns the tenant's weight.
    pub fn weight(&self, tenant: &Tenant) -> u32 {
        self.stored_weights.of(tenant, &self.sharing.tenants)
    }

    /// Replaces the weights that override the node's settings.
    pub fn set_weights(&mut self, stored: StoredWeights) {
        self.stored_weights = stored;
    }

    /// Returns a claim filter in which only the tenants' weights are set.
    pub fn weights(&self) -> ClaimFilter {
        let (options, stored_weights) = (self.options.clone(), self.stored_weights.clone());
        ClaimFilter { options, stored_weights, ..ClaimFilter::default() }
    }

    /// Returns the limits of a gate.
    pub fn limits(&self, gate: &NodeGate) -> Limits {
        let at_once = |concurrency| Limits { concurrency, rate: None };
        match gate {
            NodeGate::Tenant(tenant) => self.sharing.tenants.of(tenant).limits(),
            NodeGate::Handler(name) => self.sharing.handlers.get(name).copied().unwrap_or_default(),
            NodeGate::Queue(queue) => at_once(self.sharing.queues.get(queue).copied()),
            NodeGate::Threads => {
                let usable = self.sharing.threads.saturating_sub(self.abandoned_threads);
                at_once(Some(usable + jobs_ahead(usable, self.thread_time)))
            }
        }
    }

    /// Returns the limits at which a gate is closed. A handler's gate opens again only when half of
    /// the jobs that it has admitted ahead are gone, so that many starts share a commit.
    fn closing_limits(&self, gate: &NodeGate) -> Limits {
        let mut limits = self.limits(gate);
        if let (NodeGate::Handler(name), Some(permits)) = (gate, &mut limits.concurrency) {
            let ahead = jobs_ahead(*permits, self.handler_times.get(name).copied().flatten());
            let ahead = if self.is_closed(gate) { ahead.div_ceil(2) } else { ahead };
            *permits = permits.saturating_add(ahead);
        }
        limits
    }

    /// Iterates over the job's gates that tenants share.
    pub fn shared(&self, job: &JobSpec) -> impl Iterator<Item = NodeGate> + use<> {
        let queue = job.terms.queue.as_ref();
        let queue = self.is_capped(queue).then(|| NodeGate::Queue(queue.cloned()));
        let [handler, threads] = self.of_handler(&job.handler);
        [handler, queue, threads].into_iter().flatten()
    }

    /// Iterates over the job's gates that are closed.
    pub fn closed(&self, job: &JobSpec) -> impl Iterator<Item = NodeGate> {
        let all = self.of_tenant(&job.tenant).into_iter().chain(self.shared(job));
        all.filter(|gate| self.is_closed(gate))
    }

    fn of_tenant(&self, tenant: &Tenant) -> Option<NodeGate> {
        self.has_limits_for(tenant).then(|| NodeGate::Tenant(tenant.clone()))
    }

    fn of_handler(&self, handler: &HandlerName) -> [Option<NodeGate>; 2] {
        let own = self.has_limits(handler).then(|| NodeGate::Handler(handler.clone()));
        [own, self.needs_thread(handler).then_some(NodeGate::Threads)]
    }

    /// Returns the blocking handlers.
    pub fn blocking(&self) -> &[HandlerName] {
        &self.sharing.blocking
    }

    /// Whether the handler is a blocking one.
    pub fn needs_thread(&self, handler: &HandlerName) -> bool {
        self.sharing.blocking.contains(handler)
    }

    /// Whether any tenant, handler or queue has limits.
    pub fn has_any_limits(&self) -> bool {
        let Sharing { tenants, handlers, queues, .. } = &self.sharing;
        let of_tenants = tenants.named.values().chain([&tenants.others]).map(TenantOptions::limits);
        of_tenants.chain(handlers.values().copied()).any(|limits| limits.any())
            || !queues.is_empty()
    }

    /// Whether a handler has limits of its own.
    pub fn has_limits(&self, handler: &HandlerName) -> bool {
        self.sharing.handlers.get(handler).is_some_and(Limits::any)
    }

    /// Whether a tenant has limits.
    pub fn has_limits_for(&self, tenant: &Tenant) -> bool {
        self.sharing.tenants.of(tenant).limits().any()
    }

    /// Whether the queue's slots are capped.
    pub fn is_capped(&self, queue: Option<&QueueName>) -> bool {
        !self.sharing.queues.is_empty() && self.sharing.queues.contains_key(&queue.cloned())
    }

    /// Whether the tenant has a concurrency limit.
    pub fn has_concurrency_limit(&self, tenant: &Tenant) -> bool {
        self.sharing.tenants.of(tenant).limits().concurrency.is_some()
    }

    /// Returns the concurrency limit of a handler.
    pub fn concurrency_of(&self, handler: &HandlerName) -> Option<u32> {
        self.sharing.handlers.get(handler)?.concurrency
    }

    /// Whether the job is under any limit but its handler's concurrency. A job that is admitted ahead
    /// would use up that limit while it waits.
    pub fn has_other_limits(&self, job: &JobSpec) -> bool {
        let mut all = self.of_tenant(&job.tenant).into_iter().chain(self.shared(job));
        all.any(|gate| !matches!(gate, NodeGate::Handler(_)) || self.limits(&gate).rate.is_some())
    }

    /// Returns the tenant's concurrency limit if the tenant has reached it.
    pub fn reached_concurrency(&self, tenant: &Tenant) -> Option<u32> {
        let gate = self.of_tenant(tenant)?;
        let inside = self.table.gates.get(&gate)?.inside;
        self.limits(&gate).concurrency.filter(|most| inside >= *most)
    }

    /// Whether the gate admits no job now.
    pub fn is_closed(&self, gate: &NodeGate) -> bool {
        self.table.closed.contains(gate)
    }

    /// Whether the gate is closed, or admits jobs only ahead.
    pub fn is_used_up(&self, gate: &NodeGate) -> bool {
        let inside = self.table.gates.get(gate).map_or(0, |it| it.inside);
        self.is_closed(gate) || self.limits(gate).concurrency.is_some_and(|most| inside >= most)
    }

    fn is_any_closed(&self, gates: &dyn Fn() -> [Option<NodeGate>; 2]) -> bool {
        !self.table.closed.is_empty() && gates().iter().flatten().any(|it| self.is_closed(it))
    }

    /// Whether the tenant is below its limits, and not deferred.
    pub fn is_open_to(&self, tenant: &Tenant) -> bool {
        !self.is_any_closed(&|| [self.of_tenant(tenant), None])
            && !self.deferred.contains_key(tenant)
    }

    /// Whether the handler is below its limits, and has a thread if it needs one.
    pub fn is_open_for(&self, handler: &HandlerName) -> bool {
        !self.is_any_closed(&|| self.of_handler(handler))
    }

    /// Whether the queue is below its cap.
    pub fn is_open_in(&self, queue: Option<&QueueName>) -> bool {
        !self.is_any_closed(&|| [Some(NodeGate::Queue(queue.cloned())), None])
    }

    /// Returns `true` if a job of this tenant and handler is allowed to start.
    pub fn is_open(&self, tenant: &Tenant, handler: &HandlerName) -> bool {
        self.is_open_to(tenant) && self.is_open_for(handler)
    }

    /// Whether any gate that tenants share is closed.
    pub fn is_any_shared_closed(&self) -> bool {
        // The gates of tenants sort first.
        self.table.closed.last().is_some_and(|gate| !matches!(gate, NodeGate::Tenant(_)))
    }

    /// Defers a tenant, or ends its deferral.
    pub fn set_deferred(&mut self, tenant: &Tenant, is_deferred: bool) {
        if is_deferred == self.deferred.contains_key(tenant) {
            return;
        }
        if is_deferred {
            self.deferred.insert(tenant.clone(), None);
        } else {
            self.resumed = self.resumed.max(self.deferred.swap_remove(tenant).flatten());
        }
        self.table.toggled.push(tenant.clone());
    }

    /// Whether the store may hold jobs of the tenant that are waiting for its gate to open.
    pub fn is_awaited(&self, tenant: &Tenant) -> bool {
        let gate = self.of_tenant(tenant).and_then(|gate| self.table.gates.get(&gate));
        gate.is_some_and(|gate| gate.awaited.is_some())
            || self.deferred.get(tenant).is_some_and(Option::is_some)
    }

    /// Records that a job of this tenant and handler starts.
    pub fn enter(&mut self, now: Instant, tenant: &Tenant, handler: &HandlerName) {
        let [own, threads] = self.of_handler(handler);
        for gate in [self.of_tenant(tenant), own, threads].iter().flatten() {
            let limits = self.closing_limits(gate);
            self.table.change(now, gate, limits, &mut |gate| gate.enter(now, limits.rate));
        }
    }

    /// Records that a started job has finished or was released.
    pub fn leave(&mut self, now: Instant, tenant: &Tenant, handler: &HandlerName) {
        let [own, threads] = self.of_handler(handler);
        for gate in [self.of_tenant(tenant), own, threads].iter().flatten() {
            self.change(now, gate, &mut Gate::leave);
        }
    }

    /// Like [`enter`](Self::enter), for the job's queue. A chunk of jobs enters it once.
    pub fn enter_queue(&mut self, now: Instant, queue: Option<&QueueName>) {
        self.change(now, &NodeGate::Queue(queue.cloned()), &mut |gate| gate.enter(now, None));
    }

    /// Like [`leave`](Self::leave), for the job's queue.
    pub fn leave_queue(&mut self, now: Instant, queue: Option<&QueueName>) {
        self.change(now, &NodeGate::Queue(queue.cloned()), &mut Gate::leave);
    }

    /// Records for how long a job that is about to [leave](Self::leave) has run, if at all.
    pub fn observe(&mut self, handler: &HandlerName, ran: Option<Duration>) {
        if self.needs_thread(handler) {
            smooth(&mut self.thread_time, ran);
        }
    }

    /// Like [`observe`](Self::observe), for the handler's own gate. That gate admits jobs ahead only
    /// if this is called, so the caller must then enforce the concurrency limit.
    pub fn observe_capped(&mut self, handler: &HandlerName, ran: Option<Duration>) {
        smooth(self.handler_times.entry(handler.clone()).or_default(), ran);
    }

    /// Sets the number of threads that still run a handler although its job has left.
    pub fn set_abandoned_threads(&mut self, now: Instant, threads: usize) {
        self.abandoned_threads = u32::try_from(threads).unwrap_or(u32::MAX);
        self.change(now, &NodeGate::Threads, &mut |_| ());
    }

    fn change(&mut self, now: Instant, gate: &NodeGate, change: &mut dyn FnMut(&mut Gate)) {
        let limits = self.closing_limits(gate);
        self.table.change(now, gate, limits, change);
    }

    /// Records that a job waits in the store. Returns `true` if a closed gate blocks the job. In that
    /// case, [`Self::take_awaited`] reports its priority once the gate opens.
    pub fn await_opening(&mut self, job: &JobSpec) -> bool {
        // Mark every closed gate, so that the last one to open still reports the job.
        let closed: Vec<NodeGate> = self.closed(job).collect();
        for gate in &closed {
            if let Some(gate) = self.table.gates.get_mut(gate) {
                gate.awaited = gate.awaited.max(Some(job.priority));
            }
        }
        let Some(awaited) = self.deferred.get_mut(&job.tenant) else { return !closed.is_empty() };
        *awaited = Some(job.priority).max(*awaited);
        true
    }

    /// Returns the first limit or deferral that keeps a job from starting.
    pub fn obstacle(&self, job: &JobSpec) -> Option<Obstacle> {
        let closed = if self.table.closed.is_empty() { None } else { self.closed(job).next() };
        let deferred = || self.deferred.contains_key(&job.tenant).then_some(Obstacle::OtherTenants);
        closed.map(|gate| gate.obstacle()).or_else(deferred)
    }

    /// Lists the deferred tenants, and the jobs at all closed gates other than `except`.
    pub fn exclusions(&self, except: &[NodeGate]) -> Vec<Exclusion> {
        let mut list = Vec::new();
        for gate in self.table.closed.iter().filter(|gate| !except.contains(gate)) {
            let mut add = |jobs| list.push((jobs, gate.obstacle()));
            match gate.clone() {
                NodeGate::Tenant(tenant) => add(ExcludedJobs::Tenant(tenant)),
                NodeGate::Handler(handler) => add(ExcludedJobs::Handler(handler)),
                NodeGate::Queue(queue) => add(ExcludedJobs::Queue(queue)),
                NodeGate::Threads => {
                    self.sharing.blocking.iter().cloned().map(ExcludedJobs::Handler).for_each(add);
                }
            }
        }
        let deferred = self.deferred.keys().cloned().map(ExcludedJobs::Tenant);
        list.extend(deferred.map(|jobs| (jobs, Obstacle::OtherTenants)));
        list
    }

    /// Records that a claim is about to skip the [exclusions](Self::exclusions). After that claim,
    /// the store may hold waiting jobs for any exclusion. Returns the [weights](Self::weights).
    pub fn begin_claim(&mut self) -> ClaimFilter {
        for gate in &self.table.closed {
            if let Some(gate) = self.table.gates.get_mut(gate) {
                gate.awaited.get_or_insert(i16::MIN);
            }
        }
        self.deferred.values_mut().for_each(|awaited| _ = awaited.get_or_insert(i16::MIN));
        self.weights()
    }

    /// Returns and clears the highest priority of the stored jobs whose gates have opened since the
    /// last call. `i16::MIN` means that the priority is unknown.
    pub fn take_awaited(&mut self, now: Instant) -> Option<i16> {
        let mut highest = self.resumed.take();
        for gate in std::mem::take(&mut self.table.opened) {
            // A gate that has closed again is reported when it next opens.
            if !self.is_closed(&gate) {
                self.change(now, &gate, &mut |gate| highest = highest.max(gate.awaited.take()));
            }
        }
        highest
    }

    /// Takes the tenants whose gates have opened or closed since the last call. The list may
    /// contain duplicates, and gates that have changed back.
    pub fn take_toggled(&mut self) -> Vec<Tenant> {
        std::mem::take(&mut self.table.toggled)
    }

    /// Opens the gates whose token buckets have refilled.
    pub fn handle_timeout(&mut self, now: Instant) {
        while let Some(gate) = self.table.next_due(now) {
            self.change(now, &gate, &mut |_| ());
        }
    }

    /// Returns the next time at which an empty token bucket gains a token.
    pub fn next_deadline(&self) -> Option<Instant> {
        self.table.opening.first().map(|(at, _)| *at)
    }
}

/// The state of a [`NodeGate`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Gate {
    /// The number of jobs in progress.
    inside: u32,
    /// When the bucket will be full, in microseconds multiplied by the rate's `max` to avoid
    /// rounding errors.
    full_at: u128,
    /// The highest priority of the jobs that wait in the store for this gate to open.
    awaited: Option<i16>,
    /// The gate's sort key in [`GateTable::opening`].
    opens_at: Option<Instant>,
    /// The gate's sort key in [`GateTable::filling`].
    drop_at: Option<Instant>,
}

impl Gate {
    fn enter(&mut self, now: Instant, rate: Option<Rate>) {
        self.inside = self.inside.saturating_add(1);
        if let Some(Rate { max, per }) = rate {
            let now = u128::from(now.as_micros()) * u128::from(max);
            self.full_at = self.full_at.max(now) + u128::from(micros(per));
        }
    }

    fn leave(&mut self) {
        self.inside = self.inside.saturating_sub(1);
    }

    /// Returns the time from which the bucket holds at least one token.
    fn refilled_at(&self, rate: Option<Rate>) -> Instant {
        let room = |Rate { max, per }| u128::from(micros(per)) * u128::from(max.saturating_sub(1));
        time_of(self.full_at.saturating_sub(rate.map_or(0, room)), rate)
    }
}

/// Converts a time that is scaled by the rate's `max` into an `Instant`.
fn time_of(at: u128, rate: Option<Rate>) -> Instant {
    let at = at.div_ceil(rate.map_or(1, |rate| u128::from(rate.max.max(1))));
    Instant::from_micros(u64::try_from(at).unwrap_or(u64::MAX))
}

/// The gates that are not in their initial state.
#[derive(Clone, Debug, Default)]
struct GateTable {
    gates: IndexMap<NodeGate, Gate>,
    closed: BTreeSet<NodeGate>,
    /// The gates with an empty bucket, ordered by the time of their next token.
    opening: BTreeSet<(Instant, NodeGate)>,
    /// The open, idle gates, ordered by when their bucket is full and they can be dropped.
    filling: BTreeSet<(Instant, NodeGate)>,
    /// The tenants whose gates have opened or closed.
    toggled: Vec<Tenant>,
    /// The gates that have opened while jobs waited for them.
    opened: Vec<NodeGate>,
}

impl GateTable {
    /// Applies `change` to a gate, and then opens, closes or drops the gate as needed.
    fn change(
        &mut self,
        now: Instant,
        key: &NodeGate,
        limits: Limits,
        change: &mut dyn FnMut(&mut Gate),
    ) {
        if !limits.any() {
            return;
        }
        let mut gate = self.gates.swap_remove(key).unwrap_or_default();
        self.clear_deadlines(key, &mut gate);
        change(&mut gate);
        let (refilled_at, drop_at) =
            (gate.refilled_at(limits.rate), time_of(gate.full_at, limits.rate));
        let is_empty = refilled_at > now;
        let is_full = limits.concurrency.is_some_and(|most| gate.inside >= most);
        self.set_closed(key, is_empty || is_full, gate.awaited.is_some());
        if is_empty {
            gate.opens_at = Some(refilled_at);
            self.opening.insert((refilled_at, key.clone()));
        } else if gate.inside == 0 && gate.awaited.is_none() && !is_full {
            if drop_at <= now {
                return;
            }
            gate.drop_at = Some(drop_at);
            self.filling.insert((drop_at, key.clone()));
        }
        self.gates.insert(key.clone(), gate);
        if self.gates.len() > GATES_MAX {
            self.evict_one();
        }
    }

    fn clear_deadlines(&mut self, key: &NodeGate, gate: &mut Gate) {
        if let Some(at) = gate.opens_at.take() {
            self.opening.remove(&(at, key.clone()));
        }
        if let Some(at) = gate.drop_at.take() {
            self.filling.remove(&(at, key.clone()));
        }
    }

    fn set_closed(&mut self, key: &NodeGate, is_closed: bool, is_awaited: bool) {
        let has_moved = match is_closed {
            true => self.closed.insert(key.clone()),
            false => self.closed.remove(key),
        };
        if has_moved {
            if let NodeGate::Tenant(tenant) = key {
                self.toggled.push(tenant.clone());
            }
            if !is_closed && is_awaited {
                self.opened.push(key.clone());
            }
        }
    }

    /// Evicts the idle tenant whose bucket refills first. A closed gate is evicted only if there is
    /// no open, idle one.
    fn evict_one(&mut self) {
        let is_idle = |(_, key): &&(Instant, NodeGate)| {
            matches!(key, NodeGate::Tenant(_)) && self.gates[key].inside == 0
        };
        let next = self.filling.iter().chain(&self.opening).find(is_idle);
        let Some((_, key)) = next.cloned() else { return };
        let Some(mut gate) = self.gates.swap_remove(&key) else { return };
        self.clear_deadlines(&key, &mut gate);
        self.set_closed(&key, false, gate.awaited.is_some());
        if gate.awaited.is_some() {
            self.gates.insert(key, Gate { full_at: 0, ..gate });
        }
    }

    /// Returns a gate that has to be opened or dropped by now.
    fn next_due(&self, now: Instant) -> Option<NodeGate> {
        let mut firsts = self.opening.first().into_iter().chain(self.filling.first());
        firsts.find(|(at, _)| *at <= now).map(|(_, gate)| gate.clone())
    }
}

/// The conditions under which a claim takes *reserved* jobs, whose routing keys belong to other
/// nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Reserve {
    /// A reserved job is skipped until it has been due for this long.
    pub age: Duration,
    /// The number of jobs that the node needs to keep its slots busy.
    ///
    /// If only one tenant has jobs of a priority, the claim takes reserved jobs only until it has
    /// this many jobs. The claim then ends. If several tenants have jobs of that priority, reserved
    /// jobs stay in the round robin of tenants, because fairness matters more than affinity.
    pub need: usize,
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use proptest::prelude::*;

    use super::*;

    fn tenant(n: usize) -> Tenant {
        Tenant::new(format!("t{n}")).unwrap()
    }

    fn handler(name: &str) -> HandlerName {
        HandlerName::new(name).unwrap()
    }

    fn at_ms(ms: u64) -> Instant {
        Instant::from_micros(ms * 1_000)
    }

    /// Creates gates with these options for every tenant, and a concurrency limit of 1 for the
    /// handler "one".
    fn gates(others: TenantOptions) -> NodeGates {
        let one = Limits { concurrency: Some(1), rate: None };
        let tenants = TenantOptionsMap { others, ..TenantOptionsMap::default() };
        NodeGates::new(Sharing {
            tenants,
            handlers: [(handler("one"), one)].into(),
            ..Sharing::default()
        })
    }

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn token_bucket_allows_a_burst_then_one_job_per_refill() {
        let mut it = gates(TenantOptions::new().rate(3, SECOND));
        let (a, any) = (tenant(0), handler("any"));
        for _ in 0..3 {
            assert!(it.is_open(&a, &any));
            it.enter(at_ms(500), &a, &any);
            it.leave(at_ms(500), &a, &any);
        }
        assert!(!it.is_open(&a, &any) && it.is_open(&tenant(1), &any));
        let third = Instant::from_micros(500_000 + 333_334);
        assert_eq!(it.next_deadline(), Some(third), "not before a third of a second");
        it.handle_timeout(Instant::from_micros(833_333));
        assert!(!it.is_open(&a, &any));
        it.handle_timeout(third);
        assert!(it.is_open(&a, &any));
        it.enter(third, &a, &any);
        assert_eq!(it.next_deadline(), Some(Instant::from_micros(500_000 + 666_667)));
    }

    #[test]
    fn reopened_gate_reports_the_priority_of_the_blocked_jobs_once() {
        let mut it = gates(TenantOptions::new().concurrency(1));
        let (a, one, any) = (tenant(0), handler("one"), handler("any"));
        it.enter(at_ms(0), &a, &one);
        let closed = [
            (ExcludedJobs::Tenant(a.clone()), Obstacle::TenantLimit),
            (ExcludedJobs::Handler(one.clone()), Obstacle::HandlerLimit),
        ];
        let job = |handler: &HandlerName, priority| JobSpec {
            tenant: tenant(1),
            handler: handler.clone(),
            priority,
            ..crate::dispatch::deque::fixtures::spec(1)
        };
        assert!(it.await_opening(&job(&one, 5)) && !it.await_opening(&job(&any, 9)));
        assert_eq!(it.exclusions(&[]), closed);
        it.begin_claim();
        it.leave(at_ms(1), &a, &one);
        it.enter(at_ms(1), &a, &any);
        assert_eq!(it.take_awaited(at_ms(1)), Some(5), "of the handler alone");
        assert_eq!(it.take_awaited(at_ms(1)), None);
        it.leave(at_ms(2), &a, &any);
        assert_eq!(it.take_awaited(at_ms(2)), Some(i16::MIN), "a claim has left it out");
        assert_eq!((it.exclusions(&[]).len(), it.table.gates.len()), (0, 0));
    }

    #[test]
    fn abandoned_threads_close_the_gate_of_blocking_handlers() {
        let (a, blocking) = (tenant(0), handler("blocking"));
        let sharing =
            Sharing { blocking: vec![blocking.clone()], threads: 2, ..Sharing::default() };
        let mut it = NodeGates::new(sharing);
        it.enter(at_ms(0), &a, &blocking);
        assert!(it.is_open_for(&blocking));
        it.set_abandoned_threads(at_ms(1), 2);
        it.leave(at_ms(1), &a, &blocking);
        it.handle_timeout(at_ms(9_000));
        assert_eq!(it.exclusions(&[]), [(ExcludedJobs::Handler(blocking), Obstacle::NoThread)]);
        assert!(it.is_open(&a, &handler("any")));
        it.begin_claim();
        it.set_abandoned_threads(at_ms(9_000), 1);
        assert_eq!((it.take_awaited(at_ms(9_000)), it.exclusions(&[])), (Some(i16::MIN), vec![]));
    }

    #[test]
    fn full_gate_table_evicts_idle_tenants_before_busy_ones() {
        let mut it = gates(TenantOptions::new().rate(2, SECOND));
        let (any, flood) = (handler("any"), tenant(0));
        it.enter(at_ms(0), &flood, &any);
        it.enter(at_ms(0), &flood, &any);
        for n in 1..20_000 {
            it.enter(at_ms(0), &tenant(n), &any);
            it.leave(at_ms(0), &tenant(n), &any);
        }
        assert_eq!(it.table.gates.len(), GATES_MAX);
        assert!(!it.is_open_to(&flood));
        (0..2).for_each(|_| it.leave(at_ms(9_000), &flood, &any));
        it.handle_timeout(at_ms(9_000));
        assert_eq!((it.table.gates.len(), it.table.filling.len()), (0, 0));
        assert_eq!((it.table.opening.len(), it.table.closed.len()), (0, 0));
    }

    /// A reference token bucket, which counts fractions of a token in integers.
    struct Bucket {
        holds: u128,
        at: Instant,
    }

    proptest! {
        /// A gate is open exactly when the reference model allows a job. Every closed gate has a
        /// running job or a deadline that will reopen it.
        #[test]
        fn gate_enforces_its_limits_and_always_reopens(
            concurrency in prop::option::of(1u32..4),
            max in 1u32..5,
            per_ms in 1u64..50,
            ops in prop::collection::vec((0u8..3, 0u64..20_000), 1..80),
        ) {
            let per = Duration::from_millis(per_ms);
            let options = TenantOptions::new().rate(max, per);
            let options = concurrency.map_or(options, |most| options.concurrency(most));
            let (mut it, a, any) = (gates(options), tenant(0), handler("any"));
            let whole = u128::from(micros(per));
            let mut bucket = Bucket { holds: whole * u128::from(max), at: Instant::ZERO };
            let (mut now, mut inside) = (Instant::ZERO, 0);
            for (op, us) in ops {
                match op {
                    0 if it.is_open(&a, &any) => {
                        it.enter(now, &a, &any);
                        inside += 1;
                        bucket.holds -= whole;
                    }
                    1 if inside > 0 => {
                        it.leave(now, &a, &any);
                        inside -= 1;
                    }
                    2 => {
                        let then = now + Duration::from_micros(us);
                        // Fire each deadline, as a driver would.
                        while let Some(at) = it.next_deadline().filter(|at| *at <= then) {
                            prop_assert!(at > now, "it is overdue");
                            it.handle_timeout(at);
                            now = at;
                        }
                        now = then;
                    }
                    _ => {}
                }
                let passed = now.saturating_since(bucket.at).as_micros() * u128::from(max);
                bucket.holds = (bucket.holds + passed).min(whole * u128::from(max));
                bucket.at = now;
                let has_room = concurrency.is_none_or(|most| inside < most);
                prop_assert_eq!(it.is_open(&a, &any), has_room && bucket.holds >= whole);
                let waits_for_time = bucket.holds < whole;
                prop_assert_eq!(it.next_deadline().is_some(), waits_for_time);
            }
        }
    }
}
