//! The weights in the store, which override those in a node's settings.

use std::collections::HashMap;
use std::sync::Arc;

use serde::Serialize;

use super::options::TenantOptionsMap;
use crate::id::Tenant;

/// The stored weight of a tenant.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct TenantWeight {
    /// The tenant.
    pub tenant: Tenant,
    /// The weight, from 1 to 1,000.
    pub weight: u32,
}

impl TenantWeight {
    #[doc(hidden)]
    pub fn new(tenant: Tenant, weight: u32) -> Self {
        Self { tenant, weight }
    }

    /// Describes a change of a tenant's weight, for an operator.
    #[doc(hidden)]
    pub fn outcome(tenant: &Tenant, weight: Option<u32>) -> String {
        match weight {
            Some(weight) => format!("tenant {tenant} has the weight {weight}"),
            None => format!("tenant {tenant} has no stored weight"),
        }
    }
}

/// A node's copy of the stored weights, which is cheap to clone.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StoredWeights {
    /// The store's count of changes before the weights were listed.
    pub version: u64,
    weights: Option<Arc<HashMap<Tenant, u32>>>,
}

impl StoredWeights {
    /// Creates a copy from the list of all stored weights.
    pub fn new(version: u64, listed: Vec<TenantWeight>) -> Self {
        let weights: HashMap<_, _> = listed.into_iter().map(|it| (it.tenant, it.weight)).collect();
        Self { version, weights: (!weights.is_empty()).then(|| Arc::new(weights)) }
    }

    /// Returns `true` if no tenant has a stored weight.
    pub fn is_empty(&self) -> bool {
        self.weights.is_none()
    }

    /// Returns a tenant's weight: the stored one, or else the one in the node's `options`.
    pub fn of(&self, tenant: &Tenant, options: &TenantOptionsMap) -> u32 {
        let stored = self.weights.as_ref().and_then(|weights| weights.get(tenant));
        stored.copied().unwrap_or_else(|| options.of(tenant).share())
    }
}
