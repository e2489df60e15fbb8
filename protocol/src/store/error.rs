//! The error type of store requests.

use crate::envelope::Locked;
use crate::id::{Generation, NodeId, Owner};

/// The error returned when a request to the job store fails.
///
/// A failed request is never partially applied. Normally the database is unchanged, but if the
/// connection is lost during a commit, the request may have taken effect despite
/// [`Failed`](Self::Failed). See [`is_retryable`](Self::is_retryable) for which errors are
/// transient.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum StoreError {
    /// The node's lease has been revoked or no longer exists, so the node has lost its claims on
    /// jobs.
    #[error("the lease of {0} has expired and was revoked by another node")]
    LeaseLost(Owner),
    /// Another process registered with the same node name at the same time.
    #[error(
        "two processes tried to register with the node id {0} at the same time, and the other \
         one succeeded (as generation {1}); give each node its own id"
    )]
    Taken(NodeId, Generation),
    /// The store belongs to a different mesh. The value is the name of that mesh.
    #[error(
        "the store belongs to the mesh `{0}`: set this node's mesh_name to match, or use a \
         different store"
    )]
    OtherMesh(String),
    /// This version of meshwork cannot use the database file or server. The value explains why.
    #[error("{0}")]
    Unusable(String),
    /// The store is overloaded. Retry the request later.
    #[error("the store is busy: {0}")]
    Busy(String),
    /// The database reported an error or could not be reached. Retrying may succeed.
    #[error("the store failed: {0}")]
    Failed(String),
    /// The database was deleted, replaced, or taken over by a newer version, so this node can no
    /// longer store anything in it. The value explains what happened.
    #[error("the store is permanently unavailable: {0}")]
    Gone(String),
    /// The request needs a payload that is encrypted. The value names the remedy.
    #[error("{0}")]
    Encrypted(String),
    /// The store has been shut down and accepts no more requests.
    #[error("the store has stopped")]
    Stopped,
}

impl StoreError {
    /// Returns `true` if repeating the request may succeed, which is the case for
    /// [`Busy`](Self::Busy) and [`Failed`](Self::Failed).
    pub fn is_retryable(&self) -> bool {
        matches!(self, Self::Busy(_) | Self::Failed(_))
    }
}

impl From<Locked> for StoreError {
    fn from(locked: Locked) -> Self {
        Self::Encrypted(locked.to_string())
    }
}

/// The result of a request to the store.
pub type StoreResult<T> = Result<T, StoreError>;
