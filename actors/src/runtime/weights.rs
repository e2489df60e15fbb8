//! The tenants' weights, for the threads that share their time among tenants.

use std::sync::Arc;

use arc_swap::ArcSwap;
use meshwork_protocol::fair::{StoredWeights, TenantOptionsMap};
use meshwork_protocol::id::Tenant;

/// The weights in the node's settings, and the stored ones that override them.
#[derive(Debug)]
pub struct TenantWeights {
    options: TenantOptionsMap,
    stored: ArcSwap<StoredWeights>,
}

impl TenantWeights {
    /// Creates the weights of a node that has not read any stored ones.
    pub fn new(options: TenantOptionsMap) -> Self {
        Self { options, stored: ArcSwap::default() }
    }

    /// Returns a tenant's weight.
    pub fn of(&self, tenant: &Tenant) -> u32 {
        self.stored.load().of(tenant, &self.options)
    }

    /// Returns the version of the stored weights.
    pub fn version(&self) -> u64 {
        self.stored.load().version
    }

    /// Publishes the stored weights. Only the lease keeper calls this.
    pub fn set(&self, stored: StoredWeights) {
        self.stored.store(Arc::new(stored));
    }
}
