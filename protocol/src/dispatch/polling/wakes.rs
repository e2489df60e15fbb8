//! Limits how often a node sends a *wake*: a nudge to every peer in its group, the nodes with the
//! same handlers.
//!
//! A wake reaches the whole group, so a received wake counts like a sent one. It starts a pause
//! without wakes, and replaces any wake that this node was about to send. A wake that is requested
//! during the pause is sent when the pause ends. Receivers pause for longer than the sender, each
//! by a different amount, so that usually only one of them sends the next wake.

use std::time::Duration;

use crate::dispatch::roles::Roles;
use crate::time::Instant;

/// The minimum interval between two wakes of a group. Each wake costs every idle member a claim.
const WAKE_PAUSE: Duration = Duration::from_millis(50);

/// The interval between two wakes is at least this time multiplied by the size of the group. That
/// limits a large group to about 1,000 nudges per second.
const WAKE_PAUSE_PER_NODE: Duration = Duration::from_millis(1);

/// The state of the rate limit.
#[derive(Debug, Default)]
pub(super) struct WakeLimiter {
    /// When the group was last woken, by any member.
    last: Option<Instant>,
    paused_until: Instant,
    is_requested: bool,
    /// Whether the group was woken since this node last found the store empty.
    is_backlog_known: bool,
}

impl WakeLimiter {
    /// Requests a wake as soon as the rate limit allows.
    pub(super) fn request(&mut self) {
        self.is_requested = true;
    }

    /// Requests a wake for a lasting condition, unless the group was woken within `interval`.
    pub(super) fn remind(&mut self, now: Instant, interval: Duration) {
        self.is_requested |= self.last.is_none_or(|last| now >= last + interval);
    }

    /// Records a full claim. Wakes the group at once for a new backlog, and once per `interval` for
    /// a known one.
    pub(super) fn found_backlog(&mut self, now: Instant, interval: Duration) {
        self.is_requested |= !self.is_backlog_known;
        self.remind(now, interval);
    }

    /// Records that a claim has emptied the store. Cancels any requested wake, because the peers
    /// would find no jobs.
    pub(super) fn found_empty(&mut self) {
        (self.is_requested, self.is_backlog_known) = (false, false);
    }

    /// Records that a peer has woken the group.
    pub(super) fn received(&mut self, now: Instant, roles: &Roles) {
        let pause = pause(roles);
        let extra = pause / count(roles.group().len() + 1) * count(roles.rank() + 1);
        self.woken(now, pause + extra);
    }

    /// Returns `true` if the group must be woken now.
    pub(super) fn take_due(&mut self, now: Instant, roles: &Roles) -> bool {
        let is_due = self.poll_timeout().is_some_and(|at| at <= now);
        if is_due {
            self.woken(now, pause(roles));
        }
        is_due
    }

    pub(super) fn poll_timeout(&self) -> Option<Instant> {
        self.is_requested.then_some(self.paused_until)
    }

    fn woken(&mut self, now: Instant, pause: Duration) {
        (self.last, self.paused_until) = (Some(now), now + pause);
        (self.is_requested, self.is_backlog_known) = (false, true);
    }
}

fn pause(roles: &Roles) -> Duration {
    WAKE_PAUSE.max(WAKE_PAUSE_PER_NODE * count(roles.group().len() + 1))
}

fn count(nodes: usize) -> u32 {
    u32::try_from(nodes).unwrap_or(u32::MAX)
}
