//! The trait that all store requests implement.

/// A request to a store. The store replies with a [`StoreResult`](super::StoreResult) of the
/// response.
pub trait Request: Send + 'static {
    /// The response to a successful request.
    type Response: Send + 'static;
}
