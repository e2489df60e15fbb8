//! The state machine that owns the deque. It handles placement and admission, capacity, executor
//! credits and steal offers.
//!
//! One request acquires at most half of the free permits ([`Capacity`]). The holder releases unused
//! permits immediately and calls [`Dispatcher::acquire`] again when it needs more, because permits
//! that sit idle elsewhere would keep local work out of the deque.
//!
//! [`Effect::Idle`] is edge-triggered. It is armed when the deque rises above its low-water mark,
//! when acquired permits brought jobs (there may be more), and when a request for permits found
//! none free. It fires once, when an armed deque is at or below the mark. A node that finds no work
//! therefore stays quiet, and a node that found some looks again.
//!
//! A job whose tenant or handler is at a limit waits without blocking other jobs. The deque counts
//! as low when few of its jobs can start, and claims exclude the limited tenants and handlers
//! ([`Effect::AtLimit`]). If no permit is free, jobs that cannot start are released to the store.
//! When a limit clears and the store may hold jobs that it excluded, this node is nudged to claim
//! them.
//!
//! Claims, nudges, offers and hints for a job go only to nodes that can run it. A queued job never
//! keeps out a job of higher priority: if no permit is free, the newest job of the lowest priority
//! is released to the store.

mod accept;
mod effect;
mod room;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use super::capacity::Capacity;
use super::insert_time::InsertTime;
use super::lifelines::Lifelines;
use super::nudges::Nudges;
use super::offers::{InTransit, Settled};
use super::order::{Deque, Entry};
use super::spilled::Spilled;
use super::unserved::UnservedWatch;
use crate::fair::{AtLimit, HeldUp, Overload, Sharing};
use crate::handlers::{HandlerSet, HandlersDigest};
use crate::id::{HandlerName, JobId, NodeId, Owner, Tenant};
use crate::job::{Claim, ClaimedJob, JobSpec};
use crate::jobs::nudge::Nudge;
use crate::jobs::placement::{KnownHandlers, Placement, Refusal};
use crate::limits::{
    DEQUE_CAPACITY_MAX, LIFELINES_MAX, OFFER_EXPIRY, RETAKE_RETRY, STEAL_BATCH_MAX,
};
use crate::load::Load;
use crate::machine::Machine;
use crate::time::Instant;

pub use effect::{Effect, Input, OfferPlan, Plan, Source};

/// How a deque is set up.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DequeConfig {
    /// Jobs that the node holds claimed and unstarted, up to [`DEQUE_CAPACITY_MAX`]; 0 on a
    /// node that runs none. More keeps
    /// executors busy through a slow store; less leaves more for nodes that are free sooner.
    pub capacity: usize,
    /// The number of queued jobs at or below which the node looks for more.
    pub steal_threshold: usize,
    /// Most jobs in one offer, 1 to [`STEAL_BATCH_MAX`].
    pub max_steal_batch: usize,
    /// Every pop of this number takes the oldest job of all, whatever its priority. 0: none does.
    pub front_every: u32,
    /// A job this old is the next of its priority.
    pub front_age_max: Duration,
    /// How long an offer stands before it is retaken.
    pub offer_expiry: Duration,
    /// Most idle peers remembered, at most [`LIFELINES_MAX`].
    pub lifelines_max: usize,
}

impl Default for DequeConfig {
    fn default() -> Self {
        Self {
            capacity: 64,
            steal_threshold: 2,
            max_steal_batch: 16,
            front_every: 8,
            front_age_max: Duration::ZERO,
            offer_expiry: OFFER_EXPIRY,
            lifelines_max: LIFELINES_MAX,
        }
    }
}

/// What has been counted since the start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DequeCounters {
    /// Jobs handed to executors.
    pub local_pops: u64,
    /// Jobs that thieves took.
    pub jobs_stolen_out: u64,
}

/// Decides what is accepted, claimed, run, offered and asked for.
///
/// A [`Machine`], with five calls that answer at once and may queue effects as well:
/// [`enqueue`](Self::enqueue), [`enqueue_of_handler`](Self::enqueue_of_handler),
/// [`acquire`](Self::acquire), [`surrender`](Self::surrender) and [`close`](Self::close). A new dispatcher
/// has its first [`Effect::Idle`] ready.
#[derive(Debug)]
pub struct Dispatcher {
    me: NodeId,
    config: DequeConfig,
    placement: Placement,
    insert_time: InsertTime,
    overload: Overload,
    deque: Deque,
    transit: InTransit,
    lifelines: Lifelines,
    nudges: Nudges,
    unserved: UnservedWatch,
    /// A job was accepted that nobody was known to run.
    unplaced: bool,
    capacity: Capacity,
    credits: usize,
    /// Credits that are reserved for a claim in flight.
    reserved_starts: usize,
    /// Suspects that executors have: each is begun alone, so nothing may be started beside it.
    suspects: BTreeSet<JobId>,
    /// Of this node's jobs, those that are known to wait in the store.
    spilled: Spilled,
    /// Who was said to be at a limit last.
    at_limit: Arc<AtLimit>,
    /// Kinds of job that executors cannot begin now: the store has them.
    held_up: HeldUp,
    low_water: usize,
    /// Jobs that executors will run soon.
    ahead: usize,
    armed: bool,
    closed: bool,
    /// Counts lost leases: a plan of an earlier one brings no claim.
    epoch: u64,
    counters: DequeCounters,
    effects: VecDeque<Effect>,
}

impl Dispatcher {
    /// The deque of node `me`, empty and without credits, which runs the handlers `here` and accepts
    /// jobs of `handlers`. Values of `config` outside their ranges count as the nearest inside. `seed`
    /// decides which members get the jobs that this node accepts and cannot run. Tenants and handlers get of
    /// this node what `sharing` says.
    pub fn new(
        me: NodeId,
        config: DequeConfig,
        here: HandlerSet,
        handlers: KnownHandlers,
        sharing: Sharing,
        seed: u64,
    ) -> Self {
        let config = DequeConfig {
            capacity: config.capacity.min(DEQUE_CAPACITY_MAX),
            max_steal_batch: config.max_steal_batch.clamp(1, STEAL_BATCH_MAX),
            lifelines_max: config.lifelines_max.min(LIFELINES_MAX),
            ..config
        };
        let mut this = Self {
            placement: Placement::new(me.clone(), here, handlers, seed),
            me,
            config,
            insert_time: InsertTime::default(),
            overload: Overload::new(sharing.tenants.clone()),
            deque: Deque::new(config.front_every, config.front_age_max, sharing),
            transit: InTransit::default(),
            lifelines: Lifelines::new(config.lifelines_max),
            nudges: Nudges::default(),
            unserved: UnservedWatch::default(),
            unplaced: false,
            capacity: Capacity::new(config.capacity),
            credits: 0,
            reserved_starts: 0,
            suspects: BTreeSet::new(),
            spilled: Spilled::default(),
            at_limit: Arc::default(),
            held_up: HeldUp::new(),
            low_water: 0,
            ahead: 0,
            armed: true,
            closed: false,
            epoch: 0,
            counters: DequeCounters::default(),
            effects: VecDeque::new(),
        };
        this.ask_when_low();
        this
    }

    /// Jobs in the deque.
    pub fn queued(&self) -> usize {
        self.deque.len()
    }

    /// All permits: as configured, or more while jobs are short.
    pub fn capacity(&self) -> usize {
        self.capacity.max()
    }

    /// Jobs that executors will run soon, as they said last.
    pub fn ahead(&self) -> usize {
        self.ahead
    }

    /// Jobs in the deque that a thief could get.
    pub fn stealable(&self) -> usize {
        self.deque.stealable()
    }

    /// Jobs offered and neither settled nor retaken.
    pub fn in_transit(&self) -> usize {
        self.transit.jobs()
    }

    /// Permits reserved for inserts in flight.
    pub fn reserved(&self) -> usize {
        self.capacity.reserved()
    }

    /// Permits that were acquired, and neither released nor used.
    pub fn acquired(&self) -> usize {
        self.capacity.acquired()
    }

    /// Jobs that executors would take at once.
    pub fn credits(&self) -> usize {
        self.credits
    }

    /// Whether the job is in the deque or in transit, or was handed to an executor that it has not left: there it may
    /// wait for its start, and is a mere claim to the store.
    pub fn knows(&self, job: &JobId) -> bool {
        self.deque.contains(job) || self.deque.has_popped(job) || self.transit.contains(job)
    }

    /// What has been counted.
    pub fn counters(&self) -> DequeCounters {
        self.counters
    }

    /// Accepts `jobs`, all or none, and says how each is to be inserted. None of a tenant is accepted whose
    /// jobs wait for longer than its options allow. The plans come back in
    /// [`Input::Inserted`], whatever became of the insert.
    ///
    /// A job is inserted claimed if it is for this node, it is due at `now_unix_ms`, no limit holds it up, a
    /// permit can be reserved, and nothing of this node and its tenant of the same or a higher priority is known to wait
    /// in the store: it would overtake that.
    ///
    /// # Errors
    ///
    /// Why the jobs are refused; nothing has changed then.
    pub fn enqueue(
        &mut self,
        now: Instant,
        now_unix_ms: u64,
        jobs: impl ExactSizeIterator<Item = JobSpec>,
    ) -> Result<Vec<Plan>, Refusal> {
        if self.closed {
            return Err(Refusal::Closed);
        }
        self.enqueue_of_handler(now, now_unix_ms, jobs)
    }

    /// The same for jobs that a handler of this node enqueues. After the [close](Self::close) they are accepted
    /// too, for other nodes: a refusal would cost the handler its attempt.
    ///
    /// # Errors
    ///
    /// As [`enqueue`](Self::enqueue), but never [`Refusal::Closed`].
    pub fn enqueue_of_handler(
        &mut self,
        now: Instant,
        now_unix_ms: u64,
        jobs: impl ExactSizeIterator<Item = JobSpec>,
    ) -> Result<Vec<Plan>, Refusal> {
        if self.placement.in_flight() == 0 {
            self.insert_time.begin(now);
        }
        let overload = |tenant: &Tenant| {
            if self.closed {
                // They do not wait here.
                return None;
            }
            let waits = || self.deque.is_awaited_by(tenant);
            let may_wait = || self.spilled.is_before(tenant, i16::MIN);
            self.overload.refuses(now, tenant, waits, may_wait)
        };
        let specs = self.placement.admit(jobs, overload)?;
        Ok(specs.into_iter().map(|spec| self.plan(now, spec, now_unix_ms)).collect())
    }

    /// Says who is at a limit, before anything that a claim may follow from.
    fn tell_at_limit(&mut self) {
        let at_limit = self.deque.take_at_limit().unwrap_or_else(|| (*self.at_limit).clone());
        let at_limit = AtLimit { kinds: self.held_up.clone(), ..at_limit };
        if at_limit != *self.at_limit {
            self.at_limit = Arc::new(at_limit);
            self.effects.push_back(Effect::AtLimit(self.at_limit.clone()));
        }
    }

    fn nudge_self(&mut self, nudge: Nudge) {
        self.tell_at_limit();
        self.effects.push_back(Effect::NudgeSelf(nudge));
    }

    fn runs_here(&self, handler: &HandlerName) -> bool {
        self.placement.runners().here(handler)
    }

    /// The sets of handlers of the present members, this node included.
    pub fn handlers_of_members(&self) -> Vec<HandlersDigest> {
        self.placement.runners().digests().into_iter().collect()
    }

    /// Offers jobs to a thief: half of those that can be stolen and that it runs, up to `max` and the largest batch,
    /// and no more than makes the two equally busy by their loads, `mine` and `theirs`. Half alone
    /// would have two nodes with little work take the same jobs from each other.
    ///
    /// The half is rounded up. Jobs are only queued while no executor has a credit, so the last one
    /// waits too, and a thief who found the trip worth its cost may have it. An empty offer makes the
    /// thief a lifeline; to refuse a thief, ask with a `max` of 0.
    pub fn surrender(
        &mut self,
        now: Instant,
        thief: &Owner,
        max: usize,
        mine: &Load,
        theirs: &Load,
    ) -> OfferPlan {
        let even = usize::try_from(mine.surplus_over(theirs)).unwrap_or(usize::MAX);
        self.offer(now, thief, max.min(even))
    }

    fn offer(&mut self, now: Instant, thief: &Owner, max: usize) -> OfferPlan {
        let expires_after = self.config.offer_expiry;
        let empty = OfferPlan { offer: 0, jobs: Vec::new(), expires_after };
        if self.closed || thief.node == self.me {
            return empty;
        }
        let runners = self.placement.runners();
        let runs = |handler: &HandlerName| runners.runs(&thief.node, handler);
        let half = self.deque.stealable_where(runs).div_ceil(2);
        let max = half.min(max).min(self.config.max_steal_batch);
        let entries = self.deque.steal_where(max, runs);
        if entries.is_empty() {
            self.lifelines.remember(&thief.node);
            return empty;
        }
        self.lifelines.forget(&thief.node);
        let jobs = entries.iter().map(|entry| entry.job.clone()).collect();
        let offer = self.transit.offer(thief.clone(), entries, now + expires_after);
        self.advance(now);
        OfferPlan { offer, jobs, expires_after }
    }

    /// Closes the deque and returns what is left, to be released. Nothing is handed out afterwards, and nothing
    /// accepted but [what handlers enqueue](Self::enqueue_of_handler); what still comes in, or comes back from
    /// thieves, leaves as [`Effect::Release`].
    pub fn close(&mut self) -> Vec<Claim> {
        self.closed = true;
        self.placement.leave();
        self.deque.drain().iter().map(|entry| entry.job.claim()).collect()
    }

    fn push_sorted(&mut self, now: Instant, jobs: Vec<ClaimedJob>, source: Source) {
        if source != Source::Readopted {
            self.capacity.release(jobs.len());
            self.armed |= !jobs.is_empty();
        }
        if let Source::Claimed { starts } = source {
            self.credits += starts;
            self.reserved_starts = self.reserved_starts.saturating_sub(starts);
        }
        let stolen = source == Source::Stolen;
        let entry = |job: ClaimedJob| {
            let owned = self.placement.owns(&job.spec);
            Entry { job, owned, queued_at: now, stolen }
        };
        let (started, entries): (Vec<_>, Vec<_>) =
            jobs.into_iter().map(entry).partition(|entry| entry.job.started_in.is_some());
        // Each has a credit of those that were reserved. An executor that is closed gives it back.
        for entry in started {
            self.run(now, entry);
        }
        self.add(now, entries);
    }

    /// An offer has ended; `None` when it had before.
    fn end_offer(&mut self, now: Instant, ended: Option<Settled>) {
        if let Some(Settled { returned, gone }) = ended {
            self.counters.jobs_stolen_out += gone as u64;
            self.add(now, returned);
        }
    }

    fn lease_lost(&mut self) {
        self.deque.drain();
        self.transit.clear();
        self.epoch += 1;
        self.spilled = Spilled::default();
        self.armed = true;
        self.ask_when_low();
    }

    fn add(&mut self, now: Instant, entries: Vec<Entry>) {
        if self.closed {
            let claims: Vec<Claim> = entries.iter().map(|entry| entry.job.claim()).collect();
            if !claims.is_empty() {
                self.effects.push_back(Effect::Release { claims });
            }
            return;
        }
        // A claim, or a thief, may have asked before they were held up.
        let (held_up, entries): (Vec<_>, Vec<_>) =
            entries.into_iter().partition(|entry| self.is_held_up(&entry.job.spec));
        self.release_held_up(&held_up);
        let grows = !entries.is_empty();
        self.deque.push_sorted(entries);
        self.advance(now);
        if grows {
            self.hint(now);
        }
    }

    /// Tells lifelines of what they could get.
    fn hint(&mut self, now: Instant) {
        let count = |jobs| u32::try_from(jobs).unwrap_or(u32::MAX);
        let (deque, runners) = (&self.deque, self.placement.runners());
        let stealable =
            |thief: &NodeId| count(deque.stealable_where(|handler| runners.runs(thief, handler)));
        for (thief, stealable) in self.lifelines.hints(now, count(deque.stealable()), stealable) {
            self.effects.push_back(Effect::Hint { thief, stealable });
        }
    }

    /// What these members run is known from now on. A job of theirs may have come in before: the store
    /// has it, and none of them was nudged for it.
    fn nudge_runners(&mut self, now: Instant, digest: HandlersDigest) {
        let runners = self.placement.runners();
        let of_digest: Vec<NodeId> = match self.unplaced {
            true => runners.members_of(digest).cloned().collect(),
            false => Vec::new(),
        };
        let nudge = Nudge::now(i16::MIN);
        for node in of_digest {
            if self.nudges.cause(now, &node, nudge) {
                self.effects.push_back(Effect::Nudge { node, nudge });
            }
        }
    }

    fn members(&mut self, now: Instant, others: BTreeMap<NodeId, HandlersDigest>) {
        if self.placement.runners_mut().set_others(now, others) {
            self.unserved.want();
        }
    }

    /// Asks the store what it is to be asked now of handlers and those who run them.
    fn ask_of_handlers(&mut self, now: Instant) {
        while let Some(digest) = self.placement.runners_mut().next_read(now) {
            self.effects.push_back(Effect::ReadHandlers(digest));
        }
        if !self.closed && self.unserved.ask(now) {
            self.effects.push_back(Effect::ReadUnserved { by: self.handlers_of_members() });
        }
    }

    /// Hands a job to an executor.
    fn run(&mut self, now: Instant, entry: Entry) {
        self.credits = self.credits.saturating_sub(1);
        self.counters.local_pops += 1;
        let waited = now.saturating_since(entry.queued_at);
        // How long a stolen one had waited elsewhere is not known.
        if !entry.stolen {
            let due_for = entry.job.due_for + waited;
            self.overload.observe(now, &entry.job.spec.tenant, due_for);
        }
        if entry.job.is_suspect {
            self.suspects.insert(entry.job.spec.id);
        }
        self.effects.push_back(Effect::Run { entry, waited });
    }

    fn advance(&mut self, now: Instant) {
        if self.closed {
            return;
        }
        while self.credits > 0 {
            let Some(entry) = self.deque.pop(now) else { break };
            self.run(now, entry);
        }
        if let Some(priority) = self.deque.take_awaited(now) {
            self.nudge_self(Nudge::now(priority));
        }
        self.ask_when_low();
    }
}

impl Machine for Dispatcher {
    type Input = Input;
    type Effect = Effect;

    fn handle(&mut self, now: Instant, input: Input) {
        match input {
            Input::Ring(ring) => self.placement.set_ring(ring),
            Input::Members(others) => {
                self.members(now, others);
                self.ask_of_handlers(now);
            }
            Input::Handlers(digest, set) => {
                let is_known = set.is_some();
                self.placement.runners_mut().read(now, digest, set);
                if is_known {
                    self.nudge_runners(now, digest);
                }
                self.hint(now);
            }
            Input::Unserved(unserved) => {
                let changes = self.unserved.answered(unserved);
                self.effects.extend(changes.into_iter().map(Effect::Service));
            }
            Input::PeerEnded(node) => self.lifelines.forget(&node),
            Input::Inserted { plans, outcomes } => self.inserted(now, plans, outcomes),
            Input::PushSorted { jobs, source } => self.push_sorted(now, jobs, source),
            Input::Release(permits) => {
                self.capacity.release(permits);
                self.ask_when_low();
            }
            // The claim has left out who is at a limit.
            Input::SpillDrained(at) => self.spilled.keep(at, |of| !self.deque.is_open_to(of)),
            Input::LowWater(jobs) => {
                self.low_water = jobs;
                self.ask_when_low();
            }
            Input::HeldUp(held_up) => self.hold_up(now, held_up),
            Input::Ahead(jobs) => self.set_ahead(jobs),
            Input::Credit { more, left } => {
                for job in left {
                    self.suspects.remove(&job.id);
                    self.deque.leave(now, &job);
                }
                self.credits = self.credits.saturating_add(more);
                self.advance(now);
            }
            Input::Settle { thief, offer, taken } => {
                let ended = self.transit.settle(&thief, offer, &taken);
                self.end_offer(now, ended);
            }
            Input::Retaken { offer, held: Some(held) } => {
                let ended = self.transit.retaken(offer, &held);
                self.end_offer(now, ended);
            }
            Input::Retaken { offer, held: None } => {
                self.transit.retake_failed(offer, now + RETAKE_RETRY);
            }
            Input::LeaseLost => self.lease_lost(),
        }
    }

    /// Asks for the retake of offers that expired, nudges again whom there was cause for, asks about
    /// handlers, and hands out jobs that a rate held up.
    fn handle_timeout(&mut self, now: Instant) {
        while let Some((offer, claims)) = self.transit.expire(now) {
            self.effects.push_back(Effect::Retake { offer, claims });
        }
        for (node, nudge) in self.nudges.handle_timeout(now) {
            self.effects.push_back(Effect::Nudge { node, nudge });
        }
        self.ask_of_handlers(now);
        if self.deque.next_deadline().is_some_and(|at| at <= now) {
            self.deque.handle_timeout(now);
            self.advance(now);
        }
    }

    fn poll_effect(&mut self) -> Option<Effect> {
        self.effects.pop_front()
    }

    /// When the next offer expires, a failed retake is to be tried again, a nudge may follow, the store is
    /// to be asked about handlers, or a rate lets more jobs begin.
    fn poll_timeout(&self) -> Option<Instant> {
        let unserved = self.unserved.next_deadline().filter(|_| !self.closed);
        let handlers = self.placement.runners().next_deadline();
        let limits = self.deque.next_deadline().filter(|_| !self.closed);
        let deadlines = [self.transit.next_deadline(), self.nudges.next_deadline(), limits];
        deadlines.into_iter().chain([unserved, handlers]).flatten().min()
    }
}

#[cfg(test)]
mod interleavings;
#[cfg(test)]
mod tests;
