//! Background tasks that run beside a node's actors until the node stops.

pub(super) mod arbiter_probe;
pub(super) mod erasure;
pub(super) mod failures;
pub(super) mod history;
pub(super) mod progress;
pub(super) mod report;
pub(super) mod retention;
