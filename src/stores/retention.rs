//! Sets and lists retention rules through a [`MeshHandle`].

use std::time::Duration;

use meshwork_protocol::store::StoreError;
use meshwork_protocol::store::jobs::retention::policy::{RetentionError, RetentionStatus};

use crate::MeshHandle;

impl MeshHandle {
    /// Sets how long the mesh keeps the finished jobs that match `selector`. Returns `false` if
    /// exactly this rule was set already.
    ///
    /// The selector is `succeeded`, `cancelled` or `dead`, alone or followed by `:queue:NAME` or
    /// `:handler:NAME`. The age is at least 1 minute, or `None` for forever. It takes precedence over
    /// the nodes' [settings](crate::MeshBuilder::retention) for the same selector, and also applies to
    /// jobs that have already finished.
    ///
    /// # Errors
    ///
    /// Returns [`RetentionError`] if the rule is invalid, there are too many rules, or the store
    /// request fails.
    ///
    /// # Examples
    ///
    /// ```
    /// # async fn example(mesh: meshwork::Mesh) -> Result<(), meshwork::stores::RetentionError> {
    /// mesh.set_retention("succeeded:queue:audit", None).await?;
    /// mesh.set_retention("succeeded", std::time::Duration::from_secs(3_600)).await?;
    /// # Ok(())
    /// # }
    /// ```
    pub async fn set_retention(
        &self,
        selector: &str,
        age: impl Into<Option<Duration>>,
    ) -> Result<bool, RetentionError> {
        self.backend.admin()?.set_retention(selector, age.into()).await
    }

    /// Removes the retention rule with this selector. Returns `false` if none was stored.
    ///
    /// If running nodes have the rule in their settings, their period applies again. Otherwise the jobs
    /// fall under the next more general rule, which may delete them.
    ///
    /// # Errors
    ///
    /// Returns [`RetentionError`] if the selector is invalid, the rule comes from the settings of a
    /// running node, or the store request fails.
    pub async fn remove_retention(&self, selector: &str) -> Result<bool, RetentionError> {
        self.backend.admin()?.remove_retention(selector).await
    }

    /// Lists the retention rules of the mesh, sorted by selector.
    ///
    /// # Errors
    ///
    /// Returns [`StoreError`] if the store request fails.
    pub async fn retention(&self) -> Result<Vec<RetentionStatus>, StoreError> {
        self.backend.admin()?.retention().await
    }
}
