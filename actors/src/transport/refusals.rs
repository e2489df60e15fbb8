//! Logs rejected peers, with a rate limit so that unknown hosts cannot flood the log.

use std::fmt::Display;
use std::net::SocketAddr;
use std::time::Duration;

use crate::runtime::clock::Clock;
use crate::runtime::throttle::Throttle;

/// The minimum interval between a port's warnings about rejected peers, so that outsiders cannot
/// flood the log.
const REFUSALS_WARN_EVERY: Duration = Duration::from_secs(30);

/// Logs at most one warning per [`REFUSALS_WARN_EVERY`], with the number of suppressed warnings.
#[derive(Debug)]
pub(crate) struct Refusals(Throttle);

impl Default for Refusals {
    fn default() -> Self {
        Self(Throttle::new(REFUSALS_WARN_EVERY))
    }
}

impl Refusals {
    pub(crate) fn warn(&self, what: &str, from: SocketAddr, reason: &dyn Display) {
        let Some(not_logged) = self.0.admit(Clock.coarse()) else { return };
        tracing::warn!(
            %from,
            %reason,
            not_logged,
            runbook = "docs/runbook/nodes.md#peer-refused",
            "{what} was refused because the peer's mesh, key or protocol version does not match",
        );
    }
}
