//! Chooses the arbiter on which each handler runs.
//!
//! A *shard* is a single-threaded arbiter for handlers, so a handler that does not yield stalls all
//! others on its shard. Each tenant is assigned a subset of the shards by its name, and few tenants
//! get the same subset (shuffle sharding). A tenant that blocks its own shards leaves the rest to
//! other tenants.
//!
//! While a shard is blocked, its new jobs run elsewhere. Jobs with the same tenant and handler as
//! the blocker are an exception, because they would block the next shard too. A tenant that is
//! blocking a shard never gets the last free shard.

use std::sync::Arc;

use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::fair::BlockedKinds;
use crate::id::Tenant;
use crate::job::JobSpec;
use crate::sort::{CollectOrdered, OrderBy};

#[derive(Debug)]
pub(super) struct Shards(Vec<ShardStatus>);

#[derive(Clone, Debug, Default)]
struct ShardStatus {
    running: usize,
    /// The job that is blocking the shard.
    blocked_by: Option<Arc<JobSpec>>,
}

impl Shards {
    /// Creates `n` shards, and at least one.
    pub(super) fn new(n: usize) -> Self {
        Self(vec![ShardStatus::default(); n.max(1)])
    }

    /// Returns the shards of `tenant`. Each tenant gets half, which maximizes the number of
    /// distinct subsets.
    pub(super) fn of(&self, tenant: &Tenant) -> Vec<usize> {
        let name = tenant.as_str().as_bytes();
        let mut shards: Vec<usize> = (0..self.0.len()).collect();
        shards.order_by_key(|shard| xxh3_64_with_seed(name, *shard as u64));
        shards.truncate((self.0.len() / 2).max(1));
        shards
    }

    /// Returns the shard on which to start a job, or `None` if the job has to wait.
    pub(super) fn choose(&self, job: &JobSpec) -> Option<usize> {
        let blocking = || self.0.iter().filter_map(|shard| shard.blocked_by.as_ref());
        let free = self.0.len() - blocking().count();
        let blocks_one = blocking().any(|by| by.tenant == job.tenant);
        if free == 0 || (free == 1 && blocks_one) {
            // The last unblocked shard is kept for other tenants.
            return None;
        }
        let idlest = |shards: &mut dyn Iterator<Item = usize>| {
            shards
                .filter(|shard| self.0[*shard].blocked_by.is_none())
                .min_by_key(|shard| self.0[*shard].running)
        };
        let own = idlest(&mut self.of(&job.tenant).into_iter());
        own.or_else(|| {
            let is_like =
                |by: &Arc<JobSpec>| (&by.tenant, &by.handler) == (&job.tenant, &job.handler);
            (!blocking().any(is_like)).then(|| idlest(&mut (0..self.0.len())))?
        })
    }

    /// Returns `true` if any shard is not blocked.
    pub(super) fn is_any_free(&self) -> bool {
        self.0.iter().any(|shard| shard.blocked_by.is_none())
    }

    /// Returns `true` if any shard is blocked.
    pub(super) fn is_any_blocked(&self) -> bool {
        self.0.iter().any(|shard| shard.blocked_by.is_some())
    }

    /// Returns the pairs of tenant and handler that block a shard and are not allowed on another.
    /// The set is empty if all shards are blocked.
    pub(super) fn blocked_kinds(&self) -> BlockedKinds {
        let blocking = self.0.iter().filter_map(|shard| shard.blocked_by.as_ref());
        let blocked_kinds = blocking.filter(|job| self.is_any_free() && self.choose(job).is_none());
        blocked_kinds.map(|job| (job.tenant.clone(), job.handler.clone())).collect_ordered()
    }

    pub(super) fn begin(&mut self, shard: usize) {
        self.0[shard].running += 1;
    }

    pub(super) fn end(&mut self, shard: usize) {
        self.0[shard].running -= 1;
    }

    /// Marks the shard as blocked by `job`. Returns `true` if it was not blocked before.
    pub(super) fn block(&mut self, shard: usize, job: Arc<JobSpec>) -> bool {
        self.0[shard].blocked_by.replace(job).is_none()
    }

    /// Marks the shard as no longer blocked.
    pub(super) fn unblock(&mut self, shard: usize) {
        self.0[shard].blocked_by = None;
    }
}

#[cfg(test)]
mod tests {

    use std::collections::BTreeMap;

    use super::*;
    use crate::dispatch::deque::fixtures::{handler, spec};

    fn tenant(n: usize) -> Tenant {
        Tenant::new(format!("t{n}")).unwrap()
    }

    #[test]
    fn tenants_get_stable_and_evenly_spread_shard_subsets() {
        let shards = Shards::new(8);
        let mut choices = BTreeMap::<Vec<usize>, usize>::new();
        for n in 0..7_000 {
            let mut own = shards.of(&tenant(n));
            assert_eq!(own, shards.of(&tenant(n)));
            own.sort_unstable();
            *choices.entry(own).or_default() += 1;
        }
        assert_eq!(choices.len(), 70, "4 of 8");
        assert!(choices.values().all(|same| (50..160).contains(same)), "{choices:?}");
        assert_eq!([1, 2, 3, 4].map(|n| Shards::new(n).of(&tenant(0)).len()), [1, 1, 1, 2]);
    }

    #[test]
    fn jobs_avoid_a_blocked_shard_unless_they_resemble_the_blocking_job() {
        let mut shards = Shards::new(3);
        let of = |shard, but: usize| {
            let on = |n: &usize| Shards::new(3).of(&tenant(*n)) == [shard];
            (0..).filter(on).map(tenant).nth(but).expect("one of many")
        };
        let job = |tenant, name| Arc::new(JobSpec { tenant, handler: handler(name), ..spec(0) });
        let [loud, sibling] = ["x", "y"].map(|name| job(of(0, 0), name));
        let (neighbour, other) = (job(of(0, 1), "x"), job(of(1, 0), "x"));
        let jobs = [&loud, &sibling, &neighbour, &other];
        assert_eq!(jobs.map(|job| shards.choose(job)), [Some(0), Some(0), Some(0), Some(1)]);
        assert!(shards.block(0, loud.clone()) && !shards.block(0, loud.clone()));
        assert_eq!(jobs.map(|job| shards.choose(job)), [None, Some(1), Some(1), Some(1)]);
        assert!(shards.block(1, sibling.clone()));
        assert_eq!(jobs.map(|job| shards.choose(job)), [None, None, Some(2), Some(2)]);
        shards.unblock(1);
        shards.unblock(0);
        assert_eq!(shards.choose(&loud), Some(0));
    }

    #[test]
    fn job_goes_to_the_least_busy_shard_of_its_tenant() {
        let mut shards = Shards::new(4);
        let own = shards.of(&spec(0).tenant);
        let first = shards.choose(&spec(0)).unwrap();
        shards.begin(first);
        let second = shards.choose(&spec(0)).unwrap();
        assert!(first != second && own.contains(&first) && own.contains(&second));
        shards.end(first);
        assert_eq!(shards.choose(&spec(0)), Some(first));
    }
}
