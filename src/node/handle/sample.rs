//! All figures of a node at one moment.

use meshwork_actors::runtime::metrics::MetricsSnapshot;
use meshwork_protocol::activity::Activity;
use meshwork_protocol::id::NodeId;
use meshwork_protocol::load::Load;
use serde::{Deserialize, Serialize};

/// All figures of a node at about one moment. Rates are differences of two samples with the same `started_us`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Sample {
    /// The node.
    pub node: NodeId,
    /// When it began to count, in microseconds since its machine started.
    pub started_us: u64,
    /// When this was taken, by the same clock.
    pub taken_us: u64,
    /// Members that it takes to be present, itself included.
    pub members: usize,
    /// How busy it is.
    pub load: Load,
    /// Its counters.
    pub counters: MetricsSnapshot,
    /// What it has done, by tenant, handler and peer, and how long that took.
    pub activity: Activity,
}
