//! Gives access to the overview of the whole mesh through a node's handle.

use std::sync::Arc;

use meshwork_protocol::overview::Overview;

use crate::node::handle::mesh::Mesh;

impl Mesh {
    /// Returns every queue's jobs and rates, the nodes, and what needs attention, for the whole mesh.
    ///
    /// One node counts the jobs and shares the result through the store, so calling this often or
    /// on many nodes is cheap. The counts are normally up to 3 seconds old, and older under a large
    /// backlog; see [`Overview::counted_ms`]. Numbers above about 5,000 are
    /// [estimates](crate::monitoring::Workload::estimated). Pausing a queue through this node shows in the
    /// overview at once. So does changing a limit, except during a long series of changes.
    ///
    /// The first call waits up to 2.5 seconds for a current count. After several seconds without
    /// calls, the next call waits in the same way. Other calls return immediately. If the store is
    /// unavailable, the result has the last known figures, and the error is in [`Overview::store`].
    ///
    /// # Examples
    ///
    /// ```
    /// # #[actix::main] async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// let mesh = meshwork::Mesh::builder("worker-1").store(meshwork::Store::memory()).start().await?;
    /// mesh.pause_queue("mail").await?;
    ///
    /// let overview = mesh.overview().await;
    /// let mail = overview.queue("mail").expect("a paused queue is listed");
    /// assert!(mail.paused_ms.is_some());
    /// assert_eq!(mail.jobs.due, 0);
    /// # Ok(()) }
    /// ```
    #[doc(alias = "backlog", alias = "stats")]
    pub async fn overview(&self) -> Arc<Overview> {
        self.overviews().get().await
    }
}
