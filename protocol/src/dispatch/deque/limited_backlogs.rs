//! Remembers which tenants' backlogs in the store are under a per-node handler or queue limit.
//!
//! A claim skips the handlers and queues that are at their limits. It then returns no jobs of such a
//! tenant, although the store still has them. If the deque concluded that the backlog is gone, it
//! would never pause for the tenant, and the tenants under the limit would not share it by weight.
//!
//! A backlog is assumed to be under the limits of its last claimed job, or else of its first job.
//! It is *blocked* while one of those limits is reached.

use std::collections::BTreeSet;

use indexmap::IndexMap;

use super::tenants::Limited;
use crate::fair::NodeGates;
use crate::fair::bounds::TENANT_ACTIVE_FOR;
use crate::id::Tenant;
use crate::sort::CollectOrdered;
use crate::time::Instant;

/// The most tenants that are remembered. Each adds a step to every claim.
const LIMITED_BACKLOGS_MAX: usize = 32;

#[derive(Clone, Debug, Default)]
pub(super) struct LimitedBacklogs {
    limits: IndexMap<Tenant, Limited>,
    /// The tenants that were blocked when the last claim was sent, or have stored a job since.
    missed: BTreeSet<Tenant>,
    suspended_until: Option<Instant>,
}

impl LimitedBacklogs {
    /// Sets the limits of the tenant's backlog. A backlog without limits is forgotten.
    pub(super) fn set(&mut self, tenant: &Tenant, limited: Limited) {
        self.limits.swap_remove(tenant);
        if self.suspended_until.is_none()
            && limited != Limited::default()
            && self.limits.len() < LIMITED_BACKLOGS_MAX
        {
            self.limits.insert(tenant.clone(), limited);
        }
    }

    /// Records that the node has left a job in the store, which a claim in flight may miss. Returns
    /// `true` if the tenant is remembered.
    pub(super) fn stored(&mut self, tenant: &Tenant) -> bool {
        let is_remembered = self.limits.contains_key(tenant);
        self.missed.extend(is_remembered.then(|| tenant.clone()));
        is_remembered
    }

    /// Forgets all backlogs for a while, because a tenant has jobs both under and outside a limit.
    ///
    /// That tenant stays ahead through its other jobs. If the deque kept pausing for the backlogs
    /// of others, the tenant's jobs under the limit would never start.
    pub(super) fn suspend(&mut self, now: Instant) {
        *self = Self { suspended_until: Some(now + TENANT_ACTIVE_FOR), ..Self::default() };
    }

    pub(super) fn handle_timeout(&mut self, now: Instant) {
        self.suspended_until.take_if(|until| *until <= now);
    }

    /// Records whose backlogs the next claim skips, and forgets the tenants that have none.
    pub(super) fn begin_claim(&mut self, gates: &NodeGates, has_backlog: impl Fn(&Tenant) -> bool) {
        self.limits.retain(|tenant, _| has_backlog(tenant));
        let blocked = self.limits.iter().filter(|(_, limited)| !limited.is_open(gates));
        self.missed = blocked.map(|(tenant, _)| tenant.clone()).collect_ordered();
    }

    /// Whether the last claim may have missed the tenant's backlog.
    pub(super) fn was_missed(&self, tenant: &Tenant) -> bool {
        self.missed.contains(tenant)
    }

    /// Whether a claim that is sent now would skip the tenant's backlog.
    pub(super) fn is_blocked(&self, tenant: &Tenant, gates: &NodeGates) -> bool {
        self.limits.get(tenant).is_some_and(|limited| !limited.is_open(gates))
    }
}
