//! Remembers which tenants' jobs were left in the store because the deque was full. This keeps a
//! tenant's newer jobs from overtaking those jobs.

use indexmap::IndexMap;

use crate::id::Tenant;
use crate::time::Instant;

/// The maximum number of tenants that are individually remembered as having jobs left in the store.
/// That many entries take about 100 KB. Further tenants share one entry.
const SPILLED_TENANTS_MAX: usize = 1_024;

/// The highest priority of each tenant's jobs that wait in the store for this node. The tenant's
/// later jobs of at most that priority also go to the store. Other tenants are unaffected.
#[derive(Debug, Default)]
pub(super) struct Spilled {
    by_tenant: IndexMap<Tenant, SpilledJobs>,
    /// The highest priority of all tenants that did not fit into `by_tenant`.
    of_others: Option<i16>,
    /// When an insert last left a job in the store.
    pub(super) stored_at: Instant,
}

/// The range of the priorities of one tenant's jobs in the store, and when the last was left there.
#[derive(Debug)]
struct SpilledJobs {
    lowest: i16,
    highest: i16,
    at: Instant,
}

impl Spilled {
    pub(super) fn add(&mut self, now: Instant, tenant: &Tenant, priority: i16) {
        if let Some(SpilledJobs { lowest, highest, at }) = self.by_tenant.get_mut(tenant) {
            (*lowest, *highest, *at) = (priority.min(*lowest), priority.max(*highest), now);
        } else if self.by_tenant.len() < SPILLED_TENANTS_MAX {
            self.by_tenant.insert(
                tenant.clone(),
                SpilledJobs { lowest: priority, highest: priority, at: now },
            );
        } else {
            self.of_others = self.of_others.max(Some(priority));
        }
    }

    /// Records that a claim sent at `at` has emptied the store, except for the tenants that satisfy
    /// `waits`.
    pub(super) fn keep(&mut self, at: Instant, waits: impl Fn(&Tenant) -> bool) {
        if at < self.stored_at {
            // A job was stored after the claim was sent. Its nudge causes another claim.
            return;
        }
        self.by_tenant.retain(|tenant, _| waits(tenant));
        self.of_others = None;
    }

    /// Records that a claim sent at `at` has left no job of at least `priority` in the store, except
    /// for the tenants that satisfy `waits`. Without this, a tenant would go through the store for
    /// as long as any other tenant has a backlog.
    pub(super) fn keep_below(
        &mut self,
        at: Instant,
        priority: i16,
        waits: impl Fn(&Tenant) -> bool,
    ) {
        self.by_tenant
            .retain(|tenant, jobs| at < jobs.at || jobs.lowest < priority || waits(tenant));
    }

    /// Whether adding a new job of `tenant` at `priority` to the deque would overtake a job that
    /// waits in the store.
    pub(super) fn is_before(&self, tenant: &Tenant, priority: i16) -> bool {
        let waiting = self.by_tenant.get(tenant).map(|jobs| jobs.highest);
        waiting.max(self.of_others).is_some_and(|waiting| priority <= waiting)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tenant(n: usize) -> Tenant {
        Tenant::new(format!("t{n}")).unwrap()
    }

    #[test]
    fn jobs_left_in_the_store_are_tracked_per_tenant_until_the_table_is_full() {
        let mut it = Spilled::default();
        it.add(Instant::ZERO, &tenant(0), 3);
        it.add(Instant::ZERO, &tenant(0), 1);
        let waits = |it: &Spilled, n, priority| it.is_before(&tenant(n), priority);
        assert!(waits(&it, 0, 3) && !waits(&it, 0, 4) && !waits(&it, 1, i16::MIN));
        (1..SPILLED_TENANTS_MAX).for_each(|n| it.add(Instant::ZERO, &tenant(n), 0));
        assert!(!waits(&it, SPILLED_TENANTS_MAX, 0), "all are known by name");
        it.add(Instant::ZERO, &tenant(SPILLED_TENANTS_MAX), 5);
        assert!(waits(&it, 9_999, 5) && waits(&it, 1, 5) && !waits(&it, 1, 6));
        assert_eq!(it.by_tenant.len(), SPILLED_TENANTS_MAX);
    }
}
