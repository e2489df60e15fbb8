//! Detects that this node is isolated from the mesh.
//!
//! If neither the probed members nor the indirect probers reply, it is more likely that this node
//! cannot send or receive than that all the others are dead. The node therefore suspects itself
//! first. It accuses no member until it has tried several, then reports itself as isolated, and
//! does not gossip the deaths that it infers in the meantime. Once it is reachable again, those
//! members get the time to refute that they missed.

use crate::time::Instant;

/// Probes in a row without a word of anybody after which a node takes itself to be isolated.
const SILENT_PROBES: u32 = 3;

#[derive(Debug, Default)]
pub(super) struct Isolation {
    /// When somebody last answered this node.
    answered_at: Option<Instant>,
    /// Probes that have ended since without a word of anybody.
    silent: u32,
    /// Since when this node is isolated, if it is.
    since: Option<Instant>,
}

impl Isolation {
    pub(super) fn is_isolated(&self) -> bool {
        self.since.is_some()
    }

    /// Whether it may be isolated, and is to know soon.
    pub(super) fn is_doubtful(&self) -> bool {
        self.silent > 0 || self.is_isolated()
    }

    /// Somebody has answered; returns since when nobody had, if that was an isolation.
    pub(super) fn answered(&mut self, now: Instant) -> Option<Instant> {
        (self.answered_at, self.silent) = (Some(now), 0);
        self.since.take()
    }

    /// Whether nobody has answered since then.
    pub(super) fn is_silent_since(&self, then: Instant) -> bool {
        self.answered_at.is_none_or(|at| at < then)
    }

    /// A probe has ended without a word of anybody; returns whether the node is isolated from now on.
    pub(super) fn unanswered(&mut self, now: Instant) -> bool {
        self.silent += 1;
        let begins = self.silent >= SILENT_PROBES && self.since.is_none();
        if begins {
            self.since = Some(now);
        }
        begins
    }

    /// Time in which this node stood still is no silence of others.
    pub(super) fn void(&mut self) {
        self.silent = 0;
    }
}
