//! Gives handlers access to the [`Mesh`] handle of the node that runs them.

use std::sync::{Arc, OnceLock};

use crate::handle::RequestCheck;
use crate::handlers::context::JobContext;
use crate::handlers::error::JobError;
use crate::node::handle::mesh::Mesh;

/// The node's own handle. Readers wait for it only briefly, because it is set right after the
/// actors start, with no await in between.
#[derive(Default)]
pub(crate) struct OwnMesh(pub(crate) OnceLock<Mesh>);

impl JobContext {
    /// Returns the handle of the node that runs this attempt, for lookups, passes and
    /// other code that needs a [`Mesh`]. Jobs, calls, signals and topics that name no tenant get this
    /// job's tenant through the handle, also in a task that the handler spawns.
    ///
    /// To enqueue follow-up jobs, prefer [`enqueue`](Self::enqueue) and
    /// [`enqueue_batch`](Self::enqueue_batch), which are part of the
    /// handler's transaction. Do not await another job's outcome in a handler: the waiting handler occupies a
    /// slot that the other job may need. Use [`Enqueue::after`](crate::Enqueue::after) instead. You can
    /// [call](crate::MeshHandle::call) a durable actor, which needs no slot.
    ///
    /// # Errors
    ///
    /// Fails only for a context created by [`testing::context`](crate::testing::context), which has
    /// no node.
    pub fn mesh(&self) -> Result<Mesh, JobError> {
        let none = || {
            JobError::permanent(
                "this JobContext was created for a test and has no node; create it with \
             TestMesh::context instead",
            )
        };
        let check = self.is_flow().then(|| -> Arc<RequestCheck> {
            let cx = self.clone();
            Arc::new(move |job| cx.check_names([job]))
        });
        Ok(self
            .0
            .extensions
            .get::<OwnMesh>()
            .ok_or_else(none)?
            .0
            .wait()
            .clone()
            .of_job(self.0.job.spec.clone(), check))
    }
}
