//! The methods of [`MeshHandle`] that erase tenants.

use meshwork_protocol::id::Tenant;
use meshwork_protocol::store::StoreError;
use meshwork_protocol::store::erasure::{EraseError, Erased};

use crate::MeshHandle;

impl MeshHandle {
    /// Deletes a tenant's jobs with their steps and output, its actors and timers, its schedules, its
    /// mesh-wide limit, its weight and its pause. Returns when nothing is left.
    ///
    /// No job of the tenant starts meanwhile. Unfinished jobs are cancelled, and **no compensation
    /// runs**. The call waits for running handlers to stop, and also deletes the jobs that are
    /// enqueued for the tenant before it returns. Afterwards the name can be used again.
    ///
    /// The request is stored. If this call is dropped or its process crashes, a node continues the
    /// erasure within a minute.
    ///
    /// # Errors
    ///
    /// Returns [`EraseError`] if the tenant cannot be erased, or if a store request fails.
    ///
    /// # Examples
    ///
    /// ```
    /// # async fn example(mesh: &meshwork::Mesh) -> Result<(), Box<dyn std::error::Error>> {
    /// let erased = mesh.erase_tenant(&"acme".parse()?).await?;
    /// println!("deleted {} jobs and {} actors", erased.jobs, erased.actors);
    /// # Ok(()) }
    /// ```
    pub async fn erase_tenant(&self, tenant: &Tenant) -> Result<Erased, EraseError> {
        let (admin, mut erased) = (self.backend.admin()?, Erased::default());
        admin.begin_erasure(tenant).await?;
        admin.finish_erasure(tenant, &mut erased).await?;
        Ok(erased)
    }

    /// Lists the tenants whose [erasure](Self::erase_tenant) has not finished, oldest first.
    ///
    /// # Errors
    ///
    /// Returns [`StoreError`] if the store request fails.
    pub async fn erasures(&self) -> Result<Vec<Tenant>, StoreError> {
        Ok(self.backend.admin()?.erasures().await?.into_keys().collect())
    }
}
