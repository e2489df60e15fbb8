//! The status of a singleton, for operators.

use serde::Serialize;

use crate::durable::singleton::Holder;
use crate::id::NodeId;
use crate::store::LeaseRow;

/// A singleton that has started at least once.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct SingletonStatus {
    /// The name of the singleton.
    pub name: String,
    /// The node that runs the singleton. A crashed node is shown until its lease has expired.
    pub node: Option<NodeId>,
    /// The time of the latest start, in milliseconds since the Unix epoch. `None` if
    /// version 0.1.2 stored the record.
    pub started_ms: Option<u64>,
    /// The number of restarts, including moves during deployments.
    pub restarts: u64,
    /// The code revision of the latest start.
    pub revision: u32,
    /// How many nodes in a row have crashed while running the singleton.
    pub crashes: usize,
    /// If crashes have halted the singleton, the time of its next start, in milliseconds since the
    /// Unix epoch.
    pub halted_until_ms: Option<u64>,
    /// How many times in a row the singleton has panicked or stopped by itself.
    pub failures: u32,
    /// The reason for the latest failure.
    pub error: Option<String>,
}

impl SingletonStatus {
    /// Builds the status from a singleton's record and the leases of the mesh.
    #[doc(hidden)]
    pub fn of(name: String, holder: Holder, leases: &[LeaseRow]) -> Self {
        let Holder {
            lease,
            started_ms,
            restarts,
            revision,
            crashes,
            halted_until_ms,
            failures,
            error,
            ..
        } = holder;
        let mut live = leases.iter().filter(|it| !it.reaped).map(|it| &it.owner);
        let lease =
            lease.filter(|(node, of)| live.any(|it| it.node == *node && it.generation == *of));
        let (node, crashes) = (lease.map(|(node, _)| node), crashes.len());
        Self {
            name,
            node,
            started_ms,
            restarts,
            revision,
            crashes,
            halted_until_ms,
            failures,
            error,
        }
    }
}
