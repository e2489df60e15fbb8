//! Selects the due jobs that a claim takes. The selection is the same for every backend, whatever
//! its indexes.
//!
//! The highest priority comes first. Within a priority, jobs with affinity to the claiming node
//! come before the rest. Within each of these groups, tenants are served round robin, each with its
//! oldest job first, so a tenant with a million jobs cannot crowd out a tenant with one. If there
//! are more tenants than the claim has room for, the next claim continues after the last tenant
//! served.
//!
//! To prevent starvation, every eighth claim takes one job from the opposite end of this order.
//! Tenants that the claiming node reports to be at a limit are skipped here, and the store skips
//! such handlers.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::convert::Infallible;
use std::ops::Bound::{Excluded, Unbounded};

use crate::fair::{AtLimit, HeldUp};
use crate::id::{NodeId, Tenant};
use crate::store::queues::HandlerQueue;

/// Whose jobs are looked at.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Affinity {
    /// Those that the claiming node should run.
    Own,
    /// All.
    Any,
}

/// A due job.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct DueJob {
    /// When it became due, by the steady clock.
    pub due_ms: u64,
    /// Its number in the store.
    pub seq: u64,
    /// Its tenant.
    pub tenant: Tenant,
}

/// The due jobs of a store, in the orders that it keeps. Each call costs about a look-up, and a step for each
/// job that it returns.
pub trait DueJobs {
    /// A handler in one of its queues, as the store names it.
    type Handler: Copy;
    /// Why a look-up fails.
    type Error;

    /// The highest priority below `below` that is due of a handler.
    ///
    /// # Errors
    /// The store's.
    fn level(&mut self, of: Self::Handler, below: i16) -> Result<Option<i16>, Self::Error>;

    /// The lowest priority that is due of a handler; where `above` is given, of those above it.
    ///
    /// # Errors
    /// The store's.
    fn lowest(&mut self, of: Self::Handler, above: Option<i16>)
    -> Result<Option<i16>, Self::Error>;

    /// The first tenant after `after`, by name, with a due job of a handler at a priority.
    ///
    /// # Errors
    /// The store's.
    fn tenant(
        &mut self,
        affinity: Affinity,
        of: Self::Handler,
        level: i16,
        after: Option<&Tenant>,
    ) -> Result<Option<Tenant>, Self::Error>;

    /// The oldest `max` due jobs of a tenant and a handler at a priority.
    ///
    /// # Errors
    /// The store's.
    fn jobs(
        &mut self,
        affinity: Affinity,
        of: Self::Handler,
        level: i16,
        tenant: &Tenant,
        max: usize,
    ) -> Result<Vec<DueJob>, Self::Error>;
}

/// Every claim of this number takes one job from the other end of the order.
const AROUND_EVERY: u64 = 8;

/// Whose turn it is, from claim to claim.
#[derive(Clone, Debug, Default)]
pub struct ClaimTurns {
    claims: u64,
    /// The tenant that was served last, of each priority whose round was cut short.
    last: BTreeMap<(Affinity, i16), Tenant>,
}

/// How many priorities may have a round that was cut short; beyond it all begin again.
const ROUNDS_MAX: usize = 256;

impl ClaimTurns {
    /// The numbers of the up to `max` jobs that a claim takes, in their order. `handlers` are those that the
    /// node runs now and that have due jobs, each with its highest priority; `tenants` says who has none, and
    /// how many jobs each of the others has in a round.
    ///
    /// # Errors
    /// Those of `due`.
    pub fn take<D: DueJobs>(
        &mut self,
        due: &mut D,
        mut handlers: Vec<(D::Handler, i16)>,
        tenants: &AtLimit,
        max: usize,
    ) -> Result<Vec<u64>, D::Error> {
        self.claims += 1;
        let mut taken = Vec::new();
        let mut known = HashSet::new();
        if max > 0 && self.claims.is_multiple_of(AROUND_EVERY) {
            let first = self.last_in_order(due, &handlers, tenants)?;
            taken.extend(first);
            known.extend(first);
        }
        while taken.len() < max
            && let Some(level) = handlers.iter().map(|(_, level)| *level).max()
        {
            let here = handlers.iter().filter(|(_, highest)| *highest == level);
            let here: Vec<D::Handler> = here.map(|(handler, _)| *handler).collect();
            for affinity in [Affinity::Own, Affinity::Any] {
                let room = max - taken.len();
                if room == 0 {
                    break;
                }
                let (handlers, known_jobs) = (&here, &known);
                let level =
                    Level { due, affinity, handlers, level, of: tenants, known: known_jobs };
                let jobs = self.share(level, room)?;
                known.extend(jobs.iter().map(|job| job.seq));
                taken.extend(jobs.into_iter().map(|job| job.seq));
            }
            if taken.len() < max {
                let mut lower = Vec::with_capacity(handlers.len());
                for (handler, highest) in handlers {
                    let next =
                        if highest == level { due.level(handler, level)? } else { Some(highest) };
                    lower.extend(next.map(|next| (handler, next)));
                }
                handlers = lower;
            }
        }
        Ok(taken)
    }

    /// The jobs whose turn it is at a priority.
    fn share<D: DueJobs>(
        &mut self,
        mut level: Level<'_, D>,
        room: usize,
    ) -> Result<Vec<DueJob>, D::Error> {
        let round = (level.affinity, level.level);
        let jobs = level.share(room, self.last.get(&round))?;
        match jobs.last() {
            Some(last) if jobs.len() == room => {
                if self.last.len() >= ROUNDS_MAX && !self.last.contains_key(&round) {
                    self.last.clear();
                }
                self.last.insert(round, last.tenant.clone());
            }
            // Every tenant has been served, so the next round may begin with the first.
            Some(_) => drop(self.last.remove(&round)),
            None => {}
        }
        Ok(jobs)
    }

    /// The oldest job of the lowest priority, whatever its affinity: so none waits for as long as there are
    /// others before it, be it urgent ones, or a node's own beside those of one that has left.
    fn last_in_order<D: DueJobs>(
        &mut self,
        due: &mut D,
        handlers: &[(D::Handler, i16)],
        of: &AtLimit,
    ) -> Result<Option<u64>, D::Error> {
        let (affinity, known, mut above) = (Affinity::Any, &HashSet::new(), None);
        loop {
            let mut lowest = Vec::with_capacity(handlers.len());
            for (handler, _) in handlers {
                lowest.extend(due.lowest(*handler, above)?.map(|level| (level, *handler)));
            }
            let Some(level) = lowest.iter().map(|(level, _)| *level).min() else { return Ok(None) };
            let here = lowest.iter().filter(|(lowest, _)| *lowest == level);
            let here: Vec<D::Handler> = here.map(|(_, handler)| *handler).collect();
            let of_level = Level { due, affinity, handlers: &here, level, of, known };
            if let Some(job) = self.share(of_level, 1)?.first() {
                return Ok(Some(job.seq));
            }
            above = Some(level);
        }
    }
}

/// The due jobs of one priority.
struct Level<'a, D: DueJobs> {
    due: &'a mut D,
    affinity: Affinity,
    handlers: &'a [D::Handler],
    level: i16,
    /// Tenants that are passed by, and the weights of the others.
    of: &'a AtLimit,
    /// Jobs that are taken already.
    known: &'a HashSet<u64>,
}

impl<D: DueJobs> Level<'_, D> {
    /// Up to `room` jobs, in turns of the tenants after `last`, as many in each as a tenant's weight.
    fn share(&mut self, room: usize, last: Option<&Tenant>) -> Result<Vec<DueJob>, D::Error> {
        // Some may have nothing left but what is taken.
        let tenants = self.tenants(room + self.known.len(), last)?;
        let weights: Vec<usize> = tenants.iter().map(|tenant| self.of.weight(tenant)).collect();
        // As many rounds as fill the room if all have enough; more, where some have less.
        let mut rounds = room.div_ceil(weights.iter().sum::<usize>().max(1));
        let jobs = loop {
            let mut jobs = Vec::with_capacity(tenants.len());
            let mut is_all = true;
            for (tenant, weight) in tenants.iter().zip(&weights) {
                let most = (rounds * weight).min(room);
                jobs.push(self.of_tenant(tenant, most)?);
                is_all &= jobs.last().is_some_and(|jobs| jobs.len() < most);
            }
            let found: usize = jobs.iter().map(Vec::len).sum();
            if found >= room || rounds >= room || is_all {
                break jobs;
            }
            rounds = (2 * rounds).min(room);
        };
        let mut jobs: Vec<_> = jobs.into_iter().map(Vec::into_iter).collect();
        let mut shared = Vec::new();
        while shared.len() < room {
            let before = shared.len();
            for (jobs, weight) in jobs.iter_mut().zip(&weights) {
                shared.extend(jobs.by_ref().take(*weight));
            }
            if shared.len() == before {
                break;
            }
        }
        shared.truncate(room);
        Ok(shared)
    }

    /// Up to `max` tenants: those after `last` by name, then around.
    fn tenants(&mut self, max: usize, last: Option<&Tenant>) -> Result<Vec<Tenant>, D::Error> {
        let mut found = BTreeSet::new();
        for &handler in self.handlers {
            let mut after = last.cloned();
            let mut is_around = last.is_none();
            let mut left = max;
            while left > 0 {
                let next = self.due.tenant(self.affinity, handler, self.level, after.as_ref())?;
                let next = match next {
                    None if !is_around => {
                        is_around = true;
                        self.due.tenant(self.affinity, handler, self.level, None)?
                    }
                    next => next,
                };
                let Some(next) = next else { break };
                if is_around && last.is_some_and(|last| next > *last) {
                    break;
                }
                if !self.of.tenants.contains(&next) {
                    found.insert((is_around, next.clone()));
                    left -= 1;
                }
                after = Some(next);
            }
        }
        Ok(found.into_iter().map(|(_, tenant)| tenant).take(max).collect())
    }

    /// The oldest jobs of a tenant that are not taken yet.
    fn of_tenant(&mut self, tenant: &Tenant, max: usize) -> Result<Vec<DueJob>, D::Error> {
        let mut jobs = Vec::new();
        for &handler in self.handlers {
            let asked = max + self.known.len();
            jobs.extend(self.due.jobs(self.affinity, handler, self.level, tenant, asked)?);
        }
        jobs.retain(|job| !self.known.contains(&job.seq));
        jobs.sort_unstable();
        jobs.truncate(max);
        Ok(jobs)
    }
}

/// The due jobs of one node's handlers in memory, as [`ClaimTurns::take`] looks at them.
#[derive(Clone, Copy, Debug)]
pub(super) struct InMemory<'a> {
    pub(super) own: &'a BTreeMap<(NodeId, HandlerQueue), DueSet>,
    pub(super) any: &'a BTreeMap<HandlerQueue, DueSet>,
    pub(super) node: &'a NodeId,
    /// Handlers of one tenant each, whose jobs are left out.
    pub(super) except: &'a HeldUp,
    /// The numbers of single jobs that are left out.
    pub(super) skipped: &'a BTreeSet<u64>,
}

impl<'a> InMemory<'a> {
    fn leaves_out(&self, tenant: &Tenant, of: &HandlerQueue) -> bool {
        !self.except.is_empty() && self.except.contains(&(tenant.clone(), of.handler.clone()))
    }

    fn of(&self, affinity: Affinity, of: &HandlerQueue) -> Option<&'a DueSet> {
        match affinity {
            Affinity::Own => self.own.get(&(self.node.clone(), of.clone())),
            Affinity::Any => self.any.get(of),
        }
    }
}

impl<'a> DueJobs for InMemory<'a> {
    type Handler = &'a HandlerQueue;
    type Error = Infallible;

    fn level(&mut self, of: &'a HandlerQueue, below: i16) -> Result<Option<i16>, Infallible> {
        Ok(self.of(Affinity::Any, of).and_then(|due| due.level(below)))
    }

    fn lowest(
        &mut self,
        of: &'a HandlerQueue,
        above: Option<i16>,
    ) -> Result<Option<i16>, Infallible> {
        Ok(self.of(Affinity::Any, of).and_then(|due| due.lowest(above)))
    }

    fn tenant(
        &mut self,
        affinity: Affinity,
        of: &'a HandlerQueue,
        level: i16,
        after: Option<&Tenant>,
    ) -> Result<Option<Tenant>, Infallible> {
        let Some(due) = self.of(affinity, of) else { return Ok(None) };
        let mut next = due.tenant(level, after);
        while next.as_ref().is_some_and(|tenant| self.leaves_out(tenant, of)) {
            next = due.tenant(level, next.as_ref());
        }
        Ok(next)
    }

    fn jobs(
        &mut self,
        affinity: Affinity,
        of: &'a HandlerQueue,
        level: i16,
        tenant: &Tenant,
        max: usize,
    ) -> Result<Vec<DueJob>, Infallible> {
        let due = self.of(affinity, of).filter(|_| !self.leaves_out(tenant, of));
        Ok(due.map(|due| due.jobs(level, tenant, max, self.skipped)).unwrap_or_default())
    }
}

/// Due jobs of a handler in memory: by priority, then by tenant, then by age.
#[derive(Clone, Debug, Default)]
pub struct DueSet {
    levels: BTreeMap<i16, BTreeMap<Tenant, BTreeSet<(u64, u64)>>>,
    len: usize,
}

impl DueSet {
    /// Jobs in it.
    pub fn len(&self) -> usize {
        self.len
    }

    /// Whether there are none.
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

    /// The highest priority.
    pub fn highest(&self) -> Option<i16> {
        self.levels.keys().next_back().copied()
    }

    /// The highest priority below this one.
    pub fn level(&self, below: i16) -> Option<i16> {
        self.levels.range(..below).next_back().map(|(level, _)| *level)
    }

    /// As [`DueJobs::lowest`].
    pub fn lowest(&self, above: Option<i16>) -> Option<i16> {
        let from = above.map_or(Unbounded, Excluded);
        self.levels.range((from, Unbounded)).next().map(|(level, _)| *level)
    }

    /// As [`DueJobs::tenant`].
    pub fn tenant(&self, level: i16, after: Option<&Tenant>) -> Option<Tenant> {
        let tenants = self.levels.get(&level)?;
        let from = after.map_or(Unbounded, Excluded);
        tenants.range::<Tenant, _>((from, Unbounded)).next().map(|(tenant, _)| tenant.clone())
    }

    /// As [`DueJobs::jobs`], without the jobs whose numbers are `skipped`.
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

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::id::HandlerName;

    fn tenant(name: &str) -> Tenant {
        Tenant::new(name).unwrap()
    }

    /// Due jobs of one handler, of the node "a" and of others.
    struct Due {
        own: BTreeMap<(NodeId, HandlerQueue), DueSet>,
        any: BTreeMap<HandlerQueue, DueSet>,
        node: NodeId,
        handler: HandlerQueue,
    }

    impl Due {
        fn new(jobs: &[(u64, &str, i16, bool)]) -> Self {
            let node = NodeId::new("a").unwrap();
            let handler = HandlerQueue { handler: HandlerName::new("h").unwrap(), queue: None };
            let mut due = Self { own: BTreeMap::new(), any: BTreeMap::new(), node, handler };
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

        fn take(&self, turns: &mut ClaimTurns, max: usize) -> Vec<u64> {
            self.take_except(turns, &[], max)
        }

        fn take_except(&self, turns: &mut ClaimTurns, except: &[&str], max: usize) -> Vec<u64> {
            let tenants = except.iter().map(|name| tenant(name)).collect();
            let except = AtLimit { tenants, ..AtLimit::default() };
            let none = HeldUp::new();
            let (own, any, node) = (&self.own, &self.any, &self.node);
            let mut due = InMemory { own, any, node, except: &none, skipped: &BTreeSet::new() };
            let highest = self.any.get(&self.handler).and_then(DueSet::highest);
            let handlers = highest.map(|highest| (&self.handler, highest));
            let Ok(taken) = turns.take(&mut due, handlers.into_iter().collect(), &except, max);
            taken
        }
    }

    #[test]
    fn a_claim_takes_urgent_jobs_first_then_own_ones_and_a_job_of_each_tenant_in_turn() {
        let jobs = [
            (1, "loud", 0, true),
            (2, "loud", 0, true),
            (3, "loud", 0, true),
            (4, "quiet", 0, true),
            (5, "loud", 0, false),
            (6, "loud", 9, false),
        ];
        let due = Due::new(&jobs);
        let mut turns = ClaimTurns::default();
        assert_eq!(due.take(&mut turns, 4), [6, 1, 4, 2]);
        assert_eq!(due.take(&mut ClaimTurns::default(), 9), [6, 1, 4, 2, 3, 5]);
        assert_eq!(due.take(&mut ClaimTurns::default(), 0), [0; 0]);
        // One at a time they have their turns too.
        let due = Due::new(&jobs[..4]);
        let mut turns = ClaimTurns::default();
        let first: Vec<_> = (0..4).flat_map(|_| due.take(&mut turns, 1)).collect();
        assert_eq!(first, [1, 4, 1, 4], "nothing is taken away here");
    }

    #[test]
    fn every_eighth_claim_takes_one_from_the_other_end() {
        let due = Due::new(&[(1, "a", 5, true), (2, "a", 5, true), (3, "a", -5, false)]);
        let mut turns = ClaimTurns::default();
        let taken: Vec<_> = (0..8).map(|_| due.take(&mut turns, 2)).collect();
        assert!(taken[..7].iter().all(|taken| *taken == [1, 2]));
        assert_eq!(taken[7], [3, 1]);
    }

    #[test]
    fn tenants_at_a_limit_are_passed_by_at_either_end() {
        let jobs = [(1, "a", 9, true), (2, "b", 5, false), (3, "c", 0, true), (4, "a", -9, true)];
        let due = Due::new(&jobs);
        let mut turns = ClaimTurns::default();
        let taken: Vec<_> = (0..8).map(|_| due.take_except(&mut turns, &["a"], 1)).collect();
        assert!(taken[..7].iter().all(|taken| *taken == [2]));
        assert_eq!(taken[7], [3], "the lowest that is to be had");
        assert_eq!(due.take_except(&mut turns, &["a", "c"], 9), [2]);
        assert_eq!(due.take_except(&mut turns, &["a", "b", "c"], 9), [0; 0]);
    }

    /// Takes `max` jobs a claim, each of which is replaced at once, until every tenant of `quiet` has had one
    /// of priority 0; `urgent` are claimed first each time.
    #[track_caller]
    fn all_have_their_turn(urgent: &[&str], quiet: &[&str], max: usize) {
        let urgent = urgent.iter().map(|name| (*name, 9));
        let jobs = urgent.chain(quiet.iter().flat_map(|name| [(*name, 0); 20]));
        let jobs: Vec<_> = jobs.zip(1u64..).map(|((of, at), seq)| (seq, of, at, true)).collect();
        let (due, mut turns) = (Due::new(&jobs), ClaimTurns::default());
        let claims = 8 * quiet.len() * quiet.len();
        let served: BTreeSet<&str> = (0..claims)
            .flat_map(|_| due.take(&mut turns, max))
            .map(|seq| jobs[seq as usize - 1])
            .filter(|(_, _, priority, _)| *priority == 0)
            .map(|(_, of, ..)| of)
            .collect();
        assert_eq!(served, quiet.iter().copied().collect(), "{max} a claim");
    }

    #[test]
    fn no_tenant_starves_behind_urgent_jobs_of_others() {
        for max in [1, 2, 3, 4] {
            // A trickle, two of them, and a flood that fills every claim.
            all_have_their_turn(&["x"], &["a", "b", "c", "d"], max);
            all_have_their_turn(&["m", "x"], &["a", "b", "c", "d"], max);
            all_have_their_turn(&["m"; 30], &["a", "b", "n", "z"], max);
        }
    }

    proptest! {
        /// Whatever the jobs, a claim takes as many as there are, none twice, and no tenant has two more than
        /// another that has some left, of those of one priority and affinity.
        #[test]
        fn a_claim_is_full_and_shared(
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
            let rounds = (-1..2).flat_map(|level| [(Affinity::Own, level), (Affinity::Any, level)]);
            let last = rounds.map(|round| (round, tenant("c"))).collect();
            let mut turns = ClaimTurns { claims, last };
            let taken = Due::new(&jobs).take_except(&mut turns, &except, max);
            let jobs: Vec<_> = jobs.into_iter().filter(|(_, of, ..)| !except.contains(of)).collect();
            prop_assert_eq!(taken.len(), max.min(jobs.len()));
            let known: BTreeSet<u64> = taken.iter().copied().collect();
            prop_assert_eq!(known.len(), taken.len());
            let around = u64::from((claims + 1).is_multiple_of(AROUND_EVERY));
            for (priority, own) in [(1, true), (0, true), (-1, true)] {
                let of = |name: &str, is_taken: bool| {
                    let of = jobs.iter().filter(|(seq, of, level, is_own)| {
                        (*of, *level, *is_own) == (name, priority, own)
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
