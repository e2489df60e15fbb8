//! Background tasks that run beside a node's actors until the node stops.

#[cfg(feature = "periodic")]
pub(super) mod periodic;
pub(super) mod progress;
pub(super) mod pulse;
pub(super) mod retention;
