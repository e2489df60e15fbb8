//! Limits the number of jobs whose insert is in flight, in total and per tenant.
//!
//! A tenant can have only as many jobs in flight as there is capacity still free. One flooding
//! tenant therefore stops at half the capacity, and two stop at a third each. A tenant with nothing
//! in flight can send a batch of the maximum size if no other such batch is in flight. In addition,
//! each tenant is always allowed a few jobs in flight. Those come from a separate reserve, which is
//! as large as [`INSERTS_MAX`].
//!
//! Invariant: at most [`INSERTS_TOTAL_MAX`] jobs are in flight, and their arguments total at most
//! [`INSERT_BYTES_MAX`] bytes unless they belong to a single batch. A stalled store therefore costs
//! a bounded amount of memory.
//!
//! Source: Choudhury, Hahne, *Dynamic queue length thresholds for shared-memory packet switches*
//! (IEEE/ACM Transactions on Networking, 1998).

use indexmap::IndexMap;

use super::bounds::{INSERTS_MAX, INSERTS_SHARE_MIN, INSERTS_TOTAL_MAX};
use crate::id::Tenant;

/// The part of the insert capacity that large batches cannot use. It is enough for the minimum
/// shares of 16 tenants.
pub(super) const INSERTS_KEPT: usize = 16 * INSERTS_SHARE_MIN;

/// The maximum total size of the arguments of in-flight inserts, in bytes: 1 KiB for each of
/// [`INSERTS_MAX`] jobs. A single batch that is larger is admitted if nothing else is in flight.
const INSERT_BYTES_MAX: usize = INSERTS_MAX << 10;

/// Counts the admitted jobs whose inserts are in flight.
#[derive(Clone, Debug, Default)]
pub(super) struct Inserts {
    total: usize,
    /// The total size of the jobs' arguments.
    bytes: usize,
    by_tenant: IndexMap<Tenant, usize>,
}

impl Inserts {
    /// Returns the number of jobs in flight.
    pub(super) fn total(&self) -> usize {
        self.total
    }

    /// Returns `true` if the total limit allows `jobs` more jobs.
    pub(super) fn has_room(&self, jobs: usize) -> bool {
        self.total + jobs <= INSERTS_TOTAL_MAX
    }

    /// Whether there is room for arguments of this number of bytes.
    pub(super) fn has_room_for(&self, bytes: usize) -> bool {
        self.total == 0 || self.bytes + bytes <= INSERT_BYTES_MAX
    }

    /// Returns the tenant's number of jobs in flight, if `jobs` more would exceed its share.
    pub(super) fn excess(&self, tenant: &Tenant, jobs: usize) -> Option<usize> {
        let own = self.by_tenant.get(tenant).copied().unwrap_or(0);
        let room = if own == 0 { INSERTS_TOTAL_MAX - INSERTS_KEPT } else { INSERTS_MAX };
        let share = room.saturating_sub(self.total).max(INSERTS_SHARE_MIN);
        (own + jobs > share).then_some(own)
    }

    pub(super) fn begin(&mut self, tenant: &Tenant, bytes: usize) {
        self.total += 1;
        self.bytes += bytes;
        match self.by_tenant.get_mut(tenant) {
            Some(count) => *count += 1,
            None => drop(self.by_tenant.insert(tenant.clone(), 1)),
        }
    }

    pub(super) fn end(&mut self, tenant: &Tenant, bytes: usize) {
        let Some(count) = self.by_tenant.get_mut(tenant) else { return };
        self.total -= 1;
        self.bytes -= bytes;
        *count -= 1;
        if *count == 0 {
            self.by_tenant.swap_remove(tenant);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Admits one job at a time until the tenant is refused, and returns the number admitted.
    fn flood(it: &mut Inserts, tenant: &Tenant) -> usize {
        let mut sent = 0;
        while it.has_room(1) && it.excess(tenant, 1).is_none() {
            it.begin(tenant, 1);
            sent += 1;
        }
        sent
    }

    #[test]
    fn flooding_tenant_leaves_insert_capacity_for_other_tenants() {
        let [a, b, c]: [Tenant; 3] = ["a", "b", "c"].map(|name| name.parse().unwrap());
        let mut it = Inserts::default();
        assert_eq!(flood(&mut it, &a), INSERTS_MAX / 2);
        assert_eq!(it.excess(&a, 1), Some(INSERTS_MAX / 2));
        assert_eq!(flood(&mut it, &b), INSERTS_MAX / 4, "what is left, in two");
        (0..INSERTS_MAX / 2).for_each(|_| it.end(&a, 1));
        (0..INSERTS_MAX / 4).for_each(|_| it.end(&b, 1));
        assert_eq!((it.total(), it.by_tenant.len()), (0, 0));
        assert_eq!(it.excess(&a, INSERTS_MAX), None);
        (0..INSERTS_MAX).for_each(|_| it.begin(&a, 1));
        assert_eq!(it.excess(&b, INSERTS_MAX), Some(0), "a second one leaves too little room");
        assert_eq!(flood(&mut it, &b), INSERTS_SHARE_MIN);
        (0..INSERTS_MAX - INSERTS_SHARE_MIN).for_each(|_| it.begin(&c, 1));
        assert!(!it.has_room(1));
    }

    #[test]
    fn insert_can_exceed_the_byte_limit_only_if_no_other_insert_is_in_flight() {
        let tenant = "a".parse().unwrap();
        let mut it = Inserts::default();
        assert!(it.has_room_for(2 * INSERT_BYTES_MAX), "nothing else is there");
        it.begin(&tenant, INSERT_BYTES_MAX - 5);
        assert!(it.has_room_for(5) && !it.has_room_for(6));
        it.end(&tenant, INSERT_BYTES_MAX - 5);
        assert!(it.has_room_for(2 * INSERT_BYTES_MAX));
    }
}
