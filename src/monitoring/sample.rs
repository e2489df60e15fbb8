//! A snapshot of all metrics of a node.

use meshwork_actors::runtime::metrics::MetricsSnapshot;
use meshwork_protocol::activity::Activity;
use meshwork_protocol::id::NodeId;
use meshwork_protocol::member::load::Load;
use serde::{Deserialize, Serialize};

/// A snapshot of all metrics of a node, returned by [`Mesh::sample`](crate::Mesh::sample).
///
/// The values are read at nearly the same moment, but not atomically. To compute a rate, subtract
/// two samples that have the same `started_us`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Sample {
    /// The node's name.
    pub node: NodeId,
    /// When the node started counting, in microseconds since its machine booted (monotonic clock).
    pub started_us: u64,
    /// When the sample was taken, in microseconds on the same clock as `started_us`.
    pub taken_us: u64,
    /// The number of members that the node considers present, including itself.
    pub members: usize,
    /// The node's current load.
    pub load: Load,
    /// The node's counters.
    pub counters: MetricsSnapshot,
    /// Counts and durations of the node's work, by tenant, handler and peer.
    pub activity: Activity,
}
