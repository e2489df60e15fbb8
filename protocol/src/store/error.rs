//! Why a store did not do what it was asked.

use crate::id::{Generation, NodeId, Owner};

/// Why a store did not do what it was asked. The database is as it was before.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum StoreError {
    /// The owner's row is gone or reaped: its claims are no longer its own.
    #[error("the lease of {0} has expired and was revoked by another node")]
    LeaseLost(Owner),
    /// Another generation of this node was registered meanwhile.
    #[error(
        "another process registered generation {1} of node {0} at the same time; give each node \
         its own id"
    )]
    Taken(NodeId, Generation),
    /// Another mesh has this store.
    #[error(
        "the store belongs to the mesh `{0}`: set this node's mesh_name to match, or use a \
         different store"
    )]
    OtherMesh(String),
    /// The file or server is not one that this version can use.
    #[error("{0}")]
    Unusable(String),
    /// Too many requests wait. Try again.
    #[error("the store is busy: {0}")]
    Busy(String),
    /// The database failed.
    #[error("the store failed: {0}")]
    Failed(String),
    /// The database is not there any more, for this reason: nothing that it is given will be found again.
    #[error("the store is permanently unavailable: {0}")]
    Gone(String),
    /// The store has stopped.
    #[error("the store has stopped")]
    Stopped,
}

impl StoreError {
    /// Whether the same request may succeed later.
    pub fn is_retryable(&self) -> bool {
        matches!(self, Self::Busy(_) | Self::Failed(_))
    }
}

/// A store's answer to a request.
pub type StoreResult<T> = Result<T, StoreError>;
