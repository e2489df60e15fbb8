//! Bounds one write of output, which has a chunk from each of several attempts.

use std::collections::HashMap;

use crate::id::Tenant;
use crate::store::bounds::SHARED_BATCH_UNITS;

/// Once a write has reached this size, no more chunks are added to it. A larger write would delay
/// the starts and completions of jobs.
const WRITE_BYTES: usize = 1 << 20;
/// One tenant's share of a commit, in bytes of output.
pub const SHARE_BYTES: usize = SHARED_BATCH_UNITS * 1_024;

/// The room that is left in a write. New output waits for the whole write, so while tenants share
/// the writer, each adds only its share.
#[derive(Debug)]
pub struct WriteBudget<'a> {
    is_shared: bool,
    bytes: usize,
    by_tenant: HashMap<&'a Tenant, usize>,
}

impl<'a> WriteBudget<'a> {
    /// Returns the budget of an empty write. `is_shared` is whether several tenants emit output.
    pub fn new(is_shared: bool) -> Self {
        Self { is_shared, bytes: 0, by_tenant: HashMap::new() }
    }

    /// Returns `true` if the write can take another chunk of `tenant`, whatever its size.
    pub fn has_room(&self, tenant: &Tenant) -> bool {
        let has_share = || self.by_tenant.get(tenant).is_none_or(|own| *own < SHARE_BYTES);
        self.bytes < WRITE_BYTES && (!self.is_shared || has_share())
    }

    /// Counts a chunk of `tenant`.
    pub fn add(&mut self, tenant: &'a Tenant, bytes: usize) {
        self.bytes += bytes;
        *self.by_tenant.entry(tenant).or_default() += bytes;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tenant_is_limited_to_its_share_only_in_a_shared_write() {
        let [busy, quiet] = ["busy", "quiet"].map(|name| Tenant::new(name).unwrap());
        for is_shared in [false, true] {
            let mut budget = WriteBudget::new(is_shared);
            budget.add(&busy, SHARE_BYTES - 1);
            assert!(budget.has_room(&busy));
            budget.add(&busy, 1);
            assert_eq!((budget.has_room(&busy), budget.has_room(&quiet)), (!is_shared, true));
            budget.add(&busy, WRITE_BYTES - SHARE_BYTES);
            assert_eq!((budget.has_room(&busy), budget.has_room(&quiet)), (false, false));
        }
    }
}
