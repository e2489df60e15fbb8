//! The ordering of the deque: which job runs next, and which jobs a thief gets.
//!
//! Each priority is a separate deque. Its front holds the jobs that any node could run equally well
//! (*non-owned*), and its back holds the jobs whose routing key this node owns (*owned*, or hot).
//! Both parts are ordered by arrival time and then by id, which sorts by creation time.
//! [`Deque::pop`] applies the first of these rules that matches:
//!
//! 1. A pop *overtakes* the oldest job if a job of higher priority is queued. Every
//!    `front_every`-th such pop takes the oldest job instead, so a flood of high-priority jobs
//!    cannot starve it. The first high-priority jobs after a quiet period are never delayed by this
//!    rule.
//! 2. Within the highest priority, the next tenant in the rotation ([`tenants`](super::tenants)) is
//!    chosen. If its oldest job has waited for `front_age_max`, that job runs, so a backlog is
//!    processed first in, first out.
//! 3. Otherwise the tenant's newest owned job runs, or failing that its newest job. This keeps
//!    per-key caches warm.
//!
//! If tenants contend for a gate of that job, the slot goes to the job that is next at the gate
//! ([`lines`](super::lines)).
//!
//! A job that holds a scarce permit of a mesh-wide limit counts as [`PERMIT_HEAD_START`] older than it
//! is, because the jobs that wait for the limit also wait for this job.
//!
//! Except under rule 1, a job never runs before a job of higher priority. Jobs whose tenant,
//! handler or queue is at a limit ([`NodeGates`]) are skipped until the limit clears. So are the jobs of tenants
//! that are deferred, during a [`DequePause`] or to leave room for others ([`Shares`]).
//!
//! [`Deque::steal_where`] takes non-owned jobs before owned ones. Within each group it takes the
//! job that the mesh should run next: highest priority first, then round-robin among tenants,
//! oldest first. It never takes pinned jobs, or jobs whose handler or queue the thief lacks.
//!
//! Every operation costs O(log n), plus one step for each limited handler that has queued jobs.
//! Skipped jobs cost nothing. A steal also costs one step per tenant, and skips the jobs that the
//! thief cannot run.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::time::Duration;

use indexmap::IndexMap;

use super::lines::{Lines, Refill, RefillCause};
use super::pause::DequePause;
use super::tenants::{
    CLASSES, DequeLocation, DequeSortKey, Limited, OWNED, PINNED, TenantIndex, TenantJobs,
};
use crate::fair::{ClaimFilter, NodeGate, NodeGates, Shares, Sharing, StoredWeights};
use crate::id::{HandlerName, JobId, Tenant};
use crate::job::{ClaimedJob, JobSpec, Permit};
use crate::sort::{CollectOrdered, IntoSorted, OrderBy};
use crate::store::bounds::CLAIM_BYTES_MAX;
use crate::store::jobs::claims::LISTED_TENANTS_MAX;
use crate::store::jobs::queues::HandlerQueue;
use crate::time::Instant;

/// The time that is added to a job's age if other jobs are waiting for its permit. This also bounds
/// how long such permit holders can keep overtaking another job.
const PERMIT_HEAD_START: Duration = Duration::from_secs(1);

/// The size of the queued jobs' arguments from which the node takes no more jobs.
const DEQUE_BYTES_MAX: usize = 2 * CLAIM_BYTES_MAX;

/// A job in the deque.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DequeEntry {
    /// The job and its claim.
    pub job: ClaimedJob,
    /// Whether this node owns the job's routing key. A job without one has no owner.
    pub owned: bool,
    /// When the job arrived on this node. A job that returns from an offer keeps this time.
    pub queued_at: Instant,
    /// Whether the job was stolen from another node.
    pub stolen: bool,
}

impl DequeEntry {
    /// Whether this claim replaces `old`, which has the same job id. See [`Deque::push`].
    pub(super) fn supersedes(&self, old: &Self) -> bool {
        self.job.token > old.job.token || self.job.spec.enqueued_ms > old.job.spec.enqueued_ms
    }
}

fn class_of(entry: &DequeEntry) -> usize {
    usize::from(entry.owned) * OWNED + usize::from(entry.job.spec.pinned) * PINNED
}

/// Claimed jobs, in the order that the module documentation describes. The dispatcher enforces the
/// size limit.
#[derive(Clone, Debug)]
pub struct Deque {
    front_every: u32,
    front_age_max: Duration,
    classes: [BTreeMap<DequeSortKey, DequeEntry>; CLASSES],
    by_id: HashMap<JobId, DequeLocation>,
    /// The number of stealable jobs by handler and queue. Entries are removed at 0.
    stealable: IndexMap<HandlerQueue, usize>,
    /// The number of stealable jobs that have a routing key.
    keyed: usize,
    /// The number of queued jobs that hold a permit which other jobs are waiting for.
    scarce: usize,
    /// The jobs that were popped and are still in the executor.
    popped: HashSet<JobId>,
    tenants: TenantIndex,
    gates: NodeGates,
    shares: Shares,
    pause: DequePause,
    lines: Lines,
    /// The priority of a job in the store that may outrank the jobs at a closed gate.
    outranking: Option<i16>,
    /// The size of the queued jobs' arguments.
    bytes: usize,
    /// The tenants that are deferred so that some slots stay free for other tenants.
    crowding: BTreeSet<Tenant>,
    /// The number of consecutive pops that overtook the oldest job.
    overtaking: u32,
}

impl Deque {
    /// Creates an empty deque with the weights and limits of `sharing`. The module documentation
    /// explains `front_every` and `front_age_max`. If `front_every` is 0, low priorities can
    /// starve.
    pub fn new(front_every: u32, front_age_max: Duration, sharing: Sharing) -> Self {
        Self {
            front_every,
            front_age_max,
            classes: Default::default(),
            by_id: HashMap::new(),
            stealable: IndexMap::new(),
            keyed: 0,
            scarce: 0,
            popped: HashSet::new(),
            tenants: TenantIndex::default(),
            gates: NodeGates::new(sharing),
            shares: Shares::default(),
            pause: DequePause::default(),
            lines: Lines::default(),
            outranking: None,
            bytes: 0,
            crowding: BTreeSet::new(),
            overtaking: 0,
        }
    }

    /// Returns the number of queued jobs.
    pub fn len(&self) -> usize {
        self.by_id.len()
    }

    /// Iterates over the tenants with queued jobs, and their job counts.
    pub fn depths(&self) -> impl Iterator<Item = (&Tenant, usize)> {
        self.tenants.depths()
    }

    /// Returns `true` if no job is queued.
    pub fn is_empty(&self) -> bool {
        self.by_id.is_empty()
    }

    /// Returns `true` if the queued jobs take so much memory that the node should take no more.
    pub fn is_heavy(&self) -> bool {
        self.bytes >= DEQUE_BYTES_MAX
    }

    /// Returns the number of jobs that are not pinned.
    pub fn stealable(&self) -> usize {
        self.classes[0].len() + self.classes[OWNED].len()
    }

    /// Returns the number of stealable jobs whose handler and queue satisfy `runs`.
    pub fn stealable_where(&self, runs: impl Fn(&HandlerQueue) -> bool) -> usize {
        let jobs = self.stealable.iter().filter(|(handler, _)| runs(handler));
        jobs.map(|(_, count)| count).sum()
    }

    /// Returns the number of stealable jobs that have a routing key.
    pub fn keyed(&self) -> usize {
        self.keyed
    }

    /// Iterates over all jobs.
    pub fn entries(&self) -> impl Iterator<Item = &DequeEntry> {
        self.classes.iter().flat_map(BTreeMap::values)
    }

    /// Iterates over the stealable jobs.
    pub fn stealable_entries(&self) -> impl Iterator<Item = &DequeEntry> {
        self.classes[0].values().chain(self.classes[OWNED].values())
    }

    /// Returns `true` if the job is queued.
    pub fn contains(&self, job: &JobId) -> bool {
        self.by_id.contains_key(job)
    }

    /// Whether the job was popped, and has not [left](Self::leave).
    pub fn has_popped(&self, job: &JobId) -> bool {
        self.popped.contains(job)
    }

    /// Returns the number of queued jobs that no limit blocks.
    pub fn startable(&self) -> usize {
        self.tenants.startable(&self.gates)
    }

    /// Adds a job. If its id is already queued, the claim with the greater fencing token is kept.
    ///
    /// A job with the same id but a later enqueue time is kept whatever its token. In that case the
    /// earlier job was deleted, and the tokens started again.
    pub fn push(&mut self, entry: DequeEntry) {
        if let Some(&held) = self.by_id.get(&entry.job.spec.id) {
            if !entry.supersedes(&self.classes[held.class][&held.sort_key]) {
                return;
            }
            self.remove(held);
        }
        let is_scarce = entry.job.permit == Permit::Scarce;
        self.scarce += usize::from(is_scarce);
        let head_start = if is_scarce { PERMIT_HEAD_START } else { Duration::ZERO };
        let age = (entry.queued_at - head_start, entry.job.spec.id);
        let sort_key = (Reverse(entry.job.spec.priority), age);
        let location = DequeLocation { class: class_of(&entry), sort_key };
        self.by_id.insert(entry.job.spec.id, location);
        if location.class & PINNED == 0 {
            self.keyed += usize::from(entry.job.spec.key.is_some());
            *self.stealable.entry(HandlerQueue::of(&entry.job.spec)).or_default() += 1;
        }
        let (tenant, limited) = (&entry.job.spec.tenant, self.limited(&entry.job.spec));
        let join = || {
            self.shares.advance(entry.queued_at);
            self.shares.join(tenant, self.gates.weight(tenant))
        };
        self.tenants.insert(tenant, &limited, location, &self.gates, join);
        self.lines.advance(entry.queued_at, &self.gates);
        self.lines.push(&entry.job, &self.gates);
        self.follow_lines(tenant);
        self.bytes += entry.job.spec.arguments.len();
        self.classes[location.class].insert(sort_key, entry);
    }

    pub(super) fn limited(&self, job: &JobSpec) -> Limited {
        Limited::of(job, &self.gates)
    }

    fn entry(&self, at: &DequeLocation) -> &DequeEntry {
        &self.classes[at.class][&at.sort_key]
    }

    /// Removes the next job to run, and counts it as started. Returns `None` if the deque is empty
    /// or limits block all jobs.
    pub fn pop(&mut self, now: Instant) -> Option<DequeEntry> {
        self.take_next(now).inspect(|entry| self.enter(now, &entry.job, true))
    }

    /// Like [`pop`](Self::pop), but the job has yet to [enter](Self::enter) or to [join a chunk](Self::join_chunk).
    pub(super) fn take_next(&mut self, now: Instant) -> Option<DequeEntry> {
        self.take_next_if(now, |_, _| true)
    }

    /// Like [`take_next`](Self::take_next), but leaves the next job in the deque unless it `is_wanted`.
    pub(super) fn take_next_if(
        &mut self,
        now: Instant,
        is_wanted: impl FnOnce(&Self, &DequeEntry) -> bool,
    ) -> Option<DequeEntry> {
        self.handle_timeout(now);
        let first = self.tenants.oldest(&self.gates)?;
        let (_, of_tenant) = self.tenants.next(&self.gates)?;
        let level = of_tenant.level(&self.gates)?;
        let overtakes = level < first.sort_key.0;
        let mut overtaking = if overtakes { self.overtaking.saturating_add(1) } else { 0 };
        let next = if overtakes && self.front_every != 0 && overtaking >= self.front_every {
            overtaking = 0;
            first
        } else {
            let due = |at: &DequeLocation| {
                let due_for = self.entry(at).job.due_for.as_micros().cast_signed();
                i128::from(at.sort_key.1.0.as_micros()) - due_for
            };
            let oldest = of_tenant.oldest(&self.gates, &due)?;
            let is_old = now.saturating_since(oldest.sort_key.1.0) >= self.front_age_max;
            let next = if is_old { oldest } else { of_tenant.hottest(&self.gates)? };
            let contended = self.lines.contended(now, &self.entry(&next).job.spec, &self.gates);
            let at_gate = |gate| self.tenants.next_at(gate, level, &self.gates, &due);
            contended.and_then(at_gate).unwrap_or(next)
        };
        is_wanted(self, self.entry(&next)).then(|| {
            self.overtaking = overtaking;
            self.remove(next)
        })
    }

    /// Charges the tenant's share and the per-node limits for a job that goes to the executor
    /// without having been in the deque.
    pub fn bypass(&mut self, now: Instant, job: &ClaimedJob) {
        self.shares.advance(now);
        self.shares.admit(&job.spec.tenant, self.gates.weight(&job.spec.tenant));
        self.enter(now, job, self.is_empty());
    }

    /// Charges the tenant's share and the per-node limits for a job that goes to the executor. See
    /// [`Shares::start`] for `is_next`.
    pub(super) fn enter(&mut self, now: Instant, job: &ClaimedJob, is_next: bool) {
        let spec = &job.spec;
        // A gate may have given the slot to a tenant whose turn it was not.
        let has_gates = self.gates.shared(spec).next().is_some();
        let is_next = is_next && (!has_gates || self.is_next(&spec.tenant));
        self.shares.start(spec.id, &spec.tenant, is_next);
        self.lines.advance(now, &self.gates);
        self.lines.enter(spec, &self.gates);
        self.gates.enter(now, &spec.tenant, &spec.handler);
        self.gates.enter_queue(now, spec.terms.queue.as_ref());
        self.leave_room(&spec.tenant);
        self.follow_gates();
        self.popped.extend(job.started_in.is_none().then_some(spec.id));
    }

    /// Whether no tenant with a startable job is before this one.
    fn is_next(&self, tenant: &Tenant) -> bool {
        let next = self.tenants.next(&self.gates).map(|(next, _)| self.shares.position(next));
        next.is_none_or(|next| self.shares.position(tenant) <= next)
    }

    /// See [`NodeGates::set_abandoned_threads`].
    pub fn set_abandoned_threads(&mut self, now: Instant, threads: usize) {
        self.lines.advance(now, &self.gates);
        self.gates.set_abandoned_threads(now, threads);
    }

    /// Sets the number of the node's slots.
    pub fn set_slots(&mut self, slots: usize) {
        self.shares.set_slots(slots);
    }

    /// See [`Shares::share_unused`].
    pub fn share_unused(&mut self, slot_time: Duration) {
        self.shares.share_unused(slot_time);
    }

    /// Returns the tenants' accounts.
    pub fn shares(&self) -> &Shares {
        &self.shares
    }

    /// Returns the per-node limits.
    pub fn gates(&self) -> &NodeGates {
        &self.gates
    }

    /// Replaces the stored weights. A tenant is charged by its new weight from its next job on.
    pub fn set_weights(&mut self, stored: StoredWeights) {
        self.gates.set_weights(stored);
    }

    /// Notes that a job has left the executor. `ran` is how long the job held a slot, or `None` if
    /// it never ran.
    pub fn leave(&mut self, now: Instant, job: &JobSpec, ran: Option<Duration>) {
        self.free_slot(now, job, &job.id, ran);
    }

    /// Like [`leave`](Self::leave), for a slot that may have been charged to another job of a chunk.
    pub(super) fn free_slot(
        &mut self,
        now: Instant,
        job: &JobSpec,
        charged_to: &JobId,
        ran: Option<Duration>,
    ) {
        self.popped.remove(&job.id);
        self.shares.advance(now);
        self.shares.finish(charged_to, ran);
        self.lines.advance(now, &self.gates);
        self.lines.leave(job, ran, &self.gates);
        self.gates.observe(&job.handler, ran);
        self.gates.leave(now, &job.tenant, &job.handler);
        self.gates.leave_queue(now, job.terms.queue.as_ref());
        self.follow_gates();
    }

    /// See [`NodeGates::observe_capped`].
    pub(super) fn observe_capped(&mut self, handler: &HandlerName, ran: Option<Duration>) {
        self.gates.observe_capped(handler, ran);
    }

    /// Whether any tenant or handler has limits.
    pub fn has_any_limits(&self) -> bool {
        self.gates.has_any_limits()
    }

    /// Returns `true` if any job has been at a gate that tenants share.
    pub(super) fn has_lines(&self) -> bool {
        !self.lines.is_empty()
    }

    /// Returns `true` if the job's tenant, handler or queue has limits.
    pub fn has_limits(&self, job: &JobSpec) -> bool {
        self.gates.has_limits(&job.handler)
            || self.gates.is_capped(job.terms.queue.as_ref())
            || self.gates.has_limits_for(&job.tenant)
    }

    /// Returns `true` if jobs of the tenant wait in the deque. Also returns `true` if jobs may be
    /// waiting in the store for the tenant to fall below its limits.
    pub fn is_awaited_by(&self, tenant: &Tenant) -> bool {
        self.tenants.has(tenant) || self.gates.is_awaited(tenant)
    }

    /// Records that a job waits in the store. Returns `true` if a limit blocks the job. In that
    /// case, [`Self::take_awaited`] reports when the limit clears.
    pub fn await_opening(&mut self, job: &JobSpec) -> bool {
        if self.limited(job).is_open(&self.gates) {
            self.shares.set_stored(&job.tenant, Some(job.priority));
        }
        self.lines.set_stored(job, true, &self.gates);
        self.expect_priority(Some(job.priority));
        self.gates.await_opening(job)
    }

    /// Records that a job is left to other nodes, so that no refill takes it back.
    pub(super) fn give_up(&mut self, job: &JobSpec) {
        self.lines.set_stored(job, false, &self.gates);
    }

    /// See [`NodeGates::take_awaited`].
    pub fn take_awaited(&mut self, now: Instant) -> Option<i16> {
        self.gates.take_awaited(now)
    }

    /// See [`NodeGates::begin_claim`].
    pub fn begin_claim(&mut self) -> ClaimFilter {
        self.lines.skip_closed(&self.gates);
        self.gates.begin_claim()
    }

    /// Returns the next time at which a limit or deferral ends by itself.
    pub fn next_deadline(&self) -> Option<Instant> {
        let expiry = self.shares.next_expiry().filter(|_| !self.crowding.is_empty());
        [self.gates.next_deadline(), self.pause.deadline(), expiry].into_iter().flatten().min()
    }

    /// Updates the per-node limits, the order of the tenants, and which tenants are deferred.
    pub fn handle_timeout(&mut self, now: Instant) {
        self.lines.advance(now, &self.gates);
        self.gates.handle_timeout(now);
        if self.pause.deadline().is_some_and(|at| at <= now) {
            self.shares.claimed(&[], |tenant| self.pause.includes(tenant));
            self.end_pause(now);
        }
        self.follow_gates();
        self.shares.advance(now);
        for tenant in self.shares.take_moved() {
            self.tenants.set_position(&tenant, self.shares.position(&tenant));
        }
        let has_room = |tenant: &Tenant| !self.shares.must_leave_room(tenant);
        let resumed = self.crowding.extract_if(.., has_room).collect::<Vec<_>>();
        self.follow_deferrals(&resumed);
        while let Some((tenant, _)) = self.tenants.next(&self.gates)
            && self.must_leave_room(tenant)
        {
            self.leave_room(&tenant.clone());
        }
        self.pause_for_stored_tenant(now);
    }

    /// Whether another job of the tenant would take a slot that is kept for other tenants. A tenant
    /// with a concurrency limit is exempt, and can always use its full limit.
    fn must_leave_room(&self, tenant: &Tenant) -> bool {
        self.shares.must_leave_room(tenant) && !self.gates.has_concurrency_limit(tenant)
    }

    /// Defers the tenant if its next job would take a slot that is kept for others.
    fn leave_room(&mut self, tenant: &Tenant) {
        if self.must_leave_room(tenant) {
            self.crowding.insert(tenant.clone());
            self.follow_deferrals([tenant]);
        }
    }

    /// Pauses the deque for one claim if a tenant whose next job is in the store would otherwise
    /// lag too far behind.
    fn pause_for_stored_tenant(&mut self, now: Instant) {
        while !self.is_paused()
            && let Some((tenant, limit, priority)) = self.shares.awaited()
        {
            if !self.gates.is_open_to(tenant) {
                self.shares.set_stored(&tenant.clone(), None);
                continue;
            }
            let is_ahead = |(next, of_tenant): (&Tenant, &TenantJobs)| {
                self.shares.position(next) > limit
                    && of_tenant.level(&self.gates).is_some_and(|level| level.0 <= priority)
            };
            if self.tenants.next(&self.gates).is_some_and(is_ahead) {
                self.begin_pause(now, priority);
            }
            return;
        }
    }

    /// Pauses the deque for one claim if a poll of the store has found jobs of a tenant that has
    /// none in the deque. `tenants` lists the first few tenants with jobs of `priority` in the
    /// store. That claim skips the closed gates, so each of those gets a refill.
    pub fn make_way(&mut self, now: Instant, priority: i16, tenants: &[Tenant], capacity: usize) {
        let is_absent = |tenant| !self.tenants.has(tenant) && self.gates.is_open_to(tenant);
        // A paused deque still keeps one job per tenant, so pausing frees no room if there are too
        // many tenants.
        let can_make_room = self.tenants.depths().count() <= capacity / 2;
        let has_absent = tenants.len() >= LISTED_TENANTS_MAX || tenants.iter().any(is_absent);
        if can_make_room && has_absent {
            self.lines.expect_newcomer(&self.gates);
            self.begin_pause(now, priority);
        }
    }

    /// Whether queued jobs may be waiting for a handler or queue that is at its limit.
    pub fn waits_for_shared_limit(&self) -> bool {
        self.gates.is_any_shared_closed() && self.startable() < self.len()
    }

    /// Returns `true` if the deque is paused until a claim is answered.
    pub fn is_paused(&self) -> bool {
        self.pause.deadline().is_some()
    }

    /// Records which tenants a claim has returned jobs for. Call this before the jobs are added.
    /// Returns `true` if the claim had a whole round, in which every tenant was served.
    pub fn claimed(&mut self, now: Instant, jobs: &[ClaimedJob]) -> bool {
        if jobs.is_empty() {
            return false;
        }
        let mut counts = IndexMap::<&Tenant, (u32, i16)>::new();
        for spec in jobs.iter().map(|job| &job.spec) {
            let (count, priority) = counts.entry(&spec.tenant).or_default();
            (*count, *priority) = (*count + 1, spec.priority);
        }
        let counts = counts.into_sorted();
        let rounds = |tenant, count: u32| count.div_ceil(self.gates.weight(tenant).max(1));
        let most = counts.iter().map(|(tenant, (count, _))| rounds(tenant, *count)).max();
        // A claim takes jobs from the tenants in rounds. A tenant that got nothing in a whole round
        // has no jobs left in the store.
        let tenants = counts.iter().map(|(&tenant, &(count, priority))| {
            let has_more = Some(rounds(tenant, count) + 1) >= most;
            (tenant, self.gates.weight(tenant), has_more.then_some(priority))
        });
        let tenants: Vec<_> = tenants.collect();
        self.shares.advance(now);
        self.shares.claimed(&tenants, |tenant| self.pause.includes(tenant));
        self.end_pause(now);
        // The first and the last round may be partial.
        most > Some(2)
    }

    /// Records that the claim that was sent at `asked_at` returned fewer jobs than requested.
    pub fn drained(&mut self, now: Instant, asked_at: Instant) {
        self.shares.drained(|tenant| {
            !self.gates.is_open_to(tenant) || self.pause.covered(tenant, asked_at)
        });
        self.end_pause(now);
    }

    /// Whether a claim that was sent at `asked_at` may have skipped all jobs of the tenant.
    pub fn was_skipped(&self, tenant: &Tenant, asked_at: Instant) -> bool {
        !self.gates.is_open_to(tenant) || self.pause.covered(tenant, asked_at)
    }

    fn begin_pause(&mut self, now: Instant, priority: i16) {
        let tenants = self.tenants.up_to(priority, &self.gates);
        if !self.is_paused() && !tenants.is_empty() {
            self.pause = DequePause::new(now, tenants.clone());
            self.follow_deferrals(&tenants);
        }
    }

    fn end_pause(&mut self, now: Instant) {
        let tenants = self.pause.end(now);
        self.follow_deferrals(&tenants);
    }

    fn follow_deferrals<'a>(&mut self, tenants: impl IntoIterator<Item = &'a Tenant>) {
        for tenant in tenants {
            let is_deferred = self.pause.defers(tenant) || self.crowding.contains(tenant);
            self.gates.set_deferred(tenant, is_deferred);
        }
        self.follow_gates();
    }

    fn follow_lines(&mut self, tenant: &Tenant) {
        if !self.lines.is_empty() {
            self.shares.set_gated(tenant, self.tenants.is_gated(tenant));
        }
    }

    fn follow_gates(&mut self) {
        for tenant in self.gates.take_toggled() {
            self.tenants.set_open(&tenant, self.gates.is_open_to(&tenant));
        }
    }

    /// Removes up to `max` jobs for a thief. Each job's handler and queue must satisfy `runs`.
    pub fn steal_where(
        &mut self,
        max: usize,
        runs: impl Fn(&HandlerQueue) -> bool,
    ) -> Vec<DequeEntry> {
        self.steal_if(max, |entry| runs(&HandlerQueue::of(&entry.job.spec)))
    }

    /// Removes up to `max` stealable jobs that satisfy `may_have`.
    pub fn steal_if(
        &mut self,
        max: usize,
        may_have: impl Fn(&DequeEntry) -> bool,
    ) -> Vec<DequeEntry> {
        let mut jobs = Vec::new();
        for class in [0, OWNED] {
            let of_class = &self.classes[class];
            let wanted = |sort_key: &DequeSortKey| of_class.get(sort_key).is_some_and(&may_have);
            jobs.extend(self.tenants.round_robin(class, wanted).take(max - jobs.len()));
        }
        jobs.into_iter().map(|location| self.remove(location)).collect()
    }

    /// Removes the newer half of the jobs that a limit blocks, but no fewer than `least`. Removes
    /// none if fewer than `least` are blocked.
    pub fn pop_held_up(&mut self, least: usize) -> Vec<DequeEntry> {
        let held_up = self.len() - self.startable();
        if held_up < least.max(1) {
            return Vec::new();
        }
        let jobs = self.classes.iter().enumerate().flat_map(|(class, jobs)| {
            let jobs =
                jobs.iter().filter(|(_, entry)| self.gates.obstacle(&entry.job.spec).is_some());
            jobs.map(move |(&sort_key, _)| DequeLocation { class, sort_key })
        });
        let mut jobs: Vec<DequeLocation> = jobs.collect();
        jobs.order_by_key(|job| Reverse(job.sort_key.1));
        if self.is_paused() {
            // Each deferred tenant keeps its oldest job, because that job has already had its turn
            // in the store's round robin of tenants.
            let mut kept = BTreeSet::new();
            jobs.reverse();
            jobs.retain(|job| {
                let tenant = &self.classes[job.class][&job.sort_key].job.spec.tenant;
                !(self.pause.defers(tenant) && kept.insert(tenant))
            });
            jobs.reverse();
        }
        jobs.truncate(held_up.div_ceil(2).max(least));
        jobs.into_iter().map(|location| self.remove(location)).collect()
    }

    /// Returns the number of jobs that hold scarce permits of mesh-wide limits.
    pub fn scarce(&self) -> usize {
        self.scarce
    }

    /// Returns the highest priority of all jobs.
    pub fn highest(&self) -> Option<i16> {
        let first = self.classes.iter().filter_map(|class| class.keys().next());
        first.map(|sort_key| sort_key.0.0).max()
    }

    /// Returns the lowest priority of all jobs.
    pub fn lowest(&self) -> Option<i16> {
        let last = self.classes.iter().filter_map(|class| class.keys().next_back());
        last.map(|sort_key| sort_key.0.0).min()
    }

    /// Removes the newest job of the lowest priority, if that is below `priority`.
    pub fn pop_below(&mut self, priority: i16) -> Option<DequeEntry> {
        let last = |class: usize| {
            let sort_key = self.classes[class].keys().next_back();
            sort_key.map(|&sort_key| DequeLocation { class, sort_key })
        };
        let lowest = (0..CLASSES).filter_map(last).max_by_key(|location| location.sort_key)?;
        (lowest.sort_key.0.0 < priority).then(|| self.remove(lowest))
    }

    /// Removes a job to make room for one of `tenant` at `priority`. The removed job has a lower
    /// priority, or belongs to a tenant with more than its share of the deque.
    pub fn pop_for(&mut self, tenant: &Tenant, priority: i16) -> Option<DequeEntry> {
        let excess = |deque: &Self| deque.tenants.excess_over(tenant, priority);
        self.pop_below(priority).or_else(|| excess(self).map(|job| self.remove(job)))
    }

    /// Removes the matching jobs.
    pub fn take_where(&mut self, predicate: impl Fn(&DequeEntry) -> bool) -> Vec<DequeEntry> {
        let jobs = self.classes.iter().enumerate().flat_map(|(class, jobs)| {
            let jobs = jobs.iter().filter(|(_, entry)| predicate(entry));
            jobs.map(move |(&sort_key, _)| DequeLocation { class, sort_key })
        });
        let jobs: Vec<DequeLocation> = jobs.collect();
        jobs.into_iter().map(|job| self.remove(job)).collect()
    }

    /// Removes all jobs, oldest first.
    pub fn drain(&mut self) -> Vec<DequeEntry> {
        let mut slots: Vec<DequeLocation> = self.by_id.values().copied().collect();
        slots.order_by_key(|location| location.sort_key.1);
        slots.into_iter().map(|location| self.remove(location)).collect()
    }

    fn remove(&mut self, location: DequeLocation) -> DequeEntry {
        let entry = self.classes[location.class].remove(&location.sort_key).expect("indexes agree");
        self.by_id.remove(&entry.job.spec.id);
        self.scarce -= usize::from(entry.job.permit == Permit::Scarce);
        self.bytes -= entry.job.spec.arguments.len();
        self.lines.remove(&entry.job.spec, &self.gates);
        let limited = self.limited(&entry.job.spec);
        self.tenants.remove(&entry.job.spec.tenant, &limited, location);
        self.follow_lines(&entry.job.spec.tenant);
        if !self.tenants.has(&entry.job.spec.tenant) {
            self.shares.emptied(&entry.job.spec.tenant);
        }
        let of = HandlerQueue::of(&entry.job.spec);
        if location.class & PINNED == 0
            && let Some(count) = self.stealable.get_mut(&of)
        {
            self.keyed -= usize::from(entry.job.spec.key.is_some());
            *count -= 1;
            if *count == 0 {
                self.stealable.swap_remove(&of);
            }
        }
        entry
    }
}

/// The stocks of jobs at closed gates.
impl Deque {
    /// Whether a job that has entered holds a permit of a gate that, and not the `slots`, holds
    /// other jobs back.
    pub(super) fn is_contended(&self, now: Instant, job: &JobSpec, slots: usize) -> bool {
        self.lines.is_contended(now, job, &self.gates, slots)
    }

    /// Records that the store has a job of this priority.
    pub(super) fn expect_priority(&mut self, priority: Option<i16>) {
        if self.lowest().is_some_and(|lowest| Some(lowest) < priority) {
            self.outranking = self.outranking.max(priority);
        }
    }

    /// Records that a claim of these jobs was full, so that the store may continue their lines.
    pub(super) fn expect_more(&mut self, jobs: &[ClaimedJob]) {
        jobs.iter().for_each(|job| self.lines.set_stored(&job.spec, true, &self.gates));
    }

    /// Returns the refill that is due, if any. See [`Lines::refill`].
    pub(super) fn refill(&mut self, now: Instant, capacity: usize, slots: usize) -> Option<Refill> {
        self.outranking_refill().or_else(|| self.lines.refill(now, &self.gates, (capacity, slots)))
    }

    /// Returns how many jobs a refill may add. It stops well short of filling the deque, because the
    /// next claim would evict those jobs again.
    pub(super) fn refill_room(&self, capacity: usize) -> usize {
        let room = (capacity * 3 / 4).saturating_sub(self.len() - self.startable());
        if self.bytes < DEQUE_BYTES_MAX / 4 { room } else { 0 }
    }

    /// Returns a refill for the closed gates whose queued jobs are all outranked.
    fn outranking_refill(&mut self) -> Option<Refill> {
        let priority = self.outranking?;
        if self.startable() == self.len() || self.lowest() >= Some(priority) {
            self.outranking = None;
            return None;
        }
        let mut is_outranked = IndexMap::<NodeGate, bool>::new();
        for DequeEntry { job, .. } in self.entries() {
            for gate in self.gates.closed(&job.spec) {
                *is_outranked.entry(gate).or_insert(true) &= job.spec.priority < priority;
            }
        }
        let outranked = is_outranked.into_iter().filter(|(_, is_outranked)| *is_outranked);
        let gates: Vec<NodeGate> = outranked.map(|(gate, _)| gate).collect();
        let cause = RefillCause::Priority(priority);
        // A claim may begin with a job of the lowest priority.
        (!gates.is_empty()).then_some(Refill { gates, max: 2, skipped: Vec::new(), cause })
    }

    /// Handles the reply to a refill. Call this before its jobs are added.
    pub(super) fn refilled(
        &mut self,
        now: Instant,
        refill: &Refill,
        (jobs, is_full): (&[ClaimedJob], bool),
        capacity: usize,
    ) {
        match &refill.cause {
            RefillCause::Stock(low) => {
                let reply = (jobs, is_full && self.len() < capacity / 2);
                self.lines.refilled(now, (&refill.gates[0], low), reply, &self.gates);
            }
            RefillCause::Priority(priority) => {
                let is_found = |job: &ClaimedJob| {
                    job.spec.priority >= *priority && self.gates.closed(&job.spec).next().is_some()
                };
                if !jobs.iter().any(is_found) {
                    self.outranking.take_if(|it| *it <= *priority);
                }
            }
        }
    }

    /// Removes the last jobs of a line that is much longer than its stock.
    pub(super) fn pop_excess(&mut self, capacity: usize) -> Vec<DequeEntry> {
        let Some((gate, tenant, stock)) = self.lines.overstocked(&self.gates, capacity) else {
            return Vec::new();
        };
        let is_in_line = |at: &&DequeLocation| {
            let spec = &self.entry(at).job.spec;
            spec.tenant == *tenant && self.gates.shared(spec).any(|it| it == *gate)
        };
        let mut jobs: Vec<DequeLocation> =
            self.by_id.values().filter(is_in_line).copied().collect();
        jobs.order_by_key(|job| job.sort_key);
        jobs.into_iter().skip(stock).map(|job| self.remove(job)).collect()
    }
}

/// Accounting for chunks, whose jobs wait in [`ChunkBuffer`](super::chunk_buffer::ChunkBuffer).
impl Deque {
    /// Counts a job that joins a chunk against the limits of its tenant and its handler.
    pub(super) fn join_chunk(&mut self, now: Instant, job: &JobSpec) {
        self.lines.enter(job, &self.gates);
        self.gates.enter(now, &job.tenant, &job.handler);
        self.leave_room(&job.tenant);
        self.follow_gates();
    }

    /// Notes that a job has left a chunk without freeing a slot.
    pub(super) fn leave_chunk(&mut self, now: Instant, job: &JobSpec) {
        self.popped.remove(&job.id);
        self.lines.advance(now, &self.gates);
        self.lines.leave(job, None, &self.gates);
        self.gates.leave(now, &job.tenant, &job.handler);
        self.follow_gates();
    }

    /// Whether the tenant and the queue of a chunk's job may take another slot.
    pub(super) fn has_slot_for(&self, job: &JobSpec) -> bool {
        self.gates.is_open_in(job.terms.queue.as_ref()) && !self.must_leave_room(&job.tenant)
    }

    /// Charges one slot for a chunk that goes to the executor. The charge is recorded under the id
    /// of the chunk's last job.
    pub(super) fn start_chunk(&mut self, now: Instant, jobs: &[DequeEntry]) {
        let Some(last) = jobs.last().map(|it| &it.job.spec) else { return };
        self.shares.admit(&last.tenant, self.gates.weight(&last.tenant));
        self.shares.start(last.id, &last.tenant, self.is_next(&last.tenant));
        self.gates.enter_queue(now, last.terms.queue.as_ref());
        self.leave_room(&last.tenant);
        self.follow_gates();
        self.popped.extend(jobs.iter().map(|it| it.job.spec.id));
    }

    /// Returns the highest priority of the queued jobs that no limit blocks.
    pub(super) fn next_priority(&self) -> Option<i16> {
        Some(self.tenants.next(&self.gates)?.1.level(&self.gates)?.0)
    }

    /// Lists the jobs with the tenant, the handler and the limits of `job`, by priority and age.
    pub(super) fn similar(&self, job: &JobSpec) -> Vec<JobId> {
        let has_handler = |at: &DequeLocation| {
            self.classes[at.class][&at.sort_key].job.spec.handler == job.handler
        };
        let limited = self.limited(job);
        let sort_keys: BTreeSet<DequeSortKey> = self
            .tenants
            .jobs(&job.tenant, &limited)
            .filter(has_handler)
            .map(|at| at.sort_key)
            .collect_ordered();
        sort_keys.into_iter().map(|(_, (_, id))| id).collect()
    }

    /// Removes a specific job, if it satisfies `is_wanted` and no limit blocks it.
    pub(super) fn take_if(
        &mut self,
        job: &JobId,
        is_wanted: impl FnOnce(&DequeEntry) -> bool,
    ) -> Option<DequeEntry> {
        let at = *self.by_id.get(job)?;
        let entry = &self.classes[at.class][&at.sort_key];
        (is_wanted(entry) && self.gates.obstacle(&entry.job.spec).is_none())
            .then(|| self.remove(at))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::super::fixtures::{at_ms, claimed, entry, handler, numbers, spec};
    use super::*;

    impl Deque {
        fn push_sorted(&mut self, entries: Vec<DequeEntry>) {
            entries.into_iter().for_each(|entry| self.push(entry));
        }
    }
    use crate::fair::{self, Limits, TenantOptions};

    const NEVER: Duration = Duration::MAX;

    fn deque(front_every: u32, front_age_max: Duration) -> Deque {
        Deque::new(front_every, front_age_max, Sharing::default())
    }

    fn runs_any(_: &HandlerQueue) -> bool {
        true
    }

    fn ids(entries: &[DequeEntry]) -> Vec<u64> {
        numbers(entries.iter().map(|entry| &entry.job.spec.id))
    }

    fn with_priority(n: u64, owned: bool, queued_ms: u64, priority: i16) -> DequeEntry {
        let job = claimed(JobSpec { priority, ..spec(n) }, 1);
        DequeEntry { job, ..entry(n, owned, queued_ms) }
    }

    fn popped(deque: &mut Deque, now: Instant) -> Vec<u64> {
        let entries: Vec<DequeEntry> = std::iter::from_fn(|| deque.pop(now)).collect();
        ids(&entries)
    }

    #[test]
    fn pop_prefers_jobs_that_this_node_owns_and_then_the_newest() {
        let mut deque = deque(0, NEVER);
        deque.push_sorted(vec![entry(1, true, 10), entry(2, false, 10), entry(3, true, 10)]);
        deque.push_sorted(vec![entry(4, false, 20)]);
        assert_eq!(popped(&mut deque, at_ms(20)), [3, 1, 4, 2]);
    }

    #[test]
    fn pop_prefers_a_higher_priority_to_a_job_that_this_node_owns() {
        let mut deque = deque(0, NEVER);
        deque.push_sorted(vec![
            with_priority(1, true, 10, 0),
            with_priority(2, false, 10, 5),
            with_priority(3, true, 10, -5),
            with_priority(4, false, 10, 5),
        ]);
        assert_eq!(popped(&mut deque, at_ms(10)), [4, 2, 1, 3]);
    }

    #[test]
    fn job_older_than_front_age_max_runs_before_newer_jobs_of_its_priority() {
        let mut deque = deque(0, Duration::from_secs(1));
        deque.push_sorted(vec![entry(1, false, 0), with_priority(9, false, 0, -1)]);
        deque.push_sorted(vec![entry(2, true, 500), entry(3, true, 900)]);
        assert_eq!(ids(&[deque.pop(at_ms(999)).unwrap()]), [3], "nothing is old yet");
        assert_eq!(ids(&[deque.pop(at_ms(1_000)).unwrap()]), [1], "the old one, though not owned");
        assert_eq!(popped(&mut deque, at_ms(1_500)), [2, 9], "age never overtakes a priority");
    }

    #[test]
    fn oldest_job_is_overtaken_only_a_bounded_number_of_times() {
        let mut deque = deque(3, NEVER);
        deque.push_sorted(vec![with_priority(1, false, 0, -9)]);
        deque.push_sorted((2..8).map(|n| entry(n, true, n)).collect());
        assert_eq!(popped(&mut deque, at_ms(10)), [7, 6, 1, 5, 4, 3, 2], "1 was overtaken twice");
        deque.push_sorted((1..9).map(|n| entry(n, true, n)).collect());
        deque.push_sorted(vec![with_priority(9, false, 9, 4)]);
        assert_eq!(ids(&[deque.pop(at_ms(10)).unwrap()]), [9], "after any number of others");
    }

    #[test]
    fn steal_orders_jobs_by_affinity_then_priority_then_age() {
        let mut deque = deque(0, NEVER);
        let pinned = claimed(JobSpec { pinned: true, priority: 9, ..spec(7) }, 1);
        deque.push_sorted(vec![
            entry(1, true, 0),
            entry(2, false, 20),
            entry(3, false, 10),
            with_priority(4, true, 30, 1),
            with_priority(5, false, 30, 1),
            DequeEntry { job: pinned, ..entry(7, false, 0) },
        ]);
        assert_eq!(deque.stealable(), 5);
        assert_eq!(ids(&deque.steal_where(2, runs_any)), [5, 3]);
        assert_eq!(ids(&deque.steal_where(9, runs_any)), [2, 4, 1]);
        assert_eq!((deque.stealable(), deque.len()), (0, 1), "a pinned job stays");
        assert_eq!(ids(&deque.drain()), [7]);
    }

    #[test]
    fn higher_priority_evicts_the_newest_lowest_priority_job() {
        let mut deque = deque(0, NEVER);
        deque.push_sorted(vec![
            with_priority(1, true, 10, 1),
            with_priority(2, false, 20, 0),
            with_priority(3, true, 30, 0),
            with_priority(4, false, 40, 2),
        ]);
        assert_eq!((deque.lowest(), deque.pop_below(0)), (Some(0), None));
        assert_eq!(ids(&[deque.pop_below(1).unwrap(), deque.pop_below(9).unwrap()]), [3, 2]);
        assert_eq!((deque.lowest(), deque.pop_below(1)), (Some(1), None));
    }

    #[test]
    fn thief_gets_only_jobs_it_can_run() {
        let mut deque = deque(0, NEVER);
        let of = |n: u64, name: &str, priority| {
            let spec = JobSpec { handler: handler(name), priority, ..spec(n) };
            DequeEntry { job: claimed(spec, 1), ..entry(n, false, n) }
        };
        deque.push_sorted(vec![of(1, "x", 0), of(2, "y", 9), of(3, "x", 5), of(4, "z", 0)]);
        let runs = |of: &HandlerQueue| of.handler == handler("x");
        assert_eq!((deque.stealable(), deque.stealable_where(runs)), (4, 2));
        assert_eq!(ids(&deque.steal_where(9, runs)), [3, 1]);
        assert_eq!((deque.stealable_where(runs), deque.len()), (0, 2));
    }

    #[test]
    fn deque_keeps_the_newest_claim_if_a_job_is_pushed_twice() {
        let mut deque = deque(0, NEVER);
        for token in [2, 3, 1] {
            deque.push_sorted(vec![DequeEntry {
                job: claimed(spec(1), token),
                ..entry(1, true, 0)
            }]);
        }
        let only = deque.drain();
        assert_eq!((only.len(), only[0].job.token.0), (1, 3));
        assert!(deque.is_empty() && deque.pop(at_ms(9)).is_none());
    }

    #[test]
    fn new_job_replaces_a_deleted_job_with_the_same_id() {
        for deleted_token in [1, 2] {
            let mut deque = deque(0, NEVER);
            let new = claimed(JobSpec { enqueued_ms: 1, arguments: "1".into(), ..spec(1) }, 1);
            for job in [claimed(spec(1), deleted_token), new.clone()] {
                deque.push_sorted(vec![DequeEntry { job, ..entry(1, true, 0) }]);
            }
            assert_eq!(deque.drain(), [DequeEntry { job: new, ..entry(1, true, 0) }]);
        }
    }

    fn tenant(n: u8) -> Tenant {
        Tenant::new(["a", "b", "c"][usize::from(n)]).unwrap()
    }

    fn of_tenant(n: u64, tenant_of: u8) -> DequeEntry {
        let job = claimed(JobSpec { tenant: tenant(tenant_of), ..spec(n) }, 1);
        DequeEntry { job, ..entry(n, true, n) }
    }

    #[test]
    fn tenants_take_turns_however_many_jobs_each_has() {
        let mut deque = deque(0, NEVER);
        deque.push_sorted((1..=6).map(|n| of_tenant(n, 0)).collect());
        deque.push_sorted(vec![of_tenant(7, 1), of_tenant(8, 1), of_tenant(9, 2)]);
        assert_eq!(popped(&mut deque, at_ms(9)), [6, 8, 9, 5, 7, 4, 3, 2, 1]);
        // A tenant gains nothing by rejoining with one job at a time.
        deque.push_sorted((11..=14).flat_map(|n| [of_tenant(n, 0), of_tenant(4 + n, 1)]).collect());
        let mut order = Vec::new();
        for n in 20..26 {
            deque.push_sorted(vec![of_tenant(n, 2)]);
            let entry = deque.pop(at_ms(30)).unwrap();
            order.push(entry.job.spec.tenant.as_str().to_owned());
        }
        assert_eq!(order, ["a", "b", "c", "a", "b", "c"]);
    }

    #[test]
    fn jobs_of_the_largest_tenant_are_evicted_until_the_deque_is_shared_equally() {
        let mut deque = deque(0, NEVER);
        deque.push_sorted((1..=5).map(|n| of_tenant(n, 0)).collect());
        let mut gave_way = Vec::new();
        for n in 10..20 {
            let Some(entry) = deque.pop_for(&tenant(1), 0) else { break };
            gave_way.extend(ids(&[entry]));
            deque.push_sorted(vec![of_tenant(n, 1)]);
        }
        assert_eq!(gave_way, [5, 4], "three and two: one more would turn it around");
        assert!(deque.pop_for(&tenant(0), 0).is_none(), "its own are no reason");
        assert!(deque.pop_for(&tenant(2), -1).is_none(), "never a higher priority");
        assert_eq!(ids(&[deque.pop_for(&tenant(2), 0).unwrap()]), [3]);
    }

    fn limited(concurrency: u32) -> Limits {
        Limits { concurrency: Some(concurrency), rate: None }
    }

    /// Returns settings with weights of 1 for "a" and 3 for "b", and concurrency limits of 1 for
    /// "c" and 2 for the handler "two".
    fn shared() -> Sharing {
        let options = TenantOptions::new;
        let named = [(tenant(1), options().weight(3)), (tenant(2), options().concurrency(1))];
        let tenants = fair::TenantOptionsMap { named: named.into(), others: options() };
        Sharing { tenants, handlers: [(handler("two"), limited(2))].into(), ..Sharing::default() }
    }

    #[test]
    fn tenant_with_weight_3_starts_three_times_as_many_jobs() {
        let mut deque = Deque::new(0, NEVER, shared());
        deque.push_sorted((1..=8).flat_map(|n| [of_tenant(n, 0), of_tenant(10 + n, 1)]).collect());
        let mut of = || deque.pop(at_ms(30)).unwrap().job.spec.tenant.as_str().to_owned();
        let order: String = (0..9).map(|_| of()).collect();
        assert_eq!(order, "bbbabbbab");
        // A tenant gains nothing from being idle. It waits as if it had just been served.
        deque.drain();
        deque.push_sorted(vec![of_tenant(30, 1), of_tenant(31, 1), of_tenant(32, 0)]);
        assert_eq!(popped(&mut deque, at_ms(40)), [31, 30, 32]);
    }

    #[test]
    fn jobs_at_a_limit_are_skipped_without_blocking_others() {
        let mut deque = Deque::new(2, NEVER, shared());
        let of = |n, of, name: &str, priority| {
            let (tenant, handler) = (tenant(of), handler(name));
            let spec = JobSpec { tenant, handler, priority, ..spec(n) };
            DequeEntry { job: claimed(spec, 1), ..entry(n, true, n) }
        };
        deque.push_sorted(vec![of(1, 2, "any", 9), of(2, 2, "any", 9), of(3, 0, "any", 0)]);
        deque.push_sorted((4..8).map(|n| of(n, 0, "two", 5)).collect());
        assert_eq!(deque.startable(), 7);
        assert_eq!(popped(&mut deque, at_ms(9)), [2, 7, 3, 6], "one of c, two of the handler");
        assert_eq!((deque.startable(), deque.len()), (0, 3));
        deque.leave(at_ms(9), &of(2, 2, "any", 9).job.spec, None);
        deque.leave(at_ms(9), &of(3, 0, "any", 0).job.spec, None);
        assert_eq!(popped(&mut deque, at_ms(9)), [1]);
        deque.leave(at_ms(9), &of(7, 0, "two", 0).job.spec, None);
        assert_eq!(ids(&deque.pop_held_up(2)), [0; 0], "one is held up: the other may begin");
        assert_eq!(popped(&mut deque, at_ms(9)), [5]);
        assert_eq!(ids(&deque.pop_held_up(1)), [4]);
    }

    #[test]
    fn steal_takes_jobs_round_robin_among_tenants() {
        let mut deque = deque(0, NEVER);
        deque.push_sorted((1..=9).map(|n| of_tenant(n, 0)).collect());
        deque.push_sorted(vec![of_tenant(10, 1), of_tenant(11, 1), of_tenant(12, 2)]);
        assert_eq!(ids(&deque.steal_where(6, runs_any)), [1, 10, 12, 2, 11, 3]);
    }

    #[derive(Clone, Debug)]
    enum Op {
        Push(Vec<(bool, bool, i16, u8, bool)>),
        Pop,
        /// One of the jobs that were popped has ended.
        Leave(usize),
        Steal(usize),
        Wait(u64),
    }

    fn op() -> impl Strategy<Value = Op> {
        let job = (prop::bool::ANY, prop::bool::weighted(0.2), -1i16..2, 0u8..3, prop::bool::ANY);
        prop_oneof![
            3 => prop::collection::vec(job, 0..6).prop_map(Op::Push),
            6 => Just(Op::Pop),
            4 => any::<usize>().prop_map(Op::Leave),
            2 => (0usize..5).prop_map(Op::Steal),
            2 => (0u64..700).prop_map(Op::Wait),
        ]
    }

    /// A reference model that implements the documented rules by sorting all jobs on every
    /// operation.
    #[derive(Default)]
    struct Naive {
        jobs: Vec<DequeEntry>,
        popped: Vec<DequeEntry>,
        overtaking: u32,
    }

    impl Naive {
        /// Iterates over the indices of the jobs that no limit blocks.
        fn startable(&self) -> impl Iterator<Item = usize> {
            let begun =
                |is: &dyn Fn(&DequeEntry) -> bool| self.popped.iter().filter(|e| is(e)).count();
            let c_is_open = begun(&|e| e.job.spec.tenant == tenant(2)) < 1;
            let two_is_open = begun(&|e| e.job.spec.handler == handler("two")) < 2;
            (0..self.jobs.len()).filter(move |&i| {
                let spec = &self.jobs[i].job.spec;
                (c_is_open || spec.tenant != tenant(2))
                    && (two_is_open || spec.handler != handler("two"))
            })
        }

        /// Removes the next job to run. The tenant with the lowest `rank` goes first, or at the
        /// handler "two" the one with the lowest position `at_gate`, if that gate is contended.
        fn pop(
            &mut self,
            now: Instant,
            k: u32,
            age_max: Duration,
            rank: impl Fn(&Tenant) -> (u128, u64),
            at_gate: Option<&Shares>,
        ) -> Option<DequeEntry> {
            let open: Vec<usize> = self.startable().collect();
            let spec = |i: usize| &self.jobs[i].job.spec;
            let age = |i: usize| (self.jobs[i].queued_at, spec(i).id);
            let level = open.iter().map(|&i| spec(i).priority).max()?;
            let at_level = open.iter().copied().filter(|&i| spec(i).priority == level);
            let tenant = at_level.clone().map(|i| &spec(i).tenant).min_by_key(|t| rank(t))?;
            let next: Vec<usize> =
                at_level.clone().filter(|&i| spec(i).tenant == *tenant).collect();
            let mut choice = next.iter().copied().min_by_key(|&i| age(i))?;
            let first = open.iter().copied().min_by_key(|&i| age(i))?;
            let overtakes = spec(first).priority < level;
            self.overtaking = if overtakes { self.overtaking + 1 } else { 0 };
            if self.overtaking == k {
                self.overtaking = 0;
                choice = first;
            } else {
                if now.saturating_since(self.jobs[choice].queued_at) < age_max {
                    choice = next.into_iter().max_by_key(|&i| (self.jobs[i].owned, age(i)))?;
                }
                let is_gated = |i: &usize| spec(*i).handler == handler("two");
                if let Some(shares) = at_gate.filter(|_| is_gated(&choice)) {
                    let rank = |&i: &usize| (shares.position(&spec(i).tenant), age(i));
                    choice = at_level.filter(is_gated).min_by_key(rank)?;
                }
            }
            let entry = self.jobs.remove(choice);
            self.popped.push(entry.clone());
            Some(entry)
        }

        fn steal(&mut self, max: usize) -> Vec<DequeEntry> {
            let mut jobs: Vec<_> = self.jobs.iter().filter(|e| !e.job.spec.pinned).collect();
            jobs.sort_by_key(|e| (e.queued_at, e.job.spec.id));
            let mut before = BTreeMap::<_, usize>::new();
            let mut interleaved = Vec::new();
            for e in jobs {
                let level = (e.owned, Reverse(e.job.spec.priority));
                let nth = before.entry((level, e.job.spec.tenant.clone())).or_default();
                interleaved.push((level, *nth, e.queued_at, e.job.spec.id));
                *nth += 1;
            }
            interleaved.sort_unstable();
            let ids = interleaved.into_iter().take(max).map(|(.., id)| id);
            let ids: Vec<JobId> = ids.collect();
            let mut take = |id| {
                let at = self.jobs.iter().position(|e| e.job.spec.id == id);
                self.jobs.remove(at.unwrap())
            };
            ids.into_iter().map(&mut take).collect()
        }
    }

    proptest! {
        #[test]
        fn deque_matches_the_naive_model(
            ops in prop::collection::vec(op(), 1..60),
            k in 2u32..6,
        ) {
            let age_max = Duration::from_secs(1);
            let (mut deque, mut naive) = (Deque::new(k, age_max, shared()), Naive::default());
            let (mut now, mut made) = (Instant::ZERO, 0);
            for op in ops {
                match op {
                    Op::Push(jobs) => {
                        let job = |(owned, pinned, priority, of, is_two)| {
                            made += 1;
                            let tenant = tenant(of);
                            let handler = handler(if is_two { "two" } else { "any" });
                            let spec =
                                JobSpec { pinned, priority, tenant, handler, ..spec(made) };
                            DequeEntry { job: claimed(spec, 1), owned, queued_at: now, stolen: false }
                        };
                        let entries: Vec<DequeEntry> = jobs.into_iter().map(job).collect();
                        naive.jobs.extend(entries.iter().cloned());
                        deque.push_sorted(entries);
                    }
                    Op::Pop => {
                        deque.handle_timeout(now);
                        let rank = |of: &Tenant| (deque.shares.position(of), deque.tenants.tie(of));
                        let two = JobSpec { handler: handler("two"), ..spec(0) };
                        let at_gate = deque.lines.contended(now, &two, &deque.gates).map(|it| it.1);
                        let expected = naive.pop(now, k, age_max, rank, at_gate);
                        prop_assert_eq!(deque.pop(now), expected);
                    }
                    Op::Leave(nth) if !naive.popped.is_empty() => {
                        let left = naive.popped.remove(nth % naive.popped.len());
                        deque.leave(now, &left.job.spec, None);
                    }
                    Op::Leave(_) => {}
                    Op::Steal(max) => {
                        prop_assert_eq!(deque.steal_where(max, runs_any), naive.steal(max));
                    }
                    Op::Wait(ms) => now = now + Duration::from_millis(ms),
                }
                let stealable = naive.jobs.iter().filter(|e| !e.job.spec.pinned).count();
                prop_assert_eq!((deque.len(), deque.stealable()), (naive.jobs.len(), stealable));
                prop_assert_eq!(deque.startable(), naive.startable().count());
            }
        }

        /// Tries to starve a job by adding a newer, owned job of a higher priority before each pop.
        #[test]
        fn no_job_waits_indefinitely(older in 0u64..20, k in 1u32..10) {
            let mut deque = deque(k, NEVER);
            deque.push_sorted((0..older).map(|n| entry(n, true, n)).collect());
            deque.push_sorted(vec![with_priority(1_000, false, 1_000, i16::MIN)]);
            let mut pops = 0;
            for n in 1_001.. {
                deque.push_sorted(vec![with_priority(n, true, n, i16::MAX)]);
                pops += 1;
                if ids(&[deque.pop(at_ms(n)).unwrap()]) == [1_000] {
                    break;
                }
            }
            prop_assert_eq!(pops, u64::from(k) * (older + 1));
        }
    }
}
