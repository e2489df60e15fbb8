//! The trait that all store requests implement.

use super::fair_queue::TrafficClass;

/// A request to a store. The store replies with a [`StoreResult`](super::StoreResult) of the
/// response.
pub trait Request: Send + 'static {
    /// The response to a successful request.
    type Response: Send + 'static;

    /// The class in which a SQL store queues the request.
    const CLASS: TrafficClass = TrafficClass::Jobs;
}
