//! Detects whether several tenants use a resource. While only one tenant does, its batches can be
//! large without delaying anyone else.

use super::bounds::TENANT_ACTIVE_FOR;
use crate::id::Tenant;
use crate::time::Instant;

/// The recent users of a resource.
#[derive(Debug, Default)]
pub struct Contention {
    last: Option<(Tenant, Instant)>,
    shared_until: Instant,
}

impl Contention {
    /// Records that `tenant` uses the resource.
    pub fn note(&mut self, now: Instant, tenant: &Tenant) {
        match &mut self.last {
            Some((last, at)) if last == tenant => *at = now,
            last => {
                if let Some((_, at)) = last.replace((tenant.clone(), now)) {
                    self.shared_until = at + TENANT_ACTIVE_FOR;
                }
            }
        }
    }

    /// Returns `true` if at least two tenants are still active.
    pub fn is_shared(&self, now: Instant) -> bool {
        now < self.shared_until
    }
}
