//! Selects the due jobs that a claim takes. The selection is the same for every backend, whatever
//! its indexes.
//!
//! The highest priority comes first. Within a priority, tenants are served round-robin in name
//! order, so a tenant with a million jobs cannot crowd out a tenant with one. Within a tenant, the
//! oldest job comes first. A job whose routing key the claiming node owns may overtake older ones, but
//! only within a [window](ClaimFilter::affinity_window). Affinity never decides between tenants.
//!
//! A *round* serves every tenant once. If a claim is full before the round is over, the next claim
//! resumes the round after the last tenant served. It skips the *late* tenants, whose oldest job
//! became due after the round began. Without this rule, a stream of new tenants with ascending
//! names would keep the round from ending.
//!
//! A job is *reserved* if it has a routing key and its affinity is another node. A claim with a
//! [`Reserve`](super::affinity::Reserve) skips reserved jobs that became due only recently, and
//! takes older ones only as far as the node needs them.
//!
//! To prevent starvation, every eighth claim takes one job of the lowest priority, whatever its
//! affinity. This module skips the tenants that the claiming node reports as being at a limit. The
//! store skips the handlers that are at a limit.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::convert::Infallible;
use std::ops::Bound::{Excluded, Unbounded};
use std::sync::Arc;
use std::time::Duration;

use indexmap::IndexMap;

use super::affinity::{Claimed, ReservedRange, SKIPPED_JOBS_MAX, SKIPPED_TENANTS_MAX};
use super::attempts::Finish;
use super::queues::HandlerQueue;
use crate::fair::{BlockedKinds, ClaimFilter};
use crate::id::{NodeId, Owner, Tenant};
use crate::job::ClaimedJob;
use crate::sort::OrderBy;
use crate::store::bounds::CLAIM_BYTES_MAX;
use crate::store::error::StoreResult;
use crate::store::limits::turns::KeyRounds;
use crate::store::request::Request;

/// The maximum number of waiting tenants that a poll lists, at one index lookup each. If the list
/// is full, the node assumes that some unlisted tenant has no job in the node's deque.
pub const LISTED_TENANTS_MAX: usize = 8;

/// The maximum number of late tenants that are skipped in one search of a handler's jobs. A tenant
/// is late if its jobs became due after the round began. Each skip costs one index lookup. Further
/// late tenants are served, so a million new tenants cannot stall a claim.
pub const LATE_TENANTS_MAX: usize = 256;

/// A large claim may skip this many late tenants for each job that it requests, if that comes to
/// more than [`LATE_TENANTS_MAX`]. New tenants can then keep a round from ending only if they
/// arrive this many times faster than they are served.
pub const LATE_PER_JOB: usize = 16;

/// Returns `true` if a claim of these jobs has reached [`CLAIM_BYTES_MAX`].
pub fn is_heavy(jobs: &[ClaimedJob]) -> bool {
    jobs.iter().map(|job| job.spec.arguments.len()).sum::<usize>() >= CLAIM_BYTES_MAX
}

/// Selects jobs by their affinity.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum AffinityFilter {
    /// Only jobs that have a routing key, and affinity to the claiming node.
    Own,
    /// All jobs.
    Any,
}

/// A due job.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct DueJob {
    /// When the job became due, on the monotonic clock.
    pub due_ms: u64,
    /// The job's sequence number in the store.
    pub seq: u64,
    /// The job's tenant.
    pub tenant: Tenant,
}

/// Ordered access to a store's due jobs. Each call costs about one index lookup, plus a constant
/// per returned job.
pub trait DueJobs {
    /// The store's identifier for a lane: a handler in one queue.
    type Handler: Copy;
    /// The error of a failed lookup.
    type Error;

    /// Returns the highest priority among a lane's due jobs. Only priorities less than `below`
    /// count.
    ///
    /// # Errors
    /// Returns the store's error if the lookup fails.
    fn level(&mut self, of: Self::Handler, below: i16) -> Result<Option<i16>, Self::Error>;

    /// Returns the lowest priority at which a handler has due jobs. If `above` is set, only higher
    /// priorities count.
    ///
    /// # Errors
    /// Returns the store's error if the lookup fails.
    fn lowest(&mut self, of: Self::Handler, above: Option<i16>)
    -> Result<Option<i16>, Self::Error>;

    /// Finds the next tenant after `after`, in name order, with due jobs for this handler and
    /// priority. Returns that tenant's oldest such job.
    ///
    /// # Errors
    /// Returns the store's error if the lookup fails.
    fn head(
        &mut self,
        of: Self::Handler,
        level: i16,
        after: Option<&Tenant>,
    ) -> Result<Option<DueJob>, Self::Error>;

    /// Returns a tenant's oldest `max` due jobs for this handler and priority.
    ///
    /// # Errors
    /// Returns the store's error if the lookup fails.
    fn jobs(
        &mut self,
        affinity: AffinityFilter,
        of: Self::Handler,
        level: i16,
        tenant: &Tenant,
        max: usize,
    ) -> Result<Vec<DueJob>, Self::Error>;

    /// Returns the affinity of a due job, if the job has a routing key and the affinity is another
    /// node.
    ///
    /// # Errors
    /// Returns the store's error if the lookup fails.
    fn reserved_for(&mut self, seq: u64) -> Result<Option<NodeId>, Self::Error>;
}

/// One in this many claims takes a job of the lowest priority, to prevent starvation.
const REVERSE_EVERY: u64 = 8;

/// The round-robin position among tenants, which persists across claims.
#[derive(Clone, Debug, Default)]
pub struct ClaimRotation {
    /// The number of claims that have ended.
    claims: u64,
    /// Whether the current claim has selected jobs. Under mesh-wide limits, a claim may select
    /// several times.
    has_selected: bool,
    /// The unfinished round of each priority.
    rounds: IndexMap<i16, UnfinishedRound>,
    /// The jobs that the last claim found to be reserved for other nodes.
    left: Vec<ReservedRange>,
    /// The unfinished rounds at limit keys.
    pub key_rounds: KeyRounds,
    /// The tenant whose held flows were visited last.
    pub resumed: Option<Tenant>,
}

/// A round among tenants that stopped early because the claim was full.
#[derive(Clone, Debug)]
struct UnfinishedRound {
    /// The tenant that was served last.
    last: Tenant,
    /// When the round began, by the store's monotonic clock.
    began_ms: u64,
}

/// The maximum number of priorities with an unfinished round. Beyond it, all rounds restart.
const ROUNDS_MAX: usize = 256;

impl ClaimRotation {
    /// Selects up to `max` jobs for a claim, and returns their sequence numbers in order.
    ///
    /// `handlers` lists the node's available handlers that have due jobs, each with its highest
    /// priority. `tenants` gives the tenants to skip and the weights of the others. `now_ms` is the
    /// store's monotonic time.
    ///
    /// # Errors
    /// Returns any error from `due`.
    pub fn take<D: DueJobs>(
        &mut self,
        due: &mut D,
        mut handlers: Vec<(D::Handler, i16)>,
        tenants: &ClaimFilter,
        max: usize,
        now_ms: u64,
    ) -> Result<Vec<u64>, D::Error> {
        let is_first = !std::mem::replace(&mut self.has_selected, true);
        let (taken, known, reserved) = (Vec::new(), IndexMap::new(), Reserved::default());
        let mut claim = ClaimSelection { due, tenants, now_ms, taken, known, reserved };
        if max > 0 && is_first && (self.claims + 1).is_multiple_of(REVERSE_EVERY) {
            self.take_last_in_order(&mut claim, &handlers)?;
        }
        while claim.taken.len() < max
            && !claim.reserved.has_enough
            && let Some(priority) = handlers.iter().map(|(_, level)| *level).max()
            && tenants.lowest.is_none_or(|lowest| i32::from(priority) >= lowest)
        {
            let here = handlers.iter().filter(|(_, highest)| *highest == priority);
            let here = here.map(|(handler, _)| *handler).collect();
            let affinities: &[_] = if tenants.affinity_window().is_none() {
                &[AffinityFilter::Any]
            } else {
                &[AffinityFilter::Own, AffinityFilter::Any]
            };
            self.take_level(&mut claim, &Level { priority, handlers: here, affinities }, max)?;
            if claim.taken.len() < max {
                let mut lower = Vec::with_capacity(handlers.len());
                for (handler, highest) in handlers {
                    let next = match highest == priority {
                        true => claim.due.level(handler, priority)?,
                        false => Some(highest),
                    };
                    lower.extend(next.map(|next| (handler, next)));
                }
                handlers = lower;
            }
        }
        let left =
            claim.reserved.oldest_ms.into_iter().map(|((node, priority, tenant), due_ms)| {
                let due_for = Duration::from_millis(now_ms.saturating_sub(due_ms));
                ReservedRange { node, priority, tenant, due_for }
            });
        self.left = left.collect();
        Ok(claim.taken)
    }

    /// Ends a claim, and returns the jobs that it found to be reserved for other nodes.
    pub fn end_claim(&mut self) -> Vec<ReservedRange> {
        (self.claims, self.has_selected) = (self.claims + 1, false);
        std::mem::take(&mut self.left)
    }

    /// Makes the next claim continue the round of `priority` after `tenant`.
    pub fn resume_after(&mut self, priority: i16, tenant: &Tenant, now_ms: u64) {
        let began_ms = self.rounds.get(&priority).map_or(now_ms, |round| round.began_ms);
        if self.rounds.len() >= ROUNDS_MAX {
            self.rounds.clear();
        }
        self.rounds.insert(priority, UnfinishedRound { last: tenant.clone(), began_ms });
    }

    /// Takes jobs of one priority until the claim has `max`.
    fn take_level<D: DueJobs>(
        &mut self,
        claim: &mut ClaimSelection<'_, D>,
        level: &Level<D::Handler>,
        max: usize,
    ) -> Result<(), D::Error> {
        let mut resumed = self.rounds.swap_remove(&level.priority);
        while claim.taken.len() < max {
            let room = max - claim.taken.len();
            let tenants = claim.tenants(level, resumed.as_ref(), room)?;
            // Take as many whole new rounds as would fill the claim if every tenant had enough
            // jobs.
            let weights: usize = tenants.keys().map(|tenant| claim.tenants.weight(tenant)).sum();
            let rounds = if resumed.is_some() { 1 } else { room.div_ceil(weights.max(1)) };
            let is_alone = resumed.is_none() && tenants.len() == 1 && level.affinities.len() > 1;
            let (last, has_more) = claim.take_rounds(level, &tenants, rounds, room, is_alone)?;
            if claim.reserved.has_enough {
                return Ok(());
            }
            let is_full = claim.taken.len() == max;
            resumed = match (resumed, last) {
                (Some(round), last) => last.map(|last| UnfinishedRound { last, ..round }),
                (None, Some(last)) if is_full => {
                    let is_over = tenants.len() < room && tenants.keys().next_back() == Some(&last);
                    (!is_over).then_some(UnfinishedRound { last, began_ms: claim.now_ms })
                }
                (None, Some(_)) if has_more => None,
                (None, _) => return Ok(()),
            };
        }
        if let Some(round) = resumed {
            if self.rounds.len() >= ROUNDS_MAX {
                self.rounds.clear();
            }
            self.rounds.insert(level.priority, round);
        }
        Ok(())
    }

    /// Takes the oldest job of the lowest priority, whatever its affinity. This prevents the
    /// starvation of low priorities, and of jobs whose preferred node has left.
    fn take_last_in_order<D: DueJobs>(
        &mut self,
        claim: &mut ClaimSelection<'_, D>,
        handlers: &[(D::Handler, i16)],
    ) -> Result<(), D::Error> {
        let mut above = None;
        while claim.taken.is_empty() {
            let mut lowest = Vec::with_capacity(handlers.len());
            for (handler, _) in handlers {
                lowest.extend(claim.due.lowest(*handler, above)?.map(|level| (level, *handler)));
            }
            let Some(priority) = lowest.iter().map(|(level, _)| *level).min() else { break };
            let here = lowest.iter().filter(|(lowest, _)| *lowest == priority);
            let handlers = here.map(|(_, handler)| *handler).collect();
            self.take_level(
                claim,
                &Level { priority, handlers, affinities: &[AffinityFilter::Any] },
                1,
            )?;
            above = Some(priority);
        }
        Ok(())
    }
}

/// The due jobs of one priority.
struct Level<H> {
    priority: i16,
    handlers: Vec<H>,
    /// The order in which a tenant's jobs are searched.
    affinities: &'static [AffinityFilter],
}

/// Tenants, each with the handlers of its due jobs.
type WaitingTenants<H> = BTreeMap<Tenant, Vec<H>>;

/// A claim in progress.
struct ClaimSelection<'a, D> {
    due: &'a mut D,
    /// The tenants that are skipped, and the weights of the others.
    tenants: &'a ClaimFilter,
    now_ms: u64,
    taken: Vec<u64>,
    /// The taken jobs by tenant. The store still lists them as due.
    known: IndexMap<Tenant, HashSet<u64>>,
    reserved: Reserved,
}

/// The jobs that a claim has found to be reserved for other nodes.
#[derive(Default)]
struct Reserved {
    /// The due time of each reserved job, by sequence number.
    due_ms: BTreeMap<u64, u64>,
    /// The earliest due time, by affinity, priority and tenant.
    oldest_ms: BTreeMap<(NodeId, i16, Tenant), u64>,
    /// The tenants that were skipped because the claim could take none of their jobs.
    skipped: BTreeSet<Tenant>,
    /// Whether the claim has ended because the node needs no more reserved jobs.
    has_enough: bool,
}

impl<D: DueJobs> ClaimSelection<'_, D> {
    /// Finds up to `max` waiting tenants per handler, either from the start or in the rest of the
    /// `resumed` round.
    fn tenants(
        &mut self,
        level: &Level<D::Handler>,
        resumed: Option<&UnfinishedRound>,
        max: usize,
    ) -> Result<WaitingTenants<D::Handler>, D::Error> {
        let mut waiting = WaitingTenants::new();
        for &handler in &level.handlers {
            let mut after = resumed.map(|round| round.last.clone());
            let (mut found, mut late) = (0, 0);
            while found < max
                && let Some(head) = self.due.head(handler, level.priority, after.as_ref())?
            {
                let tenant = after.insert(head.tenant);
                if self.tenants.tenants.contains(tenant) {
                    continue;
                }
                let is_known = self.known.contains_key(tenant);
                if (is_known
                    || self.tenants.suspects
                    || self.is_skipped(level, tenant, head.seq, head.due_ms)?)
                    && self.jobs(AffinityFilter::Any, &[handler], level, tenant, 1)?.is_empty()
                {
                    if !is_known {
                        self.reserved.skipped.insert(tenant.clone());
                    }
                    continue;
                }
                let is_late = resumed.is_some_and(|round| head.due_ms > round.began_ms);
                if is_late && late < LATE_TENANTS_MAX.max(LATE_PER_JOB * max) {
                    late += 1;
                } else {
                    found += 1;
                    waiting.entry(tenant.clone()).or_default().push(handler);
                }
            }
        }
        Ok(waiting)
    }

    /// Takes up to `room` jobs in `rounds` rounds. Returns the tenant of the last job, and whether
    /// any tenant may have more jobs. `is_alone` means that only one tenant is waiting.
    fn take_rounds(
        &mut self,
        level: &Level<D::Handler>,
        tenants: &WaitingTenants<D::Handler>,
        rounds: usize,
        room: usize,
        is_alone: bool,
    ) -> Result<(Option<Tenant>, bool), D::Error> {
        let (mut rotation, mut has_more) = (Vec::new(), false);
        for (tenant, handlers) in tenants.iter().take(room) {
            let weight = self.tenants.weight(tenant);
            let quota = (rounds * weight).min(room);
            let mut seqs = Vec::new();
            for &affinity in level.affinities {
                if seqs.len() < quota {
                    let own: HashSet<u64> = seqs.iter().copied().collect();
                    let jobs = self.jobs(affinity, handlers, level, tenant, quota)?;
                    seqs.extend(jobs.iter().map(|job| job.seq).filter(|seq| !own.contains(seq)));
                }
            }
            seqs.truncate(quota);
            has_more |= seqs.len() == quota;
            rotation
                .extend(seqs.into_iter().enumerate().map(|(nth, seq)| (nth / weight, tenant, seq)));
        }
        rotation.order_by_key(|(round, ..)| *round);
        rotation.truncate(room);
        if let Some(reserve) = self.tenants.reserve.filter(|_| is_alone) {
            while self.taken.len() + rotation.len() > reserve.need
                && rotation.pop_if(|(.., seq)| self.reserved.due_ms.contains_key(seq)).is_some()
            {
                self.reserved.has_enough = true;
            }
        }
        let is_full = rotation.len() == room;
        for &(_, tenant, seq) in &rotation {
            self.taken.push(seq);
            // `known` is needed only if this claim searches again. Once `room` is used up, the
            // claim searches again in only one case: it has just taken the single lowest-priority
            // job that prevents starvation.
            if !is_full || room == 1 {
                self.known.entry(tenant.clone()).or_default().insert(seq);
            }
        }
        Ok((rotation.last().map(|&(_, tenant, _)| tenant.clone()), has_more))
    }

    /// Records a job if it is reserved for another node. Returns `true` if the job is reserved and
    /// became due too recently for this node to take it.
    fn is_skipped(
        &mut self,
        level: &Level<D::Handler>,
        tenant: &Tenant,
        seq: u64,
        due_ms: u64,
    ) -> Result<bool, D::Error> {
        let Some(reserve) = self.tenants.reserve else { return Ok(false) };
        if !self.reserved.due_ms.contains_key(&seq) {
            let Some(node) = self.due.reserved_for(seq)? else { return Ok(false) };
            self.reserved.due_ms.insert(seq, due_ms);
            let range = (node, level.priority, tenant.clone());
            let oldest_ms = self.reserved.oldest_ms.entry(range).or_insert(due_ms);
            *oldest_ms = due_ms.min(*oldest_ms);
        }
        let age = Duration::from_millis(self.now_ms.saturating_sub(self.reserved.due_ms[&seq]));
        Ok(age < reserve.age && self.reserved.skipped.len() < SKIPPED_TENANTS_MAX)
    }

    /// Returns up to `max` of a tenant's oldest jobs that the claim may take and has not taken yet.
    fn jobs(
        &mut self,
        affinity: AffinityFilter,
        handlers: &[D::Handler],
        level: &Level<D::Handler>,
        tenant: &Tenant,
        max: usize,
    ) -> Result<Vec<DueJob>, D::Error> {
        if let (AffinityFilter::Own, Some(window)) = (affinity, self.tenants.affinity_window()) {
            let mut own = self.oldest(affinity, handlers, level, tenant, max)?;
            if !own.is_empty()
                && let Some(first) =
                    self.oldest(AffinityFilter::Any, handlers, level, tenant, 1)?.pop()
            {
                own.retain(|job| Duration::from_millis(job.due_ms - first.due_ms) <= window);
            }
            return Ok(own);
        }
        if self.tenants.reserve.is_none() {
            return self.oldest(affinity, handlers, level, tenant, max);
        }
        let mut jobs = Vec::new();
        for window in [max, max + SKIPPED_JOBS_MAX] {
            let oldest = self.oldest(affinity, handlers, level, tenant, window)?;
            let is_all = oldest.len() < window;
            jobs.clear();
            for job in oldest {
                if jobs.len() < max && !self.is_skipped(level, tenant, job.seq, job.due_ms)? {
                    jobs.push(job);
                }
            }
            if is_all || jobs.len() == max {
                break;
            }
        }
        Ok(jobs)
    }

    /// Returns up to `max` of a tenant's oldest jobs that are not taken yet.
    fn oldest(
        &mut self,
        affinity: AffinityFilter,
        handlers: &[D::Handler],
        level: &Level<D::Handler>,
        tenant: &Tenant,
        max: usize,
    ) -> Result<Vec<DueJob>, D::Error> {
        let known = self.known.get(tenant);
        let asked = max + known.map_or(0, HashSet::len);
        let mut jobs = Vec::new();
        for &handler in handlers {
            jobs.extend(self.due.jobs(affinity, handler, level.priority, tenant, asked)?);
        }
        jobs.retain(|job| known.is_none_or(|known| !known.contains(&job.seq)));
        jobs.order_by(Ord::cmp);
        jobs.truncate(max);
        Ok(jobs)
    }
}

/// An in-memory view of one node's due jobs, for [`ClaimRotation::take`].
#[derive(Clone, Copy, Debug)]
pub(crate) struct InMemory<'a> {
    pub(crate) own: &'a BTreeMap<(NodeId, HandlerQueue), DueSet>,
    pub(crate) any: &'a BTreeMap<HandlerQueue, DueSet>,
    /// The affinity of each job that has a routing key.
    pub(crate) keyed: &'a IndexMap<u64, NodeId>,
    pub(crate) node: &'a NodeId,
    /// The tenant and handler pairs whose jobs are excluded.
    pub(crate) except: &'a BlockedKinds,
    /// The sequence numbers of individually excluded jobs.
    pub(crate) skipped: &'a BTreeSet<u64>,
}

impl<'a> InMemory<'a> {
    fn excludes(&self, tenant: &Tenant, of: &HandlerQueue) -> bool {
        !self.except.is_empty() && self.except.contains(&(tenant.clone(), of.handler.clone()))
    }

    fn of(&self, affinity: AffinityFilter, of: &HandlerQueue) -> Option<&'a DueSet> {
        match affinity {
            AffinityFilter::Own => self.own.get(&(self.node.clone(), of.clone())),
            AffinityFilter::Any => self.any.get(of),
        }
    }
}

impl<'a> DueJobs for InMemory<'a> {
    type Handler = &'a HandlerQueue;
    type Error = Infallible;

    fn level(&mut self, of: &'a HandlerQueue, below: i16) -> Result<Option<i16>, Infallible> {
        Ok(self.of(AffinityFilter::Any, of).and_then(|due| due.level(below)))
    }

    fn lowest(
        &mut self,
        of: &'a HandlerQueue,
        above: Option<i16>,
    ) -> Result<Option<i16>, Infallible> {
        Ok(self.of(AffinityFilter::Any, of).and_then(|due| due.lowest(above)))
    }

    fn head(
        &mut self,
        of: &'a HandlerQueue,
        level: i16,
        after: Option<&Tenant>,
    ) -> Result<Option<DueJob>, Infallible> {
        let Some(due) = self.of(AffinityFilter::Any, of) else { return Ok(None) };
        let mut heads = due.heads(level, after);
        Ok(heads.find(|head| !self.excludes(&head.tenant, of)))
    }

    fn jobs(
        &mut self,
        affinity: AffinityFilter,
        of: &'a HandlerQueue,
        level: i16,
        tenant: &Tenant,
        max: usize,
    ) -> Result<Vec<DueJob>, Infallible> {
        let due = self.of(affinity, of).filter(|_| !self.excludes(tenant, of));
        Ok(due.map(|due| due.jobs(level, tenant, max, self.skipped)).unwrap_or_default())
    }

    fn reserved_for(&mut self, seq: u64) -> Result<Option<NodeId>, Infallible> {
        Ok(self.keyed.get(&seq).filter(|node| *node != self.node).cloned())
    }
}

/// The due jobs of one lane, ordered by priority, then tenant, then age.
#[derive(Clone, Debug, Default)]
pub struct DueSet {
    levels: BTreeMap<i16, BTreeMap<Tenant, BTreeSet<(u64, u64)>>>,
    len: usize,
}

impl DueSet {
    /// Returns the number of jobs.
    pub fn len(&self) -> usize {
        self.len
    }

    /// Returns `true` if the set has no jobs.
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Adds a job.
    pub fn insert(&mut self, priority: i16, DueJob { due_ms, seq, tenant }: DueJob) {
        let jobs = self.levels.entry(priority).or_default().entry(tenant).or_default();
        self.len += usize::from(jobs.insert((due_ms, seq)));
    }

    /// Removes a job.
    pub fn remove(&mut self, priority: i16, job: &DueJob) {
        let Some(level) = self.levels.get_mut(&priority) else { return };
        let Some(jobs) = level.get_mut(&job.tenant) else { return };
        self.len -= usize::from(jobs.remove(&(job.due_ms, job.seq)));
        if jobs.is_empty() {
            level.remove(&job.tenant);
        }
        if level.is_empty() {
            self.levels.remove(&priority);
        }
    }

    /// Returns the highest priority.
    pub fn highest(&self) -> Option<i16> {
        self.levels.keys().next_back().copied()
    }

    /// Returns the highest priority below `below`.
    pub fn level(&self, below: i16) -> Option<i16> {
        self.levels.range(..below).next_back().map(|(level, _)| *level)
    }

    /// Returns the lowest priority, like [`DueJobs::lowest`].
    pub fn lowest(&self, above: Option<i16>) -> Option<i16> {
        let from = above.map_or(Unbounded, Excluded);
        self.levels.range((from, Unbounded)).next().map(|(level, _)| *level)
    }

    /// Iterates over the `(due time, seq)` sets of each priority and tenant, lowest priority first.
    pub fn lines(&self) -> impl Iterator<Item = &BTreeSet<(u64, u64)>> {
        self.levels.values().flat_map(BTreeMap::values)
    }

    /// Iterates over the oldest job of each tenant after `after`, by name.
    pub fn heads(&self, level: i16, after: Option<&Tenant>) -> impl Iterator<Item = DueJob> {
        let from = after.map_or(Unbounded, Excluded);
        let tenants = self.levels.get(&level).map(|all| all.range::<Tenant, _>((from, Unbounded)));
        tenants.into_iter().flatten().filter_map(|(tenant, jobs)| {
            let &(due_ms, seq) = jobs.first()?;
            Some(DueJob { due_ms, seq, tenant: tenant.clone() })
        })
    }

    /// Returns jobs like [`DueJobs::jobs`], except those in `skipped`.
    pub fn jobs(
        &self,
        level: i16,
        tenant: &Tenant,
        max: usize,
        skipped: &BTreeSet<u64>,
    ) -> Vec<DueJob> {
        let jobs = self.levels.get(&level).and_then(|tenants| tenants.get(tenant));
        let job = |&(due_ms, seq): &(u64, u64)| DueJob { due_ms, seq, tenant: tenant.clone() };
        jobs.into_iter()
            .flatten()
            .filter(|(_, seq)| !skipped.contains(seq))
            .take(max)
            .map(job)
            .collect()
    }
}

/// A [`ClaimDue`] whose response also lists the jobs that it found reserved for other nodes.
#[derive(Clone, Debug)]
pub struct ClaimAndReport(pub ClaimDue);

impl Request for ClaimAndReport {
    type Response = Claimed;
}

/// A [`Finish`] and then a [`ClaimAndReport`] in one commit, so that the claim can start jobs that
/// were waiting for the finished jobs.
#[derive(Clone, Debug)]
pub struct FinishAndClaim(pub Finish, pub ClaimAndReport);

impl Request for FinishAndClaim {
    /// The responses to the two parts. An error for the whole request may come from either part.
    type Response = (StoreResult<Vec<bool>>, StoreResult<Claimed>);
}

/// Claims due jobs of the handlers that the owner has registered.
///
/// Like [`Renew`](crate::store::nodes::leases::Renew), the request first cancels all [expired](crate::job::Terms::expires) jobs, even
/// claimed ones. It also queues these handlers' scheduled and failed jobs that have become due.
///
/// The highest priority goes first. Within a priority, tenants are served round-robin. Within a
/// tenant, jobs go by due time, except that the owner's own keys go first within a
/// [window](ClaimFilter::affinity_window). Jobs blocked by a
/// [mesh-wide limit](crate::store::limits::gates) are skipped. The claim ends once it [`is_heavy`].
///
/// Jobs of other handlers or of [paused](crate::store::SetPaused) queues add no cost, however many there
/// are. An excluded tenant costs one lookup per priority and handler.
///
/// Fails with [`LeaseLost`](crate::store::StoreError::LeaseLost) if the owner's lease is gone.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClaimDue {
    /// The claiming node.
    pub owner: Owner,
    /// The maximum number of jobs to claim, capped at [`CLAIM_MAX`](crate::store::bounds::CLAIM_MAX).
    pub max: usize,
    /// How many of the first claimed jobs to also start, as by a [`Start`](super::attempts::Start). Jobs that
    /// [may not start](ClaimFilter::may_start) are only claimed. The response marks the started jobs.
    pub start: usize,
    /// The jobs to exclude.
    pub except: Arc<ClaimFilter>,
}

impl Request for ClaimDue {
    type Response = Vec<ClaimedJob>;
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::id::HandlerName;

    fn tenant(name: &str) -> Tenant {
        Tenant::new(name).unwrap()
    }

    /// The due jobs of one handler, with affinity to node "a" or to other nodes.
    struct Due {
        own: BTreeMap<(NodeId, HandlerQueue), DueSet>,
        any: BTreeMap<HandlerQueue, DueSet>,
        node: NodeId,
        handler: HandlerQueue,
        now_ms: u64,
    }

    impl Due {
        fn new(jobs: &[(u64, &str, i16, bool)]) -> Self {
            let node = NodeId::new("a").unwrap();
            let handler = HandlerQueue { handler: HandlerName::new("h").unwrap(), queue: None };
            let (own, any) = (BTreeMap::new(), BTreeMap::new());
            let mut due = Self { own, any, node, handler, now_ms: u64::MAX };
            for &(seq, name, priority, is_own) in jobs {
                let job = DueJob { due_ms: seq, seq, tenant: tenant(name) };
                due.any.entry(due.handler.clone()).or_default().insert(priority, job.clone());
                if is_own {
                    let of = (due.node.clone(), due.handler.clone());
                    due.own.entry(of).or_default().insert(priority, job);
                }
            }
            due
        }

        fn take(&self, rotation: &mut ClaimRotation, max: usize) -> Vec<u64> {
            self.take_except(rotation, &[], max)
        }

        fn take_except(
            &self,
            rotation: &mut ClaimRotation,
            except: &[&str],
            max: usize,
        ) -> Vec<u64> {
            let tenants = except.iter().map(|name| tenant(name)).collect();
            let except = ClaimFilter { tenants, ..ClaimFilter::default() };
            let none = BlockedKinds::new();
            let (own, any, node) = (&self.own, &self.any, &self.node);
            let (keyed, skipped) = (&IndexMap::new(), &BTreeSet::new());
            let mut due = InMemory { own, any, keyed, node, except: &none, skipped };
            let highest = self.any.get(&self.handler).and_then(DueSet::highest);
            let handlers = highest.map(|highest| (&self.handler, highest));
            let handlers = handlers.into_iter().collect();
            let Ok(taken) = rotation.take(&mut due, handlers, &except, max, self.now_ms);
            rotation.end_claim();
            taken
        }
    }

    #[test]
    fn claim_orders_by_priority_then_tenant_rotation_then_affinity() {
        let jobs = [
            (1, "loud", 0, true),
            (2, "loud", 0, true),
            (3, "loud", 0, true),
            (4, "quiet", 0, false),
            (5, "loud", 0, false),
            (6, "loud", 9, false),
        ];
        let due = Due::new(&jobs);
        let mut rotation = ClaimRotation::default();
        assert_eq!(due.take(&mut rotation, 4), [6, 1, 4, 2]);
        assert_eq!(due.take(&mut ClaimRotation::default(), 9), [6, 1, 4, 2, 3, 5]);
        assert_eq!(due.take(&mut ClaimRotation::default(), 0), [0; 0]);
        // Tenants also alternate if each claim takes only one job.
        let due = Due::new(&jobs[..4]);
        let mut rotation = ClaimRotation::default();
        let first: Vec<_> = (0..4).flat_map(|_| due.take(&mut rotation, 1)).collect();
        assert_eq!(first, [1, 4, 1, 4], "nothing is taken away here");
    }

    #[test]
    fn every_eighth_claim_takes_one_job_of_the_lowest_priority() {
        let due = Due::new(&[(1, "a", 5, true), (2, "a", 5, true), (3, "a", -5, false)]);
        let mut rotation = ClaimRotation::default();
        let taken: Vec<_> = (0..8).map(|_| due.take(&mut rotation, 2)).collect();
        assert!(taken[..7].iter().all(|taken| *taken == [1, 2]));
        assert_eq!(taken[7], [3, 1]);
    }

    #[test]
    fn claim_skips_excluded_tenants_at_every_priority() {
        let jobs = [(1, "a", 9, true), (2, "b", 5, false), (3, "c", 0, true), (4, "a", -9, true)];
        let due = Due::new(&jobs);
        let mut rotation = ClaimRotation::default();
        let taken: Vec<_> = (0..8).map(|_| due.take_except(&mut rotation, &["a"], 1)).collect();
        assert!(taken[..7].iter().all(|taken| *taken == [2]));
        assert_eq!(taken[7], [3], "the lowest that is to be had");
        assert_eq!(due.take_except(&mut rotation, &["a", "c"], 9), [2]);
        assert_eq!(due.take_except(&mut rotation, &["a", "b", "c"], 9), [0; 0]);
    }

    /// Asserts that every `quiet` tenant gets a priority 0 job claimed, although the `urgent`
    /// tenants' jobs go first. Each claim takes `max` jobs, which are replaced at once.
    #[track_caller]
    fn assert_all_are_served(urgent: &[&str], quiet: &[&str], max: usize) {
        let urgent = urgent.iter().map(|name| (*name, 9));
        let jobs = urgent.chain(quiet.iter().flat_map(|name| [(*name, 0); 20]));
        let jobs: Vec<_> = jobs.zip(1u64..).map(|((of, at), seq)| (seq, of, at, true)).collect();
        let (due, mut rotation) = (Due::new(&jobs), ClaimRotation::default());
        let claims = 8 * quiet.len() * quiet.len();
        let served: BTreeSet<&str> = (0..claims)
            .flat_map(|_| due.take(&mut rotation, max))
            .map(|seq| jobs[seq as usize - 1])
            .filter(|(_, _, priority, _)| *priority == 0)
            .map(|(_, of, ..)| of)
            .collect();
        assert_eq!(served, quiet.iter().copied().collect(), "{max} a claim");
    }

    #[test]
    fn no_tenant_starves_behind_urgent_jobs_of_others() {
        for max in [1, 2, 3, 4] {
            // The cases have one urgent job, two urgent jobs, and enough urgent jobs to fill every
            // claim.
            assert_all_are_served(&["x"], &["a", "b", "c", "d"], max);
            assert_all_are_served(&["m", "x"], &["a", "b", "c", "d"], max);
            assert_all_are_served(&["m"; 30], &["a", "b", "n", "z"], max);
        }
    }

    /// Queues one job per millisecond, for each tenant in `names`. Whenever `backlog + max` jobs
    /// are waiting, claims `max` of them. Checks how many jobs are claimed while each tenant waits
    /// to be served.
    fn check_waits(names: &[String], backlog: usize, max: usize) {
        let (mut due, mut rotation) = (Due::new(&[]), ClaimRotation::default());
        let mut queued = BTreeMap::<u64, DueJob>::new();
        // For each waiting tenant, the other tenants that were served since it was last served.
        let mut passed = BTreeMap::<Tenant, Vec<Tenant>>::new();
        for (name, seq) in names.iter().zip(1u64..) {
            let job = DueJob { due_ms: seq, seq, tenant: tenant(name) };
            due.any.entry(due.handler.clone()).or_default().insert(0, job.clone());
            passed.entry(job.tenant.clone()).or_default();
            queued.insert(seq, job);
            due.now_ms = seq;
            if queued.len() < backlog + max {
                continue;
            }
            for seq in due.take(&mut rotation, max) {
                let job = queued.remove(&seq).unwrap();
                due.any.get_mut(&due.handler).unwrap().remove(0, &job);
                passed.remove(&job.tenant);
                for (waiting, others) in &mut passed {
                    others.push(job.tenant.clone());
                    // Another tenant can be served once in the rest of this round, and once earlier
                    // in the next round.
                    let rotation = others.iter().filter(|other| **other == job.tenant).count();
                    assert!(rotation <= 2, "{waiting} waits behind {others:?}");
                    assert!(others.len() <= 2 * (backlog + max), "{waiting}: {others:?}");
                }
                if queued.values().any(|other| other.tenant == job.tenant) {
                    passed.insert(job.tenant, Vec::new());
                }
            }
        }
    }

    #[test]
    fn claim_skips_a_bounded_number_of_tenants_with_reserved_jobs() {
        let names: Vec<_> = (0..3 * SKIPPED_TENANTS_MAX).map(|n| format!("m{n:04}")).collect();
        let jobs = names.iter().zip(0..).map(|(name, seq)| (seq, name.as_str(), 0, false));
        let jobs: Vec<(u64, &str, i16, bool)> = jobs.collect();
        let Due { own, any, node, handler, .. } = &Due::new(&jobs);
        let owner = NodeId::new("b").unwrap();
        let keyed: &IndexMap<_, _> = &jobs.iter().map(|job| (job.0, owner.clone())).collect();
        let (except, skipped) = (&BlockedKinds::new(), &BTreeSet::new());
        let mut due = InMemory { own, any, keyed, node, except, skipped };
        let reserve = Some(crate::fair::Reserve { age: Duration::from_secs(2), need: 2 });
        let limits = ClaimFilter { reserve, ..ClaimFilter::default() };
        let Ok(taken) =
            ClaimRotation::default().take(&mut due, vec![(handler, 0)], &limits, 2, 1_000);
        let first = SKIPPED_TENANTS_MAX as u64;
        assert_eq!(taken, [first, first + 1]);
    }

    #[test]
    fn tenant_rotation_completes_despite_a_flood_of_new_tenants() {
        let names: Vec<_> = (0..3 * LATE_TENANTS_MAX).map(|n| format!("m{n:04}")).collect();
        let late = names.iter().zip(10..).map(|(name, seq)| (seq, name.as_str(), 0, false));
        let due = Due::new(&late.chain([(1, "a", 0, false)]).collect::<Vec<_>>());
        let round = UnfinishedRound { last: tenant("b"), began_ms: 5 };
        let mut rotation =
            ClaimRotation { rounds: [(0, round)].into(), ..ClaimRotation::default() };
        let taken: Vec<_> = (0..3).flat_map(|_| due.take(&mut rotation, 1)).collect();
        let skipped = LATE_TENANTS_MAX as u64;
        assert_eq!(taken, [10 + skipped, 11 + 2 * skipped, 1]);
    }

    proptest! {
        /// Each job belongs to a recurring tenant, or to a new tenant from a series of ascending or
        /// descending names. Random prefixes make each series sort anywhere among the recurring
        /// tenants.
        #[test]
        fn tenant_is_delayed_by_at_most_one_round_whatever_the_other_tenants_are_named(
            sources in prop::collection::vec(("[a-e]", 0u8..3), 1..6),
            arrivals in prop::collection::vec(any::<prop::sample::Index>(), 50..200),
            first in "[a-f]",
            backlog in 1usize..16,
            max in 1usize..8,
        ) {
            let names = arrivals.iter().enumerate().map(|(n, from)| match from.get(&sources) {
                (prefix, 0) => prefix.clone(),
                (prefix, 1) => format!("{prefix}-{n:03}"),
                (prefix, _) => format!("{prefix}-{:03}", 999 - n),
            });
            let mut names: Vec<String> = names.collect();
            names[25] = first;
            check_waits(&names, backlog, max);
        }

        /// A claim takes as many jobs as it can, and none twice. Within a priority, no tenant gets
        /// two more jobs than a tenant that still has jobs waiting.
        #[test]
        fn claim_takes_as_many_jobs_as_it_can_and_shares_them_fairly_among_tenants(
            jobs in prop::collection::vec((0usize..5, -1i16..2, any::<bool>()), 0..60),
            max in 0usize..40,
            claims in 0u64..20,
            except in 0usize..6,
        ) {
            let names = ["a", "b", "c", "d", "e"];
            let except: Vec<&str> = names.get(except).copied().into_iter().collect();
            let jobs: Vec<_> = jobs.into_iter().zip(1u64..).collect();
            let jobs: Vec<_> = jobs
                .into_iter()
                .map(|((of, priority, own), seq)| (seq, names[of], priority, own))
                .collect();
            let rounds = (-1..2).map(|level| (level, UnfinishedRound { last: tenant("c"), began_ms: 60 }));
            let mut rotation = ClaimRotation { claims, rounds: rounds.collect(), ..ClaimRotation::default() };
            let taken = Due::new(&jobs).take_except(&mut rotation, &except, max);
            let jobs: Vec<_> = jobs.into_iter().filter(|(_, of, ..)| !except.contains(of)).collect();
            prop_assert_eq!(taken.len(), max.min(jobs.len()));
            let known: BTreeSet<u64> = taken.iter().copied().collect();
            prop_assert_eq!(known.len(), taken.len());
            let around = u64::from((claims + 1).is_multiple_of(REVERSE_EVERY));
            for priority in -1..2 {
                let of = |name: &str, is_taken: bool| {
                    let of = jobs.iter().filter(|(seq, of, level, _)| {
                        (*of, *level) == (name, priority)
                            && known.contains(seq) == is_taken
                    });
                    of.count() as u64
                };
                for a in names {
                    for b in names {
                        let fair = of(a, false) == 0 || of(b, true) <= of(a, true) + 1 + around;
                        prop_assert!(fair, "{b} beside {a} at {priority}: {taken:?} of {jobs:?}");
                    }
                }
            }
        }
    }
}
