//! The bounds that several membership modules use, each with the reason for its value.

use std::time::Duration;

use crate::bounds::RESPONSE_TIMEOUT;

/// The maximum number of seed names or addresses through which a node tries to join.
pub const SEEDS_MAX: usize = 64;

/// The maximum number of indirect probes that a node runs for other members at once. Each member
/// asks at most [`INDIRECT_PINGS_MAX`](super::config::INDIRECT_PINGS_MAX) nodes for help per
/// period, so in practice no node reaches this maximum. If a node does refuse a request, the
/// requester loses only one of its several helpers.
pub const RELAYS_MAX: usize = 256;

/// If a joining node's name is already in use, the member with that name gets this long to answer a
/// ping. This wait is shorter than the joining node's own timeout.
pub const ADMISSION_WAIT: Duration = Duration::from_millis(1_500);

const _: () = assert!(
    ADMISSION_WAIT.as_millis() < RESPONSE_TIMEOUT.as_millis(),
    "a newcomer still listens when its admission is decided"
);
