//! The frames of the streams that carry the traffic of applications between nodes.

use serde::{Deserialize, Serialize};

/// The part of a node that a payload is for. Each service has its own encoding.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Service {
    /// The host of durable actors.
    Actors,
    /// The singletons.
    Singletons,
}
