//! Queues that a mesh pauses and resumes.

use meshwork_protocol::id::{NameError, QueueName};
use meshwork_protocol::store::{ListQueues, QueueStatus, SetPaused, StoreError};

use crate::node::handle::mesh::Mesh;

/// Why a queue was not paused or resumed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum QueueError {
    /// No queue can be called so.
    #[error("queue: {0}")]
    BadName(#[from] NameError),
    /// The store did not take it. Whether it was done is not known then, and asking again is safe.
    #[error(transparent)]
    Store(#[from] StoreError),
}

impl Mesh {
    /// Pauses a queue, over the whole mesh: none of its jobs begins on any node, until somebody
    /// [resumes](Self::resume_queue) it, whatever restarts meanwhile. New ones are accepted and wait; what runs, or
    /// was started and is about to, goes on. Returns whether it was not paused before. Jobs that name no queue are in `default`.
    ///
    /// # Errors
    /// [`QueueError`].
    pub async fn pause_queue(&self, queue: impl AsRef<str>) -> Result<bool, QueueError> {
        self.set_paused(queue.as_ref(), true).await
    }

    /// Lets the jobs of a queue begin again: those that are due at the next look of each node at the store, which is
    /// within its [`poll_interval`](crate::MeshBuilder::poll_interval), and with PostgreSQL at once. Returns whether
    /// it was paused.
    ///
    /// # Errors
    /// [`QueueError`].
    pub async fn resume_queue(&self, queue: impl AsRef<str>) -> Result<bool, QueueError> {
        self.set_paused(queue.as_ref(), false).await
    }

    async fn set_paused(&self, queue: &str, is_paused: bool) -> Result<bool, QueueError> {
        let queue = QueueName::new(queue)?;
        Ok(self.store().call(SetPaused { queue, is_paused }).await?)
    }

    /// The queues that are paused or have jobs which wait, by name.
    ///
    /// # Errors
    /// [`StoreError`].
    pub async fn queues(&self) -> Result<Vec<QueueStatus>, StoreError> {
        self.store().call(ListQueues).await
    }
}
