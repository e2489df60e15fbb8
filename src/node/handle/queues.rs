//! The error type for pausing and resuming queues.

use meshwork_protocol::id::NameError;
use meshwork_protocol::store::StoreError;

/// An error returned by [`Mesh::pause_queue`](crate::Mesh::pause_queue) or
/// [`Mesh::resume_queue`](crate::Mesh::resume_queue).
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum QueueError {
    /// The queue name is invalid.
    #[error("queue: {0}")]
    BadName(#[from] NameError),
    /// The store request failed. The change may or may not have been applied, and it is safe to
    /// retry.
    #[error(transparent)]
    Store(#[from] StoreError),
}
