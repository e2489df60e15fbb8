//! Detects that this node is isolated from the mesh.
//!
//! If neither the probed members nor the indirect probers reply, they are probably not all dead.
//! More likely, this node cannot send or receive. The node therefore accuses no member until it has
//! probed several. It then reports itself as isolated, and does not gossip the deaths that it
//! infers while isolated. Once it is reachable again, it extends its suspicion timeouts by the
//! duration of the isolation.

use crate::time::Instant;

/// A node considers itself isolated after this many consecutive probes during which no member
/// replied.
const SILENT_PROBES: u32 = 3;

#[derive(Debug, Default)]
pub(super) struct Isolation {
    /// When this node last received a reply.
    answered_at: Option<Instant>,
    /// The number of consecutive probes during which no member replied.
    silent: u32,
    /// When the current isolation started, if any.
    since: Option<Instant>,
}

impl Isolation {
    pub(super) fn is_isolated(&self) -> bool {
        self.since.is_some()
    }

    /// Returns whether this node is or may be isolated.
    pub(super) fn may_be_isolated(&self) -> bool {
        self.silent > 0 || self.is_isolated()
    }

    /// Records a reply. If the reply ends an isolation, returns the isolation's start time.
    pub(super) fn answered(&mut self, now: Instant) -> Option<Instant> {
        (self.answered_at, self.silent) = (Some(now), 0);
        self.since.take()
    }

    /// Returns whether no reply has arrived since `then`.
    pub(super) fn is_silent_since(&self, then: Instant) -> bool {
        self.answered_at.is_none_or(|at| at < then)
    }

    /// Records a probe during which no member replied. Returns `true` if the node has just become
    /// isolated.
    pub(super) fn unanswered(&mut self, now: Instant) -> bool {
        self.silent += 1;
        let begins = self.silent >= SILENT_PROBES && self.since.is_none();
        if begins {
            self.since = Some(now);
        }
        begins
    }

    /// Resets the count of unanswered probes. Called after this node has stalled, because replies
    /// missed during a stall say nothing about the peers.
    pub(super) fn void(&mut self) {
        self.silent = 0;
    }
}
