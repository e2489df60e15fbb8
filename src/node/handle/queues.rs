//! Queues that a mesh pauses and resumes.

use meshwork_protocol::id::NameError;
use meshwork_protocol::store::StoreError;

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
