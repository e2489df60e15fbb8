//! What a handler has of its node: the node itself, and values that it is given while it runs.

use std::sync::OnceLock;

use crate::handler::{JobContext, JobError};
use crate::node::handle::mesh::Mesh;

/// Set right after the actors are started, with no await in between.
#[derive(Default)]
pub(crate) struct OwnMesh(pub(crate) OnceLock<Mesh>);

impl JobContext {
    /// The node that runs this attempt: for batches, look-ups, passes, and code that takes a [`Mesh`].
    ///
    /// For a further job prefer [`enqueue`](Self::enqueue), which also works while the node shuts down. Do not await
    /// the outcome of another job: that keeps a slot, which the other may need. [`Enqueue::after`](crate::Enqueue::after)
    /// keeps none.
    ///
    /// # Errors
    /// Only of a context that [`testing::context`](crate::testing::context) has made, which has no node.
    pub fn mesh(&self) -> Result<Mesh, JobError> {
        let none = || JobError::permanent("this JobContext has no node: use TestMesh::context");
        Ok(self.0.extensions.get::<OwnMesh>().ok_or_else(none)?.0.wait().clone())
    }
}
