//! Changes the weights of tenants at run time.

use meshwork_actors::admin::WeightError;
use meshwork_protocol::fair::TenantWeight;
use meshwork_protocol::id::Tenant;
use meshwork_protocol::store::StoreError;
use meshwork_protocol::store::limits::weights::ListWeights;

use crate::MeshHandle;

impl MeshHandle {
    /// Stores a tenant's [weight](crate::limits::TenantOptions::weight()) for all nodes. Returns `false`
    /// if that weight is already stored.
    ///
    /// The stored weight overrides the one in a node's settings. Each node applies it when it next
    /// renews its lease, which is within 5 s by default.
    ///
    /// # Errors
    ///
    /// Returns [`WeightError`] if `weight` is not between 1 and 1,000, if the name ends with `*`, or if
    /// the store request fails.
    ///
    /// # Examples
    ///
    /// ```
    /// # async fn example(mesh: meshwork::Mesh) -> Result<(), Box<dyn std::error::Error>> {
    /// mesh.set_tenant_weight(&meshwork::Tenant::new("acme")?, 3).await?;
    /// # Ok(())
    /// # }
    /// ```
    pub async fn set_tenant_weight(
        &self,
        tenant: &Tenant,
        weight: u32,
    ) -> Result<bool, WeightError> {
        self.backend.admin()?.set_weight(tenant, weight).await
    }

    /// Removes a tenant's stored weight, so that the nodes' settings apply again. Returns `false` if
    /// the tenant had none.
    ///
    /// # Errors
    ///
    /// Returns [`StoreError`] if the store request fails.
    pub async fn remove_tenant_weight(&self, tenant: &Tenant) -> Result<bool, StoreError> {
        self.backend.admin()?.remove_weight(tenant).await
    }

    /// Lists the stored weights, sorted by tenant.
    ///
    /// # Errors
    ///
    /// Returns [`StoreError`] if the store request fails.
    pub async fn tenant_weights(&self) -> Result<Vec<TenantWeight>, StoreError> {
        self.backend.admin()?.weights(ListWeights::ALL).await
    }
}
