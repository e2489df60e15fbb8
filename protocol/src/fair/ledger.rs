//! Resource usage per tenant, in a table of bounded size.
//!
//! Users choose tenant names, so there can be any number of tenants, and only the busiest get a row
//! in the table. If a new tenant arrives when the table has [`TENANTS_REPORTED_MAX`] rows, the
//! lowest-ranked row is merged into a single total for all other tenants. The new tenant inherits
//! that row's rank, so a tenant that becomes busy late soon ranks high enough to keep its row.
//!
//! Source: Metwally, Agrawal, El Abbadi, *Efficient computation of frequent and top-k elements in
//! data streams* (ICDT 2005).

use std::hash::Hash;
use std::time::Duration;

use indexmap::IndexMap;

/// The maximum number of tenants whose usage is reported individually, so that the table stays
/// readable.
const TENANTS_REPORTED_MAX: usize = 64;

/// The resources that one tenant has used since it was first seen.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Usage {
    /// The number of tasks started for the tenant.
    pub begun: u64,
    /// The total time that those tasks spent queued before they started.
    pub queued: Duration,
    /// The longest time that a task spent queued.
    pub queued_max: Duration,
    /// The number of tasks rejected because they would have waited too long.
    pub shed: u64,
    /// The number of times that the tenant's futures were polled.
    pub polls: u64,
    /// The number of times that the tenant's futures were woken.
    pub wakes: u64,
    /// The total scheduling delay, measured from a future's first wake-up to its next poll.
    pub delay: Duration,
    /// The longest scheduling delay.
    pub delay_max: Duration,
    /// The total time spent in polls. This equals CPU time unless the futures block.
    pub busy: Duration,
    /// The duration of the longest poll.
    pub busy_max: Duration,
    /// The tenant's largest scheduling debt, which is the time that it used beyond its share.
    pub debt_max: Duration,
}

impl Usage {
    /// Adds the totals of `more` to this value, and keeps the larger of each maximum.
    pub fn add(&mut self, more: &Self) {
        self.begun += more.begun;
        self.queued += more.queued;
        self.queued_max = self.queued_max.max(more.queued_max);
        self.shed += more.shed;
        self.polls += more.polls;
        self.wakes += more.wakes;
        self.delay += more.delay;
        self.delay_max = self.delay_max.max(more.delay_max);
        self.busy += more.busy;
        self.busy_max = self.busy_max.max(more.busy_max);
        self.debt_max = self.debt_max.max(more.debt_max);
    }
}

/// A table of [`Usage`] for the 64 busiest tenants, with one combined total for all other tenants.
#[derive(Clone, Debug)]
pub struct Ledger<K> {
    /// Each tenant's rank and usage. The rank is the tenant's busy time plus the rank of the row
    /// that it evicted.
    /// Sorted by key.
    rows: IndexMap<K, (Duration, Usage)>,
    others: Usage,
    /// For each tenant in `rows`, the total duration of its polls that stalled their thread.
    stalls: IndexMap<K, Duration>,
}

impl<K> Default for Ledger<K> {
    fn default() -> Self {
        Self { rows: IndexMap::new(), others: Usage::default(), stalls: IndexMap::new() }
    }
}

impl<K: Ord + Hash + Clone> Ledger<K> {
    /// Adds `usage` to the row of `tenant`.
    ///
    /// If the tenant has no row and the table is full, the least busy tenant, judged by
    /// [`Usage::busy`], is evicted to make room. The evicted tenant's usage is added to
    /// [`others`](Self::others()).
    pub fn add(&mut self, tenant: &K, usage: &Usage) {
        if let Some((rank, row)) = self.rows.get_mut(tenant) {
            *rank += usage.busy;
            row.add(usage);
            return;
        }
        let mut rank = usage.busy;
        if self.rows.len() >= TENANTS_REPORTED_MAX {
            let lowest = self.rows.iter().min_by_key(|(_, (rank, _))| *rank);
            let Some(lowest) = lowest.map(|(tenant, _)| tenant.clone()) else { return };
            if let Some((inherited, row)) = self.rows.shift_remove(&lowest) {
                rank += inherited;
                self.others.add(&row);
                self.stalls.swap_remove(&lowest);
            }
        }
        self.rows.insert_sorted(tenant.clone(), (rank, *usage));
    }

    /// Adds `usage`, which includes a poll that has stalled its thread for `took`.
    #[doc(hidden)]
    pub fn add_stall(&mut self, tenant: &K, usage: &Usage, took: Duration) {
        self.add(tenant, usage);
        *self.stalls.entry(tenant.clone()).or_default() += took;
    }

    /// Returns the total duration of the tenant's polls that took at least 100 ms, counted since
    /// the tenant entered the table.
    pub fn stalled(&self, tenant: &K) -> Duration {
        self.stalls.get(tenant).copied().unwrap_or_default()
    }

    /// Iterates over the tenants that have a row, sorted by key.
    pub fn rows(&self) -> impl Iterator<Item = (&K, &Usage)> {
        self.rows.iter().map(|(tenant, (_, usage))| (tenant, usage))
    }

    /// Returns the combined usage of all rows that were evicted from the table.
    pub fn others(&self) -> &Usage {
        &self.others
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn busy(us: u64) -> Usage {
        Usage { begun: 1, busy: Duration::from_micros(us), ..Usage::default() }
    }

    #[test]
    fn busiest_tenants_stay_in_the_ledger_when_many_small_tenants_arrive() {
        let mut ledger = Ledger::default();
        ledger.add(&0, &busy(10_000_000));
        let mut names = 1..;
        for _ in 0..1_000 {
            for name in names.by_ref().take(100) {
                ledger.add(&name, &busy(10));
            }
            // This tenant arrives late, and uses more per round than all the small tenants
            // together.
            ledger.add(&-1, &busy(2_000));
        }
        assert_eq!(ledger.rows().count(), TENANTS_REPORTED_MAX);
        let of = |name| ledger.rows().find(|(row, _)| **row == name).map(|(_, usage)| usage.busy);
        assert_eq!(of(0), Some(Duration::from_secs(10)));
        assert!(of(-1) > Some(Duration::from_secs(1)), "{:?}", of(-1));
        let told: u64 = ledger.rows().map(|(_, usage)| usage.begun).sum();
        assert_eq!(told + ledger.others().begun, 101_001, "nothing is left out");
    }
}
