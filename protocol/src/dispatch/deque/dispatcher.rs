//! The state machine that decides which jobs a node accepts, claims, starts, releases and offers.
//!
//! It is the only owner of the deque's space and of the executor's credits. Each input changes its
//! state, and [`Dispatcher::advance`] then does whatever has become possible. The parts are:
//!
//! | file | decides |
//! |---|---|
//! | `inserts.rs` | whether a new job is inserted as unclaimed, claimed or started |
//! | `claims.rs` | the size and the conditions of a claim; `polling.rs` has the timing |
//! | `refills.rs` | which jobs are claimed or released for a closed gate |
//! | `signals.rs` | whether a signal that this node sends comes with a claim |
//! | `starts.rs` | when a job goes to the executor |
//! | `chunks.rs` | when a batch handler's chunk goes to the executor |
//! | `releases.rs` | whether a job may start here, and what happens to it if not |
//! | `hosted.rs` | which events go to the host of durable actors |
//! | `steals.rs` | which jobs are offered to thieves |
//! | `unlinked.rs` | how many jobs the node may hold if peers cannot steal them |
//!
//! `docs/internals/scheduler.md` explains the design.

mod chunks;
mod claims;
mod effect;
mod hosted;
mod inserts;
#[cfg(test)]
mod interleavings;
mod refills;
mod releases;
mod signals;
mod starts;
mod steals;
#[cfg(test)]
mod tests;
mod unlinked;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

pub use self::effect::{Effect, Input, InsertPlan, JobSource, OfferPlan};
use super::budget::{CreditReservation, StartBudget};
use super::capacity::Capacity;
use super::chunk_buffer::ChunkBuffer;
use super::claim_loop::{ClaimLoop, SentClaim};
use super::exclusions::Exclusions;
use super::insert_time::InsertTime;
use super::lifelines::Lifelines;
use super::lines::Refill;
use super::nudges::Nudges;
use super::offers::InTransit;
use super::order::Deque;
use super::spilled::Spilled;
use super::surplus::Surplus;
use super::unserved::UnservedWatch;
use crate::bounds::{RIVAL_CHECK, STEAL_BATCH_MAX};
use crate::dispatch::audit::Audit;
use crate::dispatch::bounds::{AFFINITY_WAIT, DEQUE_CAPACITY_MAX, OFFER_EXPIRY};
use crate::dispatch::credit::ExecutorPace;
use crate::dispatch::executor::{self, CompletionBatch};
use crate::dispatch::notice::Notice;
use crate::dispatch::placement::{JobPlacement, KnownHandlers};
use crate::dispatch::polling::PollConfig;
use crate::dispatch::roles::{PeerProfile, Roles};
use crate::fair::{Overload, Sharing};
use crate::id::{Generation, HandlerName, JobId, NodeId, Owner, Tenant};
use crate::job::handlers::{HandlerSet, HandlersDigest};
use crate::job::{Claim, JobSpec};
use crate::machine::{Machine, take_batch};
use crate::membership::hash_ring::{HashRing, VIRTUAL_NODES};
use crate::routing::peers::Peers;
use crate::routing::router::Router;
use crate::sort::CollectOrdered;
use crate::store::Retake;
use crate::time::Instant;
use crate::wire::nudge::Nudge;
use crate::wire::survey::JobScope;

/// The maximum number of idle thieves that a node remembers, so that it can notify them of new
/// work.
const LIFELINES_MAX: usize = 64;

/// The delay before retrying a failed retake of offered jobs.
const RETAKE_RETRY: Duration = Duration::from_secs(1);

/// The settings of a deque.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DequeConfig {
    /// The maximum number of claimed, unstarted jobs: at most [`DEQUE_CAPACITY_MAX`], and 0 on a
    /// node that runs no jobs. A larger value keeps the executor busy with a slow store. A smaller
    /// one leaves more jobs for nodes that are free sooner.
    pub capacity: usize,
    /// The number of queued jobs at or below which the node looks for more.
    pub steal_threshold: usize,
    /// The maximum number of jobs in one offer, from 1 to [`STEAL_BATCH_MAX`].
    pub max_steal_batch: usize,
    /// Limits how often the oldest job is overtaken. With a value of n, the oldest job runs in
    /// place of every n-th job that would overtake it, regardless of priority. 0 disables this.
    pub front_every: u32,
    /// The age from which a job runs before newer jobs of its priority.
    pub front_age_max: Duration,
    /// How long a queued job with a routing key is withheld from thieves.
    pub affinity_wait: Duration,
    /// How long an offer stays open before its jobs are retaken.
    pub offer_expiry: Duration,
    /// The maximum number of idle thieves to notify of new work. At most `LIFELINES_MAX`.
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
            affinity_wait: AFFINITY_WAIT,
            offer_expiry: OFFER_EXPIRY,
            lifelines_max: LIFELINES_MAX,
        }
    }
}

/// The dispatcher's cumulative counters.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DequeCounters {
    /// The number of jobs that were handed to the executor.
    pub local_pops: u64,
    /// How many of `local_pops` have a routing key.
    pub keyed_jobs: u64,
    /// How many of `keyed_jobs` have a routing key that this node owns.
    pub keyed_jobs_on_owner: u64,
    /// The number of jobs that thieves took.
    pub jobs_stolen_out: u64,
}

#[derive(Debug)]
enum ClaimPurpose {
    /// Fills the deque, or fetches a job of a higher priority.
    Work,
    /// Reuses the scarce permits that finished jobs of this priority have freed.
    Successors(i16),
    Refill(Refill),
    /// Shares its commit with a signal, to take the flow that the signal wakes.
    Signal,
}

impl ClaimPurpose {
    /// Returns the priority of the jobs whose permits the claim reuses.
    fn freed(&self) -> Option<i16> {
        if let Self::Successors(priority) = self { Some(*priority) } else { None }
    }
}

/// The claim in flight.
#[derive(Debug)]
struct ClaimInFlight {
    generation: Generation,
    sent_at: Instant,
    /// The deque space that the claim holds.
    max: usize,
    sent: SentClaim,
    starts: Option<CreditReservation>,
    purpose: ClaimPurpose,
    /// Whether the same request records the results of finished jobs.
    has_completions: bool,
    /// Whether the jobs in the deque are held back until the claim is answered.
    goes_first: bool,
}

/// Decides what is accepted, claimed, run, released and offered.
///
/// Besides being a [`Machine`], it has calls that answer at once and may queue effects as well:
/// [`enqueue`](Self::enqueue), [`acquire_to_steal`](Self::acquire_to_steal),
/// [`surrender`](Self::surrender) and [`close`](Self::close).
#[derive(Debug)]
pub struct Dispatcher {
    owner: Owner,
    /// How many times this node has lost its lease. If the lease is lost while an insert is in
    /// flight, the insert's claims are discarded.
    epoch: u64,
    closed: bool,
    config: DequeConfig,

    // What the node knows about the mesh.
    placement: JobPlacement,
    router: Arc<Router>,
    roles: Roles,
    nudges: Nudges,
    unserved: UnservedWatch,
    /// Whether this node has accepted a job whose handler no member was known to have.
    unplaced: bool,
    /// The handlers whose jobs the host of durable actors runs, if the node has a host.
    hosted: Option<BTreeSet<HandlerName>>,

    // The jobs that the node holds.
    deque: Deque,
    chunk_buffer: ChunkBuffer,
    capacity: Capacity,
    budget: StartBudget,
    pace: ExecutorPace,
    exclusions: Exclusions,
    overload: Overload,
    insert_time: InsertTime,

    // What the node knows about the jobs in the store.
    claim_loop: ClaimLoop,
    claim: Option<ClaimInFlight>,
    /// The completions that could share a commit with the next claim, and their priority.
    handover: Option<(CompletionBatch, i16)>,
    spilled: Spilled,

    // Stealing.
    transit: InTransit,
    lifelines: Lifelines,
    /// Whether jobs were queued during the current input, so that thieves may need a hint.
    has_grown: bool,
    /// When to notify thieves that jobs with a routing key have become stealable.
    hint_keyed_at: Option<Instant>,
    /// The number of overdue keyed jobs when thieves were last notified of keyed jobs. A queued job
    /// with a routing key is overdue once it has waited twice `affinity_wait`.
    overdue_keyed: usize,
    /// The deque length at which stealing should begin, so that the deque does not run dry during a
    /// round trip.
    low_water: usize,
    /// Whether this node tries to steal once the deque is low and the store is empty. The flag
    /// keeps the node from asking again after it found no work. Finding work sets the flag again.
    may_steal: bool,
    /// Whether every slot had a job when the node last looked for work.
    was_busy: bool,
    /// When to release to the store the queued jobs that thieves cannot see in this node's load
    /// reports.
    release_hidden_at: Option<Instant>,
    /// The unlinked peers that have one of this node's handlers.
    unlinked: Vec<NodeId>,
    surplus: Surplus,
    /// The largest chunk size among the jobs of the last claim or steal.
    chunk_size: usize,

    counters: DequeCounters,
    effects: VecDeque<Effect>,
    to_executor: Vec<executor::Input>,
}

impl Dispatcher {
    /// Creates the dispatcher of `owner`, which runs the handlers `here` and accepts jobs of `handlers`.
    ///
    /// Values of `config` are clamped to their ranges. `seed` decides which members get the jobs that
    /// this node accepts and cannot run.
    pub fn new(
        owner: Owner,
        (config, polling): (DequeConfig, PollConfig),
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
        let peers = Arc::new(Peers::new(owner.node.clone(), here.clone(), []));
        Self {
            epoch: 0,
            closed: false,
            config,
            router: Arc::new(Router::new(Arc::new(HashRing::new(VIRTUAL_NODES)), peers)),
            roles: Roles::new(owner.node.clone(), &here, &BTreeMap::new()),
            placement: JobPlacement::new(owner.node.clone(), here, handlers, seed),
            nudges: Nudges::default(),
            unserved: UnservedWatch::default(),
            unplaced: false,
            hosted: None,
            overload: Overload::new(sharing.tenants.clone()),
            deque: Deque::new(config.front_every, config.front_age_max, sharing),
            capacity: Capacity::new(config.capacity),
            chunk_buffer: ChunkBuffer::default(),
            budget: StartBudget::default(),
            pace: ExecutorPace::default(),
            exclusions: Exclusions::default(),
            insert_time: InsertTime::default(),
            claim_loop: ClaimLoop::new(&owner.node, polling, config.affinity_wait),
            claim: None,
            handover: None,
            spilled: Spilled::default(),
            transit: InTransit::default(),
            lifelines: Lifelines::new(config.lifelines_max),
            has_grown: false,
            hint_keyed_at: None,
            overdue_keyed: 0,
            low_water: 0,
            may_steal: true,
            was_busy: false,
            release_hidden_at: None,
            unlinked: Vec::new(),
            surplus: Surplus::default(),
            chunk_size: 1,
            counters: DequeCounters::default(),
            effects: VecDeque::new(),
            to_executor: Vec::new(),
            owner,
        }
    }

    /// Returns the number of jobs in the deque.
    pub fn queued(&self) -> usize {
        self.deque.len()
    }

    /// Returns the deque's capacity, which exceeds the configured value while jobs are short.
    pub fn capacity(&self) -> usize {
        self.capacity.ceiling()
    }

    /// Returns the number of queued jobs that any thief could get.
    ///
    /// Recently queued jobs with a routing key are not counted. Thieves would request those jobs
    /// too early, and use up their rate limits. Thieves are notified when the jobs become
    /// stealable.
    pub fn stealable(&self) -> usize {
        if self.exclusions.suspect_routing.is_active {
            return 0;
        }
        let kept = if self.keeps_keyed() { self.deque.keyed() } else { 0 };
        self.deque.stealable() - kept.saturating_sub(self.overdue_keyed)
    }

    /// Returns the number of jobs in open steal offers. An offer is open until the thief confirms
    /// it or this node takes it back.
    pub fn in_transit(&self) -> usize {
        self.transit.jobs()
    }

    /// Returns the space reserved for inserts in flight.
    pub fn reserved(&self) -> usize {
        self.capacity.reserved()
    }

    /// Returns the space that was acquired, and neither released nor used.
    pub fn acquired(&self) -> usize {
        self.capacity.acquired()
    }

    /// Returns `true` if the job is in the deque, in a chunk, in transit or in the executor. The
    /// executor counts because the store shows a job as merely claimed until its start is
    /// committed.
    pub fn knows(&self, job: &JobId) -> bool {
        self.deque.contains(job)
            || self.deque.has_popped(job)
            || self.chunk_buffer.contains(job)
            || self.transit.contains(job)
    }

    /// Updates an audit: removes the unstarted claims that this node holds, and notes the requests
    /// whose replies may bring started jobs.
    pub fn audit(&self, audit: &mut Audit) {
        audit.forgotten.retain(|claim| !self.knows(&claim.job));
        audit.starting_since = self.budget.starting_since();
    }

    /// Returns the cumulative counters.
    pub fn counters(&self) -> DequeCounters {
        self.counters
    }

    /// Returns the number of queued jobs of each tenant.
    pub fn depths(&self) -> Vec<(Tenant, usize)> {
        self.deque.depths().map(|(tenant, jobs)| (tenant.clone(), jobs)).collect()
    }

    /// Returns the estimated insert latency, in whole milliseconds and at least 1 ms.
    pub fn insert_time(&self, now: Instant) -> Duration {
        self.insert_time.get(now)
    }

    /// Returns the hashes that identify the handler sets of the live members, including this node.
    pub fn handlers_of_members(&self) -> Vec<HandlersDigest> {
        self.placement.runners().digests().into_iter().collect()
    }

    /// Returns the jobs for which this node is quarantined.
    pub fn quarantined(&self) -> Vec<JobScope> {
        self.exclusions.quarantine.reported()
    }

    /// Closes the deque, and returns the remaining claims for the caller to release.
    ///
    /// Afterwards, no job is dispatched, and only [jobs from handlers](Self::enqueue_of_handler)
    /// are accepted. Jobs that still arrive or return from thieves are released with
    /// [`Effect::Release`].
    pub fn close(&mut self) -> Vec<Claim> {
        self.closed = true;
        self.placement.leave();
        self.return_handover();
        let buffered = self.chunk_buffer.take_where(|_| true);
        if !self.unlinked.is_empty() {
            // Wake the unlinked peers to claim the released jobs, since nothing else notifies them
            // that this node leaves. The delay lets the release reach the store first.
            self.wake_peers(Nudge { due_in: RIVAL_CHECK, ..Nudge::WAKE });
        }
        buffered.into_iter().chain(self.deque.drain()).map(|entry| entry.job.claim()).collect()
    }

    /// Does whatever the last input has made possible.
    fn advance(&mut self, now: Instant) {
        if !self.closed {
            self.chunk_buffer.advance(now);
            if self.claim.is_none() {
                self.claim_successors(now);
            }
            if self.claim.is_none() {
                self.claim_deferred(now);
            }
            if !self.claim.as_ref().is_some_and(|claim| claim.goes_first) {
                self.feed_executor(now);
            }
            self.release_hidden(now);
            self.release_surplus(now);
            if self.claim.is_none() {
                self.release_excess(now);
                self.seek_work(now);
            }
            if self.claim.is_none() {
                self.refill(now);
            }
            if self.claim_loop.poller.take_wake(now, &self.roles) {
                self.wake_peers(Nudge::WAKE);
            }
            if std::mem::take(&mut self.has_grown) {
                self.hint(now);
            }
        }
        // While a claim is in flight, keep the completions for the next claim. If the completions
        // were recorded separately, the next claim could reach the store before them. It would then
        // miss the jobs that the completions unblock.
        if self.closed || self.claim.is_none() {
            self.return_handover();
        }
    }

    /// Returns the space that queued and offered jobs occupy.
    fn taken(&self) -> usize {
        self.deque.len() + self.transit.jobs()
    }

    /// Notifies a node, which may be this one, that the store has jobs for it.
    fn nudge(&mut self, now: Instant, node: NodeId, nudge: Nudge) {
        if node == self.owner.node {
            self.claim_loop.poller.nudged(now, nudge, &self.roles);
            self.nudge_host(nudge);
        } else if self.nudges.cause(now, &node, nudge) {
            self.schedule_fallback_claim(now, &node, nudge);
            self.effects.push_back(Effect::Send(node, nudge.into()));
        }
    }

    /// Nudges one peer in each group of nodes with the same handlers, if `is_wanted` selects that
    /// peer. Returns whether any peer was nudged.
    ///
    /// `is_wanted` receives the peer and whether it is in this node's group. A nudged peer that has
    /// no room wakes the rest of its group.
    fn nudge_groups(
        &mut self,
        now: Instant,
        nudge: Nudge,
        is_wanted: impl Fn(&NodeId, bool) -> bool,
    ) -> bool {
        let delegates = self.roles.delegates(now.as_micros());
        let wanted = delegates.filter(|(node, is_own)| is_wanted(node, *is_own));
        let nodes: Vec<NodeId> = wanted.map(|(node, _)| node.clone()).collect();
        nodes.iter().for_each(|node| self.nudge(now, node.clone(), nudge));
        !nodes.is_empty()
    }

    // Tracking which members run which handlers.

    fn runs_here(&self, job: &JobSpec) -> bool {
        self.placement.runners().here().runs(job)
    }

    fn members(&mut self, now: Instant, others: BTreeMap<NodeId, PeerProfile>) {
        self.roles = Roles::new(self.owner.node.clone(), self.placement.runners().here(), &others);
        self.unserved.set_poller(now, self.roles.watches_unserved());
        let digests =
            others.into_iter().map(|(node, other)| (node, other.handlers)).collect_ordered();
        if self.placement.runners_mut().set_others(now, digests) {
            self.unserved.want();
            self.update_peers(now);
        }
        self.query_handlers(now);
    }

    fn read_handlers(&mut self, now: Instant, digest: HandlersDigest, set: Option<HandlerSet>) {
        let is_known = set.is_some();
        self.placement.runners_mut().read(now, digest, set);
        self.has_grown = true;
        if !is_known {
            return;
        }
        self.update_peers(now);
        // A job may have been accepted before these members were known to have its handler.
        let members = self.placement.runners().members_of(digest).filter(|_| self.unplaced);
        for node in members.cloned().collect::<Vec<_>>() {
            self.nudge(now, node, Nudge::WAKE);
        }
    }

    fn update_peers(&mut self, now: Instant) {
        let peers = Arc::new(self.placement.runners().peers());
        self.to_executor.push(executor::Input::Peers(peers.clone()));
        self.router = Arc::new(Router::new(self.router.ring().clone(), peers));
        self.review_suspect_routing(now);
    }

    fn review_suspect_routing(&mut self, now: Instant) {
        if self.exclusions.suspect_routing.review(now, &self.roles) {
            self.claim_loop.poller.nudged(now, Nudge::WAKE, &self.roles);
        }
    }

    /// Sends the store queries that are due for peers' handler sets and for unserved handlers.
    fn query_handlers(&mut self, now: Instant) {
        while let Some(digest) = self.placement.runners_mut().next_read(now) {
            self.effects.push_back(Effect::ReadHandlers(digest));
        }
        if !self.closed && self.unserved.ask(now) {
            let (by, known) = (self.handlers_of_members(), self.unserved.known());
            self.effects.push_back(Effect::ReadUnserved { by, known });
        }
    }
}

impl Machine for Dispatcher {
    type Input = Input;
    type Effect = Effect;

    fn handle(&mut self, now: Instant, input: Input) {
        if let Input::Notice(notice) = &input {
            self.unserved.notice(now, notice);
        }
        if self.forward_to_host(&input) {
            return;
        }
        let changes_mesh =
            matches!(input, Input::Ring(_) | Input::Members(_) | Input::Handlers(..));
        match input {
            Input::Ring(ring) => {
                self.router = Arc::new(Router::new(ring.clone(), self.router.peers().clone()));
                self.placement.set_ring(ring);
            }
            Input::Members(others) => self.members(now, others),
            Input::Handlers(digest, set) => self.read_handlers(now, digest, set),
            Input::Unserved(unserved) => {
                let changes = self.unserved.answered(unserved);
                self.effects.extend(changes.into_iter().map(Effect::Service));
            }
            Input::Generation(generation) if generation == self.owner.generation => {}
            Input::Generation(generation) => {
                self.owner.generation = generation;
                self.claim_loop.poller.restart();
            }
            Input::LeaseLost => {
                self.deque.drain();
                for entry in self.chunk_buffer.take_where(|_| true) {
                    self.deque.leave_chunk(now, &entry.job.spec);
                }
                self.transit.clear();
                (self.epoch, self.spilled) = (self.epoch + 1, Spilled::default());
                self.may_steal = true;
            }
            Input::Inserted { plans, outcomes } => {
                self.inserted(now, plans, outcomes.unwrap_or_default());
            }
            // This node is shutting down, but peers place jobs on it until its last handler has
            // returned, so pass their nudges on. `Nudge::WAKE` is not passed on, because two closed
            // nodes would send it back and forth.
            Input::Nudged(nudge) if self.closed && nudge != Nudge::WAKE => {
                self.nudge_groups(now, Nudge::WAKE, |_, _| true);
            }
            Input::Nudged(nudge) => self.claim_loop.poller.nudged(now, nudge, &self.roles),
            Input::Notice(Notice::For(node, nudge)) if node != self.owner.node => {
                self.nudge(now, node, nudge);
            }
            Input::Notice(notice) => self.claim_loop.poller.notice(now, notice, &self.roles),
            Input::Weights(stored) => self.deque.set_weights(stored),
            Input::Claimed(answer) => self.claimed(now, answer),
            Input::DueChecked(Some(upcoming)) => self.due_checked(now, &upcoming),
            // The next poll will find any due jobs.
            Input::DueChecked(None) => {}
            Input::Routed(routed) => self.routed(now, routed),
            Input::Reports(reports) => reports.into_iter().for_each(|it| self.report(now, it)),
            // A node that is shutting down cannot take the jobs of a failing peer.
            Input::Survey(..) if self.closed => {}
            Input::Survey(from, survey) => {
                self.exclusions.quarantine.receive(now, from, survey, self.router.peers());
                self.drive_quarantine(now);
            }
            Input::PushSorted { jobs, source } => {
                if source == JobSource::Stolen {
                    self.capacity.release(jobs.len());
                    self.may_steal |= !jobs.is_empty();
                    // Stolen jobs with a routing key that get no slot here can be offered to the
                    // next node at once.
                    if jobs.iter().any(|job| job.spec.key.is_some()) {
                        self.hint_keyed_at = Some(now);
                    }
                }
                self.receive(now, jobs, source == JobSource::Stolen);
            }
            Input::Unready(handlers, obstacle) => {
                if self
                    .exclusions
                    .unready
                    .as_ref()
                    .is_some_and(|(old, _)| !old.is_subset(&handlers))
                {
                    self.claim_loop.poller.nudged(now, Nudge::WAKE, &self.roles);
                }
                self.exclusions.unready = (!handlers.is_empty()).then_some((handlers, obstacle));
                self.release_excluded(now);
            }
            Input::Release(space) => self.capacity.release(space),
            Input::LowWater(jobs) => self.low_water = jobs,
            Input::PeerEnded(node) => {
                self.lifelines.forget(&node);
                // Check the store, because the peer may have stopped before claiming the jobs that
                // it was nudged about.
                self.claim_loop.poller.changed(None);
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
        }
        if changes_mesh {
            self.review_unlinked();
            self.share_mesh();
        }
        self.advance(now);
    }

    fn handle_timeout(&mut self, now: Instant) {
        while let Some((offer, claims)) = self.transit.expire(now) {
            let request = Retake { owner: self.owner.clone(), claims };
            self.effects.push_back(Effect::Retake { offer, request });
        }
        for (node, nudge) in self.nudges.handle_timeout(now) {
            self.effects.push_back(Effect::Send(node, nudge.into()));
        }
        self.query_handlers(now);
        if self.hint_keyed_at.take_if(|at| *at <= now).is_some() {
            self.hint_keyed(now);
        }
        self.review_suspect_routing(now);
        self.exclusions.quarantine.handle_timeout(now, self.router.peers());
        self.drive_quarantine(now);
        if self.exclusions.last_retries.handle_timeout(now) {
            self.claim_loop.poller.changed(None);
        }
        if self.claim_loop.permits.take_check(now) {
            self.release_overdue(now);
        }
        self.claim_loop.affinity.handle_timeout(now);
        if !self.closed && self.claim_loop.poller.handle_timeout(now, &self.roles) {
            self.check_due();
        }
        self.advance(now);
    }

    fn poll_effect(&mut self) -> Option<Effect> {
        self.effects.pop_front().or_else(|| take_batch(&mut self.to_executor).map(Effect::Executor))
    }

    fn poll_timeout(&self) -> Option<Instant> {
        let while_open = [
            self.unserved.next_deadline(),
            self.deque.next_deadline(),
            self.chunk_buffer.poll_timeout(),
            self.claim_loop.poller.poll_timeout(&self.roles),
            self.release_hidden_at,
            self.surplus.poll_timeout(),
        ];
        let always = [
            self.transit.next_deadline(),
            self.nudges.next_deadline(),
            self.placement.runners().next_deadline(),
            self.hint_keyed_at,
            self.exclusions.quarantine.poll_timeout(),
            self.exclusions.suspect_routing.next_deadline(),
            self.exclusions.last_retries.poll_timeout(),
            self.claim_loop.permits.poll_timeout(),
            self.claim_loop.affinity.poll_timeout(),
        ];
        while_open.into_iter().filter(|_| !self.closed).chain(always).flatten().min()
    }
}
