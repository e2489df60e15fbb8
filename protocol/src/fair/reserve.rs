//! Balances key affinity against idle slots and the rotation of tenants.

use std::time::Duration;

/// The conditions under which a claim takes *reserved* jobs, whose keys belong to other nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Reserve {
    /// A reserved job is skipped until it has been due for this long.
    pub age: Duration,
    /// The number of jobs that the node needs to keep its slots busy. If only one tenant has jobs
    /// of a priority, reserved jobs fill the claim to at most this size, and the claim ends there.
    /// With several tenants, reserved jobs stay in the rotation, because fairness outranks
    /// affinity.
    pub need: usize,
}
