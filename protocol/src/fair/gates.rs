//! Enforces the per-node concurrency and rate limits of tenants and handlers, and the slot caps
//! of queues.
//!
//! A [`Gate`] counts the jobs in progress and holds a token bucket, which loses a token for each
//! job that starts and refills at a constant rate. The gate is closed while the concurrency limit
//! is reached or the bucket is empty.
//!
//! Only tenants and handlers with limits have a gate, and a gate is dropped once it is back in its
//! initial state. Memory use therefore depends only on the recently active tenants.
//!
//! The deque can also *defer* a tenant in favour of others, which has the effect of a closed gate.

use std::collections::BTreeSet;
use std::hash::Hash;
use std::sync::Arc;
use std::time::Duration;

use indexmap::IndexMap;

use super::bounds::GATES_MAX;
use super::options::{Limits, Rate, Sharing, TenantOptions, TenantOptionsMap};
use crate::id::{HandlerName, QueueName, Tenant};
use crate::job::obstacle::{ExcludedJobs, Exclusion, Obstacle};
use crate::job::queue::{HandlerQueue, QueueSet};
use crate::job::{ClaimedJob, JobSpec};
use crate::time::{Instant, micros};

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
    /// Whether crash suspects are skipped.
    pub suspects: bool,
    /// The conditions for taking jobs whose routing keys belong to other nodes. With `None`, such
    /// jobs get no special treatment.
    pub reserve: Option<Reserve>,
    /// Whether a tenant's jobs are taken by age alone, whichever node they were placed on.
    pub by_age: bool,
    /// Whether the caller is the only node that runs jobs, as in a `TestMesh`. An empty claim then
    /// means that no job is due. For other callers, a store may briefly hide a newly committed job.
    pub is_sole_worker: bool,
    /// If set, the claim leaves the free permits of a mesh-wide limit to earlier jobs that it
    /// cannot take itself. The set lists the exceptions: the claim leaves no permits to the jobs of
    /// these lanes.
    pub yields_except: Option<BTreeSet<HandlerQueue>>,
    /// The node's batch handlers. Their jobs are claimed, but start only when their chunk is closed.
    pub chunked: BTreeSet<HandlerName>,
    /// The tenant options that supply the weights. Left at the default if every weight is 1.
    pub options: Arc<TenantOptionsMap>,
}

impl ClaimFilter {
    /// Whether the store is allowed to mark `job` as started in the same request that claims it.
    pub fn may_start(&self, job: &ClaimedJob) -> bool {
        job.may_start_at_once()
            && !(self.chunked.contains(&job.spec.handler) && job.spec.terms.may_be_gathered())
    }

    /// Returns the number of jobs that the tenant gets per round.
    pub fn weight(&self, tenant: &Tenant) -> usize {
        self.options.of(tenant).share().max(1) as usize
    }
}

/// The gates of a node.
///
/// Invariant: no tenant or handler exceeds its limits, provided that callers check
/// [`Self::is_open`] before a job enters.
#[derive(Clone, Debug, Default)]
pub struct NodeGates {
    sharing: Sharing,
    options: Arc<TenantOptionsMap>,
    tenants: GatesOf<Tenant>,
    handlers: GatesOf<HandlerName>,
    queues: GatesOf<Option<QueueName>>,
    /// The tenants that are deferred in favour of others. Each value is the highest priority among
    /// the tenant's jobs that may be waiting in the store.
    deferred: IndexMap<Tenant, Option<i16>>,
    /// The highest priority of the waiting jobs of tenants whose deferral has ended.
    resumed: Option<i16>,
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
        self.sharing.tenants.of(tenant).share()
    }

    /// Whether any tenant, handler or queue has limits.
    pub fn has_any_limits(&self) -> bool {
        let Sharing { tenants, handlers, queues } = &self.sharing;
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

    /// Whether the tenant has a concurrency limit.
    pub fn has_concurrency_limit(&self, tenant: &Tenant) -> bool {
        self.sharing.tenants.of(tenant).limits().concurrency.is_some()
    }

    /// Whether the tenant is below its limits, and not deferred.
    pub fn is_open_to(&self, tenant: &Tenant) -> bool {
        !self.tenants.closed.contains(tenant) && !self.deferred.contains_key(tenant)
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
        self.tenants.toggled.push(tenant.clone());
    }

    /// Whether the handler is below its limits.
    pub fn is_open_for(&self, handler: &HandlerName) -> bool {
        !self.handlers.closed.contains(handler)
    }

    /// Whether any handler or queue is at its limit. Tenants share these limits.
    pub fn is_any_shared_closed(&self) -> bool {
        !self.handlers.closed.is_empty() || !self.queues.closed.is_empty()
    }

    /// Whether the store may hold jobs of the tenant that are waiting for its gate to open.
    pub fn is_awaited(&self, tenant: &Tenant) -> bool {
        self.tenants.gates.get(tenant).is_some_and(|gate| gate.awaited.is_some())
            || self.deferred.get(tenant).is_some_and(Option::is_some)
    }

    /// Returns `true` if a job of this tenant and handler is allowed to start.
    pub fn is_open(&self, tenant: &Tenant, handler: &HandlerName) -> bool {
        self.is_open_to(tenant) && self.is_open_for(handler)
    }

    /// Records that a job starts.
    pub fn enter(&mut self, now: Instant, tenant: &Tenant, handler: &HandlerName) {
        let [of_tenant, of_handler] = self.limits(tenant, handler);
        self.tenants.change(now, tenant, of_tenant, |gate| gate.enter(now, of_tenant.rate));
        self.handlers.change(now, handler, of_handler, |gate| gate.enter(now, of_handler.rate));
    }

    /// Records that a started job has finished or was released.
    pub fn leave(&mut self, now: Instant, tenant: &Tenant, handler: &HandlerName) {
        let [of_tenant, of_handler] = self.limits(tenant, handler);
        self.tenants.change(now, tenant, of_tenant, Gate::leave);
        self.handlers.change(now, handler, of_handler, Gate::leave);
    }

    /// Records that a job of this priority waits in the store. Returns `true` if a closed gate
    /// blocks the job. In that case, [`Self::take_awaited`] reports the priority once the gate
    /// opens.
    pub fn await_opening(&mut self, tenant: &Tenant, handler: &HandlerName, priority: i16) -> bool {
        // Mark every closed gate, so that the last one to open still reports the job.
        let by_tenant = self.tenants.await_opening(tenant, priority);
        let deferred = self.deferred.get_mut(tenant);
        let is_deferred = deferred.is_some();
        if let Some(awaited) = deferred {
            *awaited = Some(priority).max(*awaited);
        }
        self.handlers.await_opening(handler, priority) || by_tenant || is_deferred
    }

    /// Returns the first limit or deferral that keeps a job from starting.
    pub fn obstacle(&self, job: &JobSpec) -> Option<Obstacle> {
        let closed = [
            (self.tenants.closed.contains(&job.tenant), Obstacle::TenantLimit),
            (!self.is_open_for(&job.handler), Obstacle::HandlerLimit),
            (!self.is_open_in(job.terms.queue.as_ref()), Obstacle::QueueCap),
            (self.deferred.contains_key(&job.tenant), Obstacle::OtherTenants),
        ];
        closed.into_iter().find_map(|(is_closed, obstacle)| is_closed.then_some(obstacle))
    }

    /// Lists all closed gates and deferred tenants.
    pub fn exclusions(&self) -> impl Iterator<Item = Exclusion> {
        let tenant = |of: &Tenant, obstacle| (ExcludedJobs::Tenant(of.clone()), obstacle);
        let handler =
            |of: &HandlerName| (ExcludedJobs::Handler(of.clone()), Obstacle::HandlerLimit);
        let queue = |of: &Option<QueueName>| (ExcludedJobs::Queue(of.clone()), Obstacle::QueueCap);
        (self.tenants.closed.iter().map(move |of| tenant(of, Obstacle::TenantLimit)))
            .chain(self.handlers.closed.iter().map(handler))
            .chain(self.queues.closed.iter().map(queue))
            .chain(self.deferred.keys().map(move |of| tenant(of, Obstacle::OtherTenants)))
    }

    /// Records that a claim is about to skip the [exclusions](Self::exclusions). After that claim,
    /// the store may hold waiting jobs for any exclusion. Returns a claim filter in which only the
    /// tenants' weights are set.
    pub fn begin_claim(&mut self) -> ClaimFilter {
        self.tenants.await_all();
        self.handlers.await_all();
        self.queues.await_all();
        self.deferred.values_mut().for_each(|awaited| _ = awaited.get_or_insert(i16::MIN));
        ClaimFilter { options: self.options.clone(), ..ClaimFilter::default() }
    }

    /// Returns and clears the highest priority of the stored jobs whose gates have opened since the
    /// last call. `i16::MIN` means that the priority is unknown.
    pub fn take_awaited(&mut self, now: Instant) -> Option<i16> {
        let Self { sharing, tenants, handlers, queues, .. } = self;
        let by_queues = queues.take_awaited(now, |queue| cap(sharing, queue.as_ref()));
        let by_tenants = tenants.take_awaited(now, |tenant| sharing.tenants.of(tenant).limits());
        let of_handler = |name: &HandlerName| sharing.handlers.get(name).copied();
        let by_handlers = handlers.take_awaited(now, |name| of_handler(name).unwrap_or_default());
        by_tenants.max(by_handlers).max(by_queues).max(self.resumed.take())
    }

    /// Takes the tenants whose gates have opened or closed since the last call. The list may
    /// contain duplicates, and gates that have changed back.
    pub fn take_toggled(&mut self) -> Vec<Tenant> {
        self.handlers.toggled.clear();
        self.queues.toggled.clear();
        std::mem::take(&mut self.tenants.toggled)
    }

    /// Opens the gates whose token buckets have refilled.
    pub fn handle_timeout(&mut self, now: Instant) {
        let Self { sharing, tenants, handlers, .. } = self;
        tenants.handle_timeout(now, |tenant| sharing.tenants.of(tenant).limits());
        let of_handler = |name: &HandlerName| sharing.handlers.get(name).copied();
        handlers.handle_timeout(now, |name| of_handler(name).unwrap_or_default());
    }

    /// Returns the next time at which an empty token bucket gains a token.
    pub fn next_deadline(&self) -> Option<Instant> {
        let first = [self.tenants.opening.first().map(|(at, _)| *at)];
        first.into_iter().chain([self.handlers.opening.first().map(|(at, _)| *at)]).flatten().min()
    }

    fn limits(&self, tenant: &Tenant, handler: &HandlerName) -> [Limits; 2] {
        let of_handler = self.sharing.handlers.get(handler).copied();
        [self.sharing.tenants.of(tenant).limits(), of_handler.unwrap_or_default()]
    }
}

/// The gates of queues. `None` is the default queue.
impl NodeGates {
    /// Whether the queue's slots are capped.
    pub fn is_capped(&self, queue: Option<&QueueName>) -> bool {
        cap(&self.sharing, queue).any()
    }

    /// Whether the queue is below its cap.
    pub fn is_open_in(&self, queue: Option<&QueueName>) -> bool {
        self.queues.closed.is_empty() || !self.queues.closed.contains(&queue.cloned())
    }

    /// Like [`enter`](Self::enter), for the job's queue.
    pub fn enter_queue(&mut self, now: Instant, queue: Option<&QueueName>) {
        let cap = cap(&self.sharing, queue);
        self.queues.change(now, &queue.cloned(), cap, |gate| gate.enter(now, None));
    }

    /// Like [`leave`](Self::leave), for the job's queue.
    pub fn leave_queue(&mut self, now: Instant, queue: Option<&QueueName>) {
        self.queues.change(now, &queue.cloned(), cap(&self.sharing, queue), Gate::leave);
    }

    /// Like [`await_opening`](Self::await_opening), for the job's queue.
    pub fn await_queue(&mut self, queue: Option<&QueueName>, priority: i16) -> bool {
        self.queues.await_opening(&queue.cloned(), priority)
    }
}

/// The concurrency limits, which also limit the size of a chunk.
impl NodeGates {
    /// Returns the concurrency limit of a handler.
    pub fn concurrency_of(&self, handler: &HandlerName) -> Option<u32> {
        self.sharing.handlers.get(handler)?.concurrency
    }

    /// Returns the tenant's concurrency limit if the tenant has reached it.
    pub fn reached_concurrency(&self, tenant: &Tenant) -> Option<u32> {
        let inside = self.tenants.gates.get(tenant)?.inside;
        self.sharing.tenants.of(tenant).limits().concurrency.filter(|most| inside >= *most)
    }
}

fn cap(sharing: &Sharing, queue: Option<&QueueName>) -> Limits {
    Limits { concurrency: sharing.queues.get(&queue.cloned()).copied(), ..Limits::default() }
}

/// The gate of one tenant, handler or queue.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Gate {
    /// The number of jobs in progress.
    inside: u32,
    /// When the bucket will be full, in microseconds multiplied by the rate's `max` to avoid
    /// rounding errors.
    full_at: u128,
    /// The highest priority of the jobs that wait in the store for this gate to open.
    awaited: Option<i16>,
    /// The gate's sort key in [`GatesOf::opening`].
    opens_at: Option<Instant>,
    /// The gate's sort key in [`GatesOf::filling`].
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

/// The gates of all tenants, all handlers or all queues.
#[derive(Clone, Debug)]
struct GatesOf<K> {
    gates: IndexMap<K, Gate>,
    closed: BTreeSet<K>,
    /// The gates with an empty bucket, ordered by the time of their next token.
    opening: BTreeSet<(Instant, K)>,
    /// The open, idle gates, ordered by when their bucket is full and they can be dropped.
    filling: BTreeSet<(Instant, K)>,
    /// The gates that have opened or closed.
    toggled: Vec<K>,
    /// The gates that have opened while jobs waited for them.
    opened: Vec<K>,
}

impl<K> Default for GatesOf<K> {
    fn default() -> Self {
        Self {
            gates: IndexMap::new(),
            closed: BTreeSet::new(),
            opening: BTreeSet::new(),
            filling: BTreeSet::new(),
            toggled: Vec::new(),
            opened: Vec::new(),
        }
    }
}

impl<K: Ord + Hash + Clone> GatesOf<K> {
    /// Applies `change` to a gate, and then opens, closes or drops the gate as needed.
    fn change(&mut self, now: Instant, key: &K, limits: Limits, change: impl FnOnce(&mut Gate)) {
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
        } else if gate.inside == 0 && gate.awaited.is_none() {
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

    fn clear_deadlines(&mut self, key: &K, gate: &mut Gate) {
        if let Some(at) = gate.opens_at.take() {
            self.opening.remove(&(at, key.clone()));
        }
        if let Some(at) = gate.drop_at.take() {
            self.filling.remove(&(at, key.clone()));
        }
    }

    fn set_closed(&mut self, key: &K, is_closed: bool, is_awaited: bool) {
        let has_moved = match is_closed {
            true => self.closed.insert(key.clone()),
            false => self.closed.remove(key),
        };
        if has_moved {
            self.toggled.push(key.clone());
            if !is_closed && is_awaited {
                self.opened.push(key.clone());
            }
        }
    }

    /// Evicts the idle gate whose bucket refills first. A closed gate is evicted only if there is
    /// no open, idle gate.
    fn evict_one(&mut self) {
        let is_idle = |(_, key): &&(Instant, K)| self.gates[key].inside == 0;
        let next = self.filling.first().or_else(|| self.opening.iter().find(is_idle));
        let Some((_, key)) = next.cloned() else { return };
        let Some(mut gate) = self.gates.swap_remove(&key) else { return };
        self.clear_deadlines(&key, &mut gate);
        self.set_closed(&key, false, gate.awaited.is_some());
        if gate.awaited.is_some() {
            self.gates.insert(key, Gate { full_at: 0, ..gate });
        }
    }

    fn handle_timeout(&mut self, now: Instant, limits: impl Fn(&K) -> Limits) {
        while let Some((_, key)) = self.opening.first().filter(|(at, _)| *at <= now).cloned() {
            self.change(now, &key, limits(&key), |_| ());
        }
        while let Some((_, key)) = self.filling.first().filter(|(at, _)| *at <= now).cloned() {
            self.change(now, &key, limits(&key), |_| ());
        }
    }

    fn await_opening(&mut self, key: &K, priority: i16) -> bool {
        let is_closed = self.closed.contains(key);
        if let Some(gate) = self.gates.get_mut(key).filter(|_| is_closed) {
            gate.awaited = gate.awaited.max(Some(priority));
        }
        is_closed
    }

    fn await_all(&mut self) {
        for key in &self.closed {
            if let Some(gate) = self.gates.get_mut(key) {
                gate.awaited = gate.awaited.or(Some(i16::MIN));
            }
        }
    }

    fn take_awaited(&mut self, now: Instant, limits: impl Fn(&K) -> Limits) -> Option<i16> {
        let mut highest = None;
        for key in std::mem::take(&mut self.opened) {
            // A gate that has closed again is reported when it next opens.
            if !self.closed.contains(&key) {
                self.change(now, &key, limits(&key), |gate| {
                    highest = highest.max(gate.awaited.take());
                });
            }
        }
        highest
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
        assert!(it.await_opening(&tenant(1), &one, 5) && !it.await_opening(&tenant(1), &any, 9));
        assert_eq!(it.exclusions().collect::<Vec<_>>(), closed);
        it.begin_claim();
        it.leave(at_ms(1), &a, &one);
        it.enter(at_ms(1), &a, &any);
        assert_eq!(it.take_awaited(at_ms(1)), Some(5), "of the handler alone");
        assert_eq!(it.take_awaited(at_ms(1)), None);
        it.leave(at_ms(2), &a, &any);
        assert_eq!(it.take_awaited(at_ms(2)), Some(i16::MIN), "a claim has left it out");
        assert_eq!((it.exclusions().count(), it.tenants.gates.len()), (0, 0));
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
        assert_eq!(it.tenants.gates.len(), GATES_MAX);
        assert!(!it.is_open_to(&flood));
        (0..2).for_each(|_| it.leave(at_ms(9_000), &flood, &any));
        it.handle_timeout(at_ms(9_000));
        assert_eq!((it.tenants.gates.len(), it.tenants.filling.len()), (0, 0));
        assert_eq!((it.tenants.opening.len(), it.tenants.closed.len()), (0, 0));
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
