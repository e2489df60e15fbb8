//! Orders the tenants that have jobs in the deque.
//!
//! Within the highest priority, the tenant with the lowest position goes next. Positions measure
//! weighted slot time, and come from [`Shares`](crate::fair::Shares).
//!
//! A tenant that is at a limit is taken out of the rotation. Each combination of other gates has
//! its own rotation, so that it can also be skipped as a whole.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap};
use std::ops::Bound::{Excluded, Unbounded};

use crate::fair::{NodeGate, NodeGates, Shares};
use crate::id::{JobId, Tenant};
use crate::job::JobSpec;
use crate::sort::CollectOrdered;
use crate::time::Instant;

/// A job's arrival time, then its id, which sorts by creation time. A job that returns from an
/// offer keeps its age.
pub(super) type Age = (Instant, JobId);

/// The sort key of a job within its class: priority, then age.
pub(super) type DequeSortKey = (Reverse<i16>, Age);

/// The number of job classes: owned or not, and pinned or not. They are stored separately, so that
/// pops and steals need not skip jobs of the wrong class.
pub(super) const CLASSES: usize = 4;
pub(super) const OWNED: usize = 1;
pub(super) const PINNED: usize = 2;

/// A tenant's position, then a sequence number that breaks ties in arrival order.
type TenantRank = (u128, u64);

/// The location of a job in the deque.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct DequeLocation {
    pub(super) class: usize,
    pub(super) sort_key: DequeSortKey,
}

/// The gates that a job passes, apart from its tenant's.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct Limited(Vec<NodeGate>);

impl Limited {
    pub(super) fn of(job: &JobSpec, gates: &NodeGates) -> Self {
        Self(gates.shared(job).collect())
    }

    pub(super) fn is_open(&self, gates: &NodeGates) -> bool {
        !self.0.iter().any(|gate| gates.is_closed(gate))
    }
}

/// Returns since when a job has been due, as a sort key.
pub(super) type DueSince<'a> = &'a dyn Fn(&DequeLocation) -> i128;

/// A tenant's jobs that are at the same gates. Never empty.
#[derive(Clone, Debug, Default)]
struct TenantSubqueue {
    classes: [BTreeSet<DequeSortKey>; CLASSES],
    by_age: BTreeMap<Age, DequeLocation>,
}

impl TenantSubqueue {
    /// Returns the highest priority in the queue.
    fn level(&self) -> Option<Reverse<i16>> {
        self.classes.iter().filter_map(|class| class.first()).map(|sort_key| sort_key.0).min()
    }

    /// Returns the entry of a tenant with these jobs. `rank` is `None` if the tenant is at a limit.
    fn rotation_entry(&self, rank: Option<TenantRank>) -> Option<RotationEntry> {
        let (rank, oldest) = (rank?, *self.by_age.keys().next()?);
        Some(RotationEntry { level: self.level()?, rank, oldest, jobs: self.by_age.len() })
    }

    fn first(&self, level: Reverse<i16>) -> Option<DequeLocation> {
        let firsts = (0..CLASSES).filter_map(|class| {
            let sort_key = *self.classes[class].first()?;
            (sort_key.0 == level).then_some(DequeLocation { class, sort_key })
        });
        firsts.min_by_key(|job| job.sort_key.1)
    }

    fn last(&self, level: Reverse<i16>, classes: [usize; 2]) -> Option<DequeLocation> {
        let last = (level, (Instant::FAR_FUTURE, JobId::from_bytes([u8::MAX; 16])));
        let lasts = classes.into_iter().filter_map(|class| {
            let sort_key = *self.classes[class].range(..=last).next_back()?;
            (sort_key.0 == level).then_some(DequeLocation { class, sort_key })
        });
        lasts.max_by_key(|job| job.sort_key.1)
    }
}

/// The jobs of one tenant. Never empty.
#[derive(Clone, Debug)]
pub(super) struct TenantJobs {
    queues: BTreeMap<Limited, TenantSubqueue>,
    len: usize,
    rank: TenantRank,
    /// Whether the tenant is below its limits.
    is_open: bool,
}

impl TenantJobs {
    /// Returns the tenant's rank in the rotations, unless a limit keeps it out of them.
    fn open_rank(&self) -> Option<TenantRank> {
        self.is_open.then_some(self.rank)
    }

    fn open<'a>(&'a self, gates: &'a NodeGates) -> impl Iterator<Item = &'a TenantSubqueue> {
        self.queues.iter().filter(|(of, _)| of.is_open(gates)).map(|(_, queue)| queue)
    }

    /// Returns the highest priority of the jobs that may start.
    pub(super) fn level(&self, gates: &NodeGates) -> Option<Reverse<i16>> {
        self.open(gates).filter_map(TenantSubqueue::level).min()
    }

    /// Returns the oldest startable job of the highest priority.
    ///
    /// Jobs with the same gates have arrived in the store's order. Others may have arrived in any
    /// order, so the time that they have been due decides.
    pub(super) fn oldest(&self, gates: &NodeGates, due: DueSince<'_>) -> Option<DequeLocation> {
        let level = self.level(gates)?;
        let firsts = self.open(gates).filter_map(|queue| queue.first(level));
        firsts.min_by(|a, b| (due(a), a.sort_key.1).cmp(&(due(b), b.sort_key.1)))
    }

    /// Returns the newest startable job of the highest priority, preferring owned jobs.
    pub(super) fn hottest(&self, gates: &NodeGates) -> Option<DequeLocation> {
        let level = self.level(gates)?;
        let newest = |classes: [usize; 2]| {
            let lasts = self.open(gates).filter_map(|queue| queue.last(level, classes));
            lasts.max_by_key(|job| job.sort_key.1)
        };
        newest([OWNED, OWNED + PINNED]).or_else(|| newest([0, PINNED]))
    }

    /// Returns the newest job of the lowest priority.
    fn coldest(&self) -> Option<DequeLocation> {
        let classes = self.queues.values().flat_map(|queue| queue.classes.iter().enumerate());
        let last = |(class, sort_keys): (usize, &BTreeSet<DequeSortKey>)| {
            Some((class, *sort_keys.last()?))
        };
        let coldest = classes.filter_map(last).max_by_key(|(_, sort_key)| *sort_key);
        coldest.map(|(class, sort_key)| DequeLocation { class, sort_key })
    }

    /// Returns the next sort key in `class` after the given one, or the first for `None`.
    fn after(&self, class: usize, sort_key: Option<DequeSortKey>) -> Option<DequeSortKey> {
        let from = sort_key.map_or(Unbounded, Excluded);
        let next =
            |queue: &TenantSubqueue| queue.classes[class].range((from, Unbounded)).next().copied();
        self.queues.values().filter_map(next).min()
    }
}

/// The rotation for one combination of gates. It contains the tenants that have
/// such jobs and are below their own limits.
#[derive(Clone, Debug, Default)]
struct Rotation {
    /// The tenants in serving order: by highest priority, then by position.
    by_rank: BTreeSet<((Reverse<i16>, TenantRank), Tenant)>,
    /// The tenants, ordered by their oldest jobs.
    oldest: BTreeSet<(Age, Tenant)>,
    jobs: usize,
}

/// What a [`Rotation`] holds about one tenant.
#[derive(Clone, Copy, PartialEq, Eq)]
struct RotationEntry {
    level: Reverse<i16>,
    rank: TenantRank,
    oldest: Age,
    jobs: usize,
}

/// Changes a tenant's entry in the rotation of `of`. `None` means that the tenant is not in it.
fn update_rotation(
    rotations: &mut BTreeMap<Limited, Rotation>,
    (tenant, of): (&Tenant, &Limited),
    old: Option<RotationEntry>,
    new: Option<RotationEntry>,
) {
    if old == new {
        return;
    }
    let rotation = rotations.entry(of.clone()).or_default();
    let ranks = [old, new].map(|entry| entry.map(|it| (it.level, it.rank)));
    replace_key(&mut rotation.by_rank, ranks, tenant);
    replace_key(&mut rotation.oldest, [old, new].map(|entry| Some(entry?.oldest)), tenant);
    rotation.jobs = rotation.jobs - old.map_or(0, |it| it.jobs) + new.map_or(0, |it| it.jobs);
    if rotation.by_rank.is_empty() && *of != Limited::default() {
        rotations.remove(of);
    }
}

fn replace_key<K: Ord>(
    index: &mut BTreeSet<(K, Tenant)>,
    [old, new]: [Option<K>; 2],
    tenant: &Tenant,
) {
    if old != new {
        if let Some(old) = old {
            index.remove(&(old, tenant.clone()));
        }
        index.extend(new.map(|new| (new, tenant.clone())));
    }
}

/// The queued jobs by tenant, and the tenants' rotations.
#[derive(Clone, Debug, Default)]
pub(super) struct TenantIndex {
    by_tenant: BTreeMap<Tenant, TenantJobs>,
    rotations: BTreeMap<Limited, Rotation>,
    /// The last sequence number used to break ties.
    count: u64,
}

impl TenantIndex {
    fn open<'a>(&'a self, gates: &'a NodeGates) -> impl Iterator<Item = &'a Rotation> {
        self.rotations.iter().filter(|(of, _)| of.is_open(gates)).map(|(_, rotation)| rotation)
    }

    /// Returns the tenant that is next, and its jobs.
    pub(super) fn next(&self, gates: &NodeGates) -> Option<(&Tenant, &TenantJobs)> {
        let (_, tenant) = self.open(gates).filter_map(|rotation| rotation.by_rank.first()).min()?;
        self.by_tenant.get_key_value(tenant)
    }

    /// Among the startable jobs of priority `level` at `gate`, returns the oldest of the tenant that
    /// is first in the gate's `shares`.
    pub(super) fn next_at(
        &self,
        (gate, shares): (&NodeGate, &Shares),
        level: Reverse<i16>,
        gates: &NodeGates,
        due: DueSince<'_>,
    ) -> Option<DequeLocation> {
        let mut firsts = Vec::new();
        for (of, rotation) in &self.rotations {
            if of.0.contains(gate) && of.is_open(gates) {
                let tenants = rotation.by_rank.iter().filter(|((at, _), _)| *at == level);
                firsts.extend(tenants.filter_map(|(_, tenant)| {
                    let job = self.by_tenant.get(tenant)?.queues.get(of)?.first(level)?;
                    Some(((shares.position(tenant), due(&job), job.sort_key.1), job))
                }));
            }
        }
        firsts.into_iter().min_by_key(|(rank, _)| *rank).map(|(_, job)| job)
    }

    /// Returns the oldest job that may start.
    pub(super) fn oldest(&self, gates: &NodeGates) -> Option<DequeLocation> {
        let (age, tenant) =
            self.open(gates).filter_map(|rotation| rotation.oldest.first()).min()?;
        let mut queues = self.by_tenant.get(tenant)?.queues.values();
        queues.find_map(|queue| queue.by_age.get(age)).copied()
    }

    pub(super) fn depths(&self) -> impl Iterator<Item = (&Tenant, usize)> {
        self.by_tenant.iter().map(|(tenant, of_tenant)| (tenant, of_tenant.len))
    }

    /// Returns the tenants whose highest startable priority is at most `priority`.
    pub(super) fn up_to(&self, priority: i16, gates: &NodeGates) -> BTreeSet<Tenant> {
        let is_below = |of_tenant: &TenantJobs| {
            of_tenant.level(gates).is_some_and(|level| level.0 <= priority)
        };
        let by_tenant =
            self.by_tenant.iter().filter(|(_, of_tenant)| of_tenant.is_open && is_below(of_tenant));
        by_tenant.map(|(tenant, _)| tenant.clone()).collect_ordered()
    }

    /// Iterates over a tenant's jobs that are under the same limits, oldest first.
    pub(super) fn jobs(
        &self,
        tenant: &Tenant,
        of: &Limited,
    ) -> impl Iterator<Item = DequeLocation> {
        let queue = self.by_tenant.get(tenant).and_then(|of_tenant| of_tenant.queues.get(of));
        queue.into_iter().flat_map(|queue| queue.by_age.values().copied())
    }

    /// Whether the tenant has jobs, and all of them are at gates that tenants share.
    pub(super) fn is_gated(&self, tenant: &Tenant) -> bool {
        // The jobs without gates sort first.
        let first = self.by_tenant.get(tenant).and_then(|jobs| jobs.queues.keys().next());
        first.is_some_and(|of| !of.0.is_empty())
    }

    /// Whether a tenant has jobs.
    pub(super) fn has(&self, tenant: &Tenant) -> bool {
        self.by_tenant.contains_key(tenant)
    }

    /// Returns the number of jobs that may start.
    pub(super) fn startable(&self, gates: &NodeGates) -> usize {
        self.open(gates).map(|rotation| rotation.jobs).sum()
    }

    /// Adds a job. If it is the tenant's first, `join` is called to get the tenant's position.
    pub(super) fn insert(
        &mut self,
        tenant: &Tenant,
        of: &Limited,
        job: DequeLocation,
        gates: &NodeGates,
        join: impl FnOnce() -> u128,
    ) {
        let of_tenant = self.by_tenant.entry(tenant.clone()).or_insert_with(|| {
            self.count += 1;
            let (rank, is_open) = ((join(), self.count), gates.is_open_to(tenant));
            TenantJobs { queues: BTreeMap::new(), len: 0, rank, is_open }
        });
        let rank = of_tenant.open_rank();
        let queue = of_tenant.queues.entry(of.clone()).or_default();
        let old = queue.rotation_entry(rank);
        of_tenant.len += usize::from(queue.classes[job.class].insert(job.sort_key));
        queue.by_age.insert(job.sort_key.1, job);
        update_rotation(&mut self.rotations, (tenant, of), old, queue.rotation_entry(rank));
    }

    pub(super) fn remove(&mut self, tenant: &Tenant, of: &Limited, job: DequeLocation) {
        let Some(of_tenant) = self.by_tenant.get_mut(tenant) else { return };
        let rank = of_tenant.open_rank();
        let Some(queue) = of_tenant.queues.get_mut(of) else { return };
        let old = queue.rotation_entry(rank);
        of_tenant.len -= usize::from(queue.classes[job.class].remove(&job.sort_key));
        queue.by_age.remove(&job.sort_key.1);
        update_rotation(&mut self.rotations, (tenant, of), old, queue.rotation_entry(rank));
        if queue.by_age.is_empty() {
            of_tenant.queues.remove(of);
        }
        if of_tenant.len == 0 {
            self.by_tenant.remove(tenant);
        }
    }

    /// Returns the number that orders a tenant among those of the same position.
    #[cfg(test)]
    pub(super) fn tie(&self, tenant: &Tenant) -> u64 {
        self.by_tenant[tenant].rank.1
    }

    /// Moves a tenant to a position.
    pub(super) fn set_position(&mut self, tenant: &Tenant, position: u128) {
        if self.by_tenant.get(tenant).is_some_and(|of_tenant| of_tenant.rank.0 != position) {
            self.count += 1;
            let rank = (position, self.count);
            self.change(tenant, |of_tenant| of_tenant.rank = rank);
        }
    }

    /// Sets whether the tenant is below its limits.
    pub(super) fn set_open(&mut self, tenant: &Tenant, is_open: bool) {
        self.change(tenant, |of_tenant| of_tenant.is_open = is_open);
    }

    /// Changes a tenant's rank or whether it is open, and updates each rotation in which it has jobs.
    fn change(&mut self, tenant: &Tenant, change: impl FnOnce(&mut TenantJobs)) {
        let Some(of_tenant) = self.by_tenant.get_mut(tenant) else { return };
        let old_rank = of_tenant.open_rank();
        change(of_tenant);
        for (of, queue) in &of_tenant.queues {
            let [old, new] = [old_rank, of_tenant.open_rank()].map(|it| queue.rotation_entry(it));
            update_rotation(&mut self.rotations, (tenant, of), old, new);
        }
    }

    /// Returns a job to evict in favour of a new job of `tenant` at `priority`, if another tenant
    /// exceeds its fair share of the deque. The evicted job is the newest, lowest-priority job of
    /// the tenant with the most jobs.
    pub(super) fn excess_over(&self, tenant: &Tenant, priority: i16) -> Option<DequeLocation> {
        let own = self.by_tenant.get(tenant).map_or(0, |of_tenant| of_tenant.len);
        let most = self.by_tenant.values().max_by_key(|of_tenant| of_tenant.len)?;
        // A difference of one job is no reason to evict, because the new job evens it out.
        let job = most.coldest().filter(|_| most.len > own + 1)?;
        (job.sort_key.0.0 <= priority).then_some(job)
    }

    /// Iterates over the `wanted` jobs of a class by priority, and within a priority round-robin
    /// among tenants, oldest first. The setup is linear in the number of tenants.
    pub(super) fn round_robin<'a>(
        &'a self,
        class: usize,
        wanted: impl Fn(&DequeSortKey) -> bool + 'a,
    ) -> impl Iterator<Item = DequeLocation> + 'a {
        let by_tenant: Vec<&TenantJobs> = self.by_tenant.values().collect();
        let next = move |of_tenant: &TenantJobs, after: Option<DequeSortKey>| {
            let mut sort_keys = std::iter::successors(of_tenant.after(class, after), |at| {
                of_tenant.after(class, Some(*at))
            });
            sort_keys.find(&wanted)
        };
        // `Reverse` turns the max-heap into a min-heap.
        let first = |(nth, of_tenant): (usize, &&TenantJobs)| {
            let (level, age) = next(of_tenant, None)?;
            Some(Reverse((level, 0, age, nth)))
        };
        let mut firsts: BinaryHeap<_> = by_tenant.iter().enumerate().filter_map(first).collect();
        std::iter::from_fn(move || {
            let Reverse((level, rank, age, nth)) = firsts.pop()?;
            let sort_key = (level, age);
            if let Some((lower, age)) = next(by_tenant[nth], Some(sort_key)) {
                let rank = if lower == level { rank + 1 } else { 0 };
                firsts.push(Reverse((lower, rank, age, nth)));
            }
            Some(DequeLocation { class, sort_key })
        })
    }
}
