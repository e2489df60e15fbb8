//! Tells the operator whom a port refuses, without letting strangers fill the log.

use std::cell::Cell;
use std::fmt::Display;
use std::net::SocketAddr;

use meshwork_protocol::limits::REFUSALS_WARN_EVERY;
use meshwork_protocol::time::Instant;

use crate::runtime::clock::Clock;

/// Warns once in [`REFUSALS_WARN_EVERY`], with the number of those left out.
#[derive(Debug, Default)]
pub(crate) struct Refusals {
    quiet_until: Cell<Instant>,
    left_out: Cell<u64>,
}

impl Refusals {
    pub(crate) fn warn(&self, what: &str, from: SocketAddr, reason: &dyn Display) {
        let now = Clock.coarse();
        if now < self.quiet_until.get() {
            self.left_out.update(|n| n + 1);
            return;
        }
        self.quiet_until.set(now + REFUSALS_WARN_EVERY);
        tracing::warn!(
            %from,
            %reason,
            not_logged = self.left_out.take(),
            runbook = "docs/RUNBOOK.md#peer-refused",
            "{what} was refused",
        );
    }
}
