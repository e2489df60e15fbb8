//! Sets and lists mesh-wide limits through a [`MeshHandle`].

use meshwork_actors::admin::LimitError;
use meshwork_protocol::store::StoreError;
use meshwork_protocol::store::limits::rules::{Limit, LimitStatus, LimitTarget};

use crate::MeshHandle;

impl MeshHandle {
    /// Sets a limit over all nodes. Returns `false` if exactly this limit was set already.
    ///
    /// The values that `limit` does not name stay as they are. A new target gets them from the more
    /// general pattern that has applied to it so far.
    ///
    /// The limit is kept in the store, so it survives restarts, and it takes precedence over a
    /// [default](crate::MeshBuilder::limit) for the same target. It applies to jobs that are
    /// already waiting. Jobs that have already started keep running, so a lower limit takes full
    /// effect once they have finished.
    ///
    /// # Errors
    ///
    /// Returns [`LimitError`] if the pattern or a value is invalid, or the store request fails.
    ///
    /// # Examples
    ///
    /// ```
    /// # async fn example(mesh: meshwork::Mesh) -> Result<(), meshwork::limits::LimitError> {
    /// use std::time::Duration;
    /// use meshwork::limits::LimitTarget;
    /// use meshwork::Limit;
    ///
    /// // Two jobs at a time for each partner, and eight for this one.
    /// mesh.set_limit("partner/*", Limit::new().concurrency(2)).await?;
    /// mesh.set_limit("partner/acme", Limit::new().concurrency(8)).await?;
    ///
    /// let per_minute = Limit::new().rate(600, Duration::from_secs(60));
    /// mesh.set_limit(LimitTarget::queue("mail"), per_minute).await?;
    /// # Ok(())
    /// # }
    /// ```
    pub async fn set_limit(
        &self,
        target: impl Into<LimitTarget>,
        limit: Limit,
    ) -> Result<bool, LimitError> {
        Ok(self.invalidate_overview_if(
            self.backend.admin()?.set_limit(target.into(), Some(limit)).await?,
        ))
    }

    /// Removes the limit that has exactly this target. Returns `false` if there was none.
    ///
    /// A removed [default](crate::MeshBuilder::limit) is restored when a node that declares it
    /// starts. To lift a default permanently, set [`Limit::unlimited()`] instead.
    ///
    /// # Errors
    ///
    /// Returns [`LimitError`] if the pattern is invalid or the store request fails.
    pub async fn remove_limit(&self, target: impl Into<LimitTarget>) -> Result<bool, LimitError> {
        Ok(self.invalidate_overview_if(self.backend.admin()?.set_limit(target.into(), None).await?))
    }

    /// Lists the mesh-wide limits with their current use and backlog, sorted by scope and pattern.
    /// [`pauses`](Self::pauses) lists the paused limit keys and tenants.
    ///
    /// The store counts the waiting jobs, so the cost grows with the backlog.
    ///
    /// # Errors
    ///
    /// Returns [`StoreError`] if the store request fails.
    pub async fn limits(&self) -> Result<Vec<LimitStatus>, StoreError> {
        self.backend.admin()?.limits(None).await
    }
}
