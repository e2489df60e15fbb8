//! The index of due jobs, as a claim searches it.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound::{Excluded, Unbounded};

use indexmap::IndexMap;

use crate::fair::BlockedKinds;
use crate::id::{NodeId, Tenant};
use crate::job::queue::HandlerQueue;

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

    /// Returns the names of a lane.
    ///
    /// # Errors
    /// Returns the store's error if the lookup fails.
    fn lane(&mut self, of: Self::Handler) -> Result<HandlerQueue, Self::Error>;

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

/// An in-memory view of one node's due jobs.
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
    type Error = !;

    fn lane(&mut self, of: &'a HandlerQueue) -> Result<HandlerQueue, !> {
        Ok(of.clone())
    }

    fn level(&mut self, of: &'a HandlerQueue, below: i16) -> Result<Option<i16>, !> {
        Ok(self.of(AffinityFilter::Any, of).and_then(|due| due.level(below)))
    }

    fn lowest(&mut self, of: &'a HandlerQueue, above: Option<i16>) -> Result<Option<i16>, !> {
        Ok(self.of(AffinityFilter::Any, of).and_then(|due| due.lowest(above)))
    }

    fn head(
        &mut self,
        of: &'a HandlerQueue,
        level: i16,
        after: Option<&Tenant>,
    ) -> Result<Option<DueJob>, !> {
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
    ) -> Result<Vec<DueJob>, !> {
        let due = self.of(affinity, of).filter(|_| !self.excludes(tenant, of));
        Ok(due.map_or_default(|due| due.jobs(level, tenant, max, self.skipped)))
    }

    fn reserved_for(&mut self, seq: u64) -> Result<Option<NodeId>, !> {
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
