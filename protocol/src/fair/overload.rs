//! Load shedding: rejects a tenant's new jobs while its queueing delay stays too high.
//!
//! As in CoDel, a single long wait does not count. A tenant is overloaded when the shortest wait in
//! a whole window was too long, which indicates a standing queue. CoDel drops queued packets, but
//! here an accepted job is never dropped: new jobs are rejected instead.
//!
//! Source: Nichols, Jacobson, *Controlling queue delay* (ACM Queue, 2012).

use std::time::Duration;

use indexmap::IndexMap;

use super::bounds::GATES_MAX;
use super::options::TenantOptionsMap;
use crate::id::Tenant;
use crate::time::Instant;

/// How long a tenant's queueing delay must stay above its limit before new jobs are rejected. A
/// burst that clears within this time is not an overload. The value is CoDel's interval.
const OVERLOAD_WINDOW: Duration = Duration::from_millis(100);

/// Tracks the tenants whose queueing delay exceeds their `wait_max`.
#[derive(Clone, Debug, Default)]
pub struct Overload {
    tenants: TenantOptionsMap,
    /// Holds at most [`GATES_MAX`] tenants. The jobs of further tenants are not rejected.
    late: IndexMap<Tenant, LatePeriod>,
    swept_at: Instant,
}

/// A period in which every job that a tenant started had waited longer than the tenant's
/// `wait_max`.
#[derive(Clone, Debug)]
struct LatePeriod {
    since: Instant,
    last: Instant,
    /// The queueing delay of the latest job.
    waited: Duration,
}

impl Overload {
    /// Creates a tracker with no overloaded tenants.
    pub fn new(tenants: TenantOptionsMap) -> Self {
        Self { tenants, late: IndexMap::new(), swept_at: Instant::ZERO }
    }

    /// Records that a job starts after a queueing delay of `waited`.
    pub fn observe(&mut self, now: Instant, tenant: &Tenant, waited: Duration) {
        let Some(wait_max) = self.tenants.of(tenant).longest_wait() else { return };
        if waited <= wait_max {
            self.late.swap_remove(tenant);
        } else if let Some(late) = self.late.get_mut(tenant) {
            (late.last, late.waited) = (now, waited);
        } else if self.has_room(now) {
            self.late.insert(tenant.clone(), LatePeriod { since: now, last: now, waited });
        }
    }

    /// Returns the tenant's latest queueing delay if its new jobs must be rejected. Rejection ends
    /// when a job starts within `wait_max`, or when no job is waiting and none has started for
    /// `OVERLOAD_WINDOW`.
    ///
    /// `waits` returns whether a job of the tenant is waiting on this node. `may_wait` returns
    /// whether a job was left in the store and is not known to have started. Such a job stops
    /// counting as waiting once the latest queueing delay has passed again. By then, the job should
    /// have started on some node.
    pub fn refuses(
        &self,
        now: Instant,
        tenant: &Tenant,
        waits: impl FnOnce() -> bool,
        may_wait: impl FnOnce() -> bool,
    ) -> Option<Duration> {
        let late = self.late.get(tenant)?;
        let stands = late.last.saturating_since(late.since) >= OVERLOAD_WINDOW;
        let since = now.saturating_since(late.last);
        let is_awaited = || waits() || (since < late.waited + OVERLOAD_WINDOW && may_wait());
        (stands && (since < OVERLOAD_WINDOW || is_awaited())).then_some(late.waited)
    }

    fn has_room(&mut self, now: Instant) -> bool {
        if self.late.len() >= GATES_MAX && now.saturating_since(self.swept_at) >= OVERLOAD_WINDOW {
            self.swept_at = now;
            self.late.retain(|_, late| now.saturating_since(late.last) < 10 * OVERLOAD_WINDOW);
        }
        self.late.len() < GATES_MAX
    }
}

#[cfg(test)]
mod tests {
    use super::super::options::TenantOptions;
    use super::*;

    fn at_ms(ms: u64) -> Instant {
        Instant::from_micros(ms * 1_000)
    }

    fn overload() -> Overload {
        let named = [("patient".parse().unwrap(), TenantOptions::new())].into();
        let others = TenantOptions::new().wait_max(Duration::from_millis(20));
        Overload::new(TenantOptionsMap { named, others })
    }

    /// Calls `Overload::refuses`. `waits` holds whether jobs wait on the node, and whether some may
    /// wait in the store.
    fn refuses(it: &Overload, ms: u64, tenant: &Tenant, waits: [bool; 2]) -> Option<Duration> {
        it.refuses(at_ms(ms), tenant, || waits[0], || waits[1])
    }

    #[test]
    fn overloaded_tenant_is_rejected_until_a_job_starts_within_the_wait_limit() {
        let mut it = overload();
        let (a, patient): (Tenant, Tenant) = ("a".parse().unwrap(), "patient".parse().unwrap());
        let ms = Duration::from_millis;
        // Each row has a job's start time, its queueing delay, and the expected result for new
        // jobs.
        let seen = [
            (0, 500, None),
            (99, 400, None),
            (100, 300, Some(300)),
            (101, 21, Some(21)),
            (102, 20, None),
            (103, 500, None),
            (202, 500, None),
            (203, 21, Some(21)),
        ];
        for (now, waited, told) in seen {
            it.observe(at_ms(now), &a, ms(waited));
            it.observe(at_ms(now), &patient, ms(waited));
            assert_eq!(refuses(&it, now, &a, [false, false]), told.map(ms), "at {now} ms");
            assert_eq!(refuses(&it, now, &patient, [true, true]), None);
        }
        assert_eq!(refuses(&it, 302, &a, [false, false]), Some(ms(21)));
        assert_eq!(refuses(&it, 9_000, &a, [true, false]), Some(ms(21)), "others still wait");
        assert_eq!(refuses(&it, 303, &a, [false, false]), None);
        // A job that was left in the store prolongs the rejection until the time by which that job
        // should have started.
        assert_eq!(refuses(&it, 323, &a, [false, true]), Some(ms(21)));
        assert_eq!(refuses(&it, 324, &a, [false, true]), None);
    }

    #[test]
    fn full_overload_table_evicts_tenants_that_have_started_no_job_recently() {
        let mut it = overload();
        for n in 0..2 * GATES_MAX as u64 {
            it.observe(at_ms(n), &Tenant::new(format!("t{n}")).unwrap(), Duration::from_secs(1));
        }
        assert!(it.late.len() <= GATES_MAX);
        let last = Tenant::new(format!("t{}", 2 * GATES_MAX - 1)).unwrap();
        assert!(it.late.contains_key(&last));
    }
}
