//! Sets and lists the stored weights of tenants.

use meshwork_protocol::fair::{OptionsError, TenantOptions, TenantWeight};
use meshwork_protocol::id::Tenant;
use meshwork_protocol::store::limits::weights::{ListWeights, SetWeight};
use meshwork_protocol::store::{StoreError, StoreResult};

use super::Admin;

/// An error returned when a tenant's weight is set.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum WeightError {
    /// The weight is out of range. Nothing was changed.
    #[error(transparent)]
    Invalid(#[from] OptionsError),
    /// The name ends with `*`, as a limit's pattern does. Nothing was changed.
    #[error("`{0}` looks like a pattern, but a weight applies to one tenant; use its exact name")]
    Pattern(Tenant),
    /// The store request failed. The change may or may not have been applied, and it is safe to
    /// repeat it.
    #[error(transparent)]
    Store(#[from] StoreError),
}

impl Admin<'_> {
    /// Stores a tenant's weight. Returns whether it has changed.
    pub async fn set_weight(self, tenant: &Tenant, weight: u32) -> Result<bool, WeightError> {
        TenantOptions::new().weight(weight).check()?;
        if tenant.as_str().ends_with('*') {
            return Err(WeightError::Pattern(tenant.clone()));
        }
        Ok(self.store.call(SetWeight { tenant: tenant.clone(), weight: Some(weight) }).await?)
    }

    /// Removes a tenant's stored weight. Returns whether it had one.
    pub async fn remove_weight(self, tenant: &Tenant) -> StoreResult<bool> {
        self.store.call(SetWeight { tenant: tenant.clone(), weight: None }).await
    }

    /// Lists stored weights.
    pub async fn weights(self, page: ListWeights) -> StoreResult<Vec<TenantWeight>> {
        self.store.call(page).await
    }
}
