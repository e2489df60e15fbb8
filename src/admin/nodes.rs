//! The methods of [`MeshHandle`] that list and drain the nodes of the mesh.

use meshwork_protocol::id::NodeId;
use meshwork_protocol::store::{NodeStatus, StoreError};

use crate::MeshHandle;

impl MeshHandle {
    /// Returns the state and recent work of every node of the mesh, sorted by name.
    ///
    /// The figures come from reports that the nodes write to the store about every 5 seconds. A node
    /// is listed until it has shut down, or until another node has taken over its jobs after a crash.
    /// For addresses and tags, see [`members`](crate::Mesh::members).
    ///
    /// # Errors
    ///
    /// Returns [`StoreError`] if the store request fails.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # async fn run(mesh: meshwork::Mesh) -> Result<(), meshwork::StoreError> {
    /// for node in mesh.nodes().await? {
    ///     if node.failed_per_s > node.succeeded_per_s {
    ///         println!("{} fails most of its jobs: {:?}", node.node, node.last_error);
    ///     }
    /// }
    /// # Ok(())
    /// # }
    /// ```
    pub async fn nodes(&self) -> Result<Vec<NodeStatus>, StoreError> {
        self.backend.nodes().await
    }

    /// Asks a node of the mesh, which may be this one, to shut down gracefully. Returns `false` if
    /// [`nodes`](Self::nodes) lists no node of that name.
    ///
    /// This returns once the request is stored, and the request cannot be withdrawn. The node
    /// receives the request with its next lease renewal, by default within 5 seconds. The node then
    /// [shuts down](crate::Mesh::shutdown) with its [`drain_limit`](crate::Mesh::drain_limit) as the deadline,
    /// and its [`stopped`](crate::Mesh::stopped) returns
    /// [`StopReason::Drained`](crate::StopReason::Drained). If the node runs under
    /// [`serve`](crate::Mesh::serve), that method handles the request like SIGTERM.
    ///
    /// The request applies only to the node's current [generation](crate::Mesh::generation). A node that
    /// restarts, or that loses its lease before it has received the request, keeps running.
    ///
    /// # Errors
    ///
    /// Returns [`StoreError`] if the store request fails. The request may have been stored anyway.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # async fn run(mesh: meshwork::Mesh) -> Result<(), meshwork::StoreError> {
    /// for node in mesh.nodes().await? {
    ///     if node.node.as_str().starts_with("old-") {
    ///         mesh.drain_node(&node.node).await?;
    ///     }
    /// }
    /// # Ok(())
    /// # }
    /// ```
    pub async fn drain_node(&self, node: &NodeId) -> Result<bool, StoreError> {
        let is_listed = self.backend.admin()?.drain(node).await?;
        if is_listed {
            tracing::info!(%node, "requested a drain of a node");
        }
        Ok(is_listed)
    }
}
