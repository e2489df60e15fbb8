//! Sets and lists mesh-wide limits through a node's handle.

use meshwork_protocol::store::mesh_limits::{InvalidLimit, Limit, LimitStatus, LimitTarget};
use meshwork_protocol::store::{ListLimits, SetLimit, StoreError};

use crate::node::handle::mesh::Mesh;

/// An error returned by [`Mesh::set_limit`] or [`Mesh::remove_limit`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum LimitError {
    /// The pattern or a value is invalid. Nothing was changed.
    #[error(transparent)]
    Invalid(#[from] InvalidLimit),
    /// The store request failed. The change may or may not have been applied, and it is safe to
    /// retry.
    #[error(transparent)]
    Store(#[from] StoreError),
}

impl Mesh {
    /// Sets a limit over all nodes, replacing the one with the same target. Returns `false` if
    /// exactly this limit was set already.
    ///
    /// The limit is kept in the store, so it survives restarts, and it takes precedence over a
    /// [default](crate::MeshBuilder::limit) for the same target. It applies to jobs that are
    /// already waiting. Jobs that a node has already claimed still run, so a lower limit takes full
    /// effect once they have finished.
    ///
    /// # Errors
    ///
    /// Returns [`LimitError`] if the pattern or a value is invalid, or the store request fails.
    ///
    /// # Examples
    ///
    /// ```
    /// # async fn example(mesh: meshwork::Mesh) -> Result<(), meshwork::LimitError> {
    /// use std::time::Duration;
    /// use meshwork::{Limit, LimitTarget};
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
        limit.check()?;
        self.change_limit(target.into(), Some(limit)).await
    }

    /// Removes the limit that has exactly this target. Returns `false` if there was none.
    ///
    /// A [default](crate::MeshBuilder::limit) returns when a node that has it starts. To lift a
    /// default permanently, set [`Limit::new()`] instead, which restricts nothing.
    ///
    /// # Errors
    ///
    /// Returns [`LimitError`] if the pattern is invalid or the store request fails.
    pub async fn remove_limit(&self, target: impl Into<LimitTarget>) -> Result<bool, LimitError> {
        self.change_limit(target.into(), None).await
    }

    /// Lists the mesh-wide limits with their current use and backlog, sorted by scope and pattern.
    ///
    /// The store counts the waiting jobs, so the cost grows with the backlog.
    ///
    /// # Errors
    ///
    /// Returns [`StoreError`] if the store request fails.
    pub async fn limits(&self) -> Result<Vec<LimitStatus>, StoreError> {
        self.store().call(ListLimits::EXACT).await
    }

    async fn change_limit(
        &self,
        target: LimitTarget,
        limit: Option<Limit>,
    ) -> Result<bool, LimitError> {
        target.check()?;
        let has_changed = self.store().call(SetLimit { target, limit, is_default: false }).await?;
        if has_changed {
            self.overviews().invalidate();
        }
        Ok(has_changed)
    }
}
