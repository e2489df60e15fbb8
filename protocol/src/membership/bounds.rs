//! The shared bounds of membership, each with the reason for its value.

use std::time::Duration;

use crate::bounds::RESPONSE_TIMEOUT;

/// The maximum number of seed names or addresses through which a node tries to join.
pub const SEEDS_MAX: usize = 64;

/// The maximum number of indirect probes that a node runs for other members at once. A member
/// requests at most [`INDIRECT_PINGS_MAX`](super::config::INDIRECT_PINGS_MAX) per period, so this is more than ever choose the same
/// helper at once. Beyond it, the requester loses only one of several helpers.
pub const RELAYS_MAX: usize = 256;

/// How long the current holder of a joining node's name has to answer. It is shorter than the
/// joining node's own timeout.
pub const ADMISSION_WAIT: Duration = Duration::from_millis(1_500);

const _: () = assert!(
    ADMISSION_WAIT.as_millis() < RESPONSE_TIMEOUT.as_millis(),
    "a newcomer still listens when its admission is decided"
);
