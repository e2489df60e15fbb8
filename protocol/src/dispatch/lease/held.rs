//! Renews one lease, and gives it up when it is reaped or no renewal succeeds in time.

use std::collections::VecDeque;

use super::LeaseConfig;
use crate::time::Instant;

/// The store's answer to a renewal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RenewOutcome {
    /// The store has recorded the renewal.
    Renewed,
    /// The lease had already been reaped.
    Lost,
    /// The request failed or timed out, so the renewal may or may not be recorded.
    Failed,
}

/// Why a lease is over.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LossReason {
    /// Another node has reaped the lease and requeued its jobs.
    Reaped,
    /// No renewal succeeded in time, so another node may reap the lease at any moment.
    Expired,
}

/// An action that a [`HeldLease`] requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HeldLeaseEffect {
    /// Renew the lease ahead of all other store requests, and pass the result to
    /// [`HeldLease::handle_renewed`].
    Renew {
        /// The time of the request, to be passed back with the result.
        sent_at: Instant,
    },
    /// Stop every handler and discard every claim. This is the final effect.
    Lost {
        /// The reason.
        reason: LossReason,
    },
}

/// The holder's view of one lease.
///
/// Handlers stop without waiting for [`HeldLeaseEffect::Lost`], because the deadline is checked
/// before each poll of a handler.
#[derive(Debug)]
pub struct HeldLease {
    config: LeaseConfig,
    deadline: Instant,
    next_renew: Instant,
    last_sent: Instant,
    over: bool,
    effects: VecDeque<HeldLeaseEffect>,
}

impl HeldLease {
    /// Tracks a lease that the store has granted. `sent_at` is the time just before it was
    /// requested.
    pub fn new(config: LeaseConfig, sent_at: Instant) -> Self {
        Self {
            config,
            deadline: sent_at + config.valid(),
            next_renew: sent_at + config.period(),
            last_sent: sent_at,
            over: false,
            effects: VecDeque::new(),
        }
    }

    /// Returns when the lease ends unless it is renewed. The deadline never decreases, and is fixed
    /// once the lease is lost.
    pub fn deadline(&self) -> Instant {
        self.deadline
    }

    /// Whether the lease holds at `now`.
    pub fn is_valid(&self, now: Instant) -> bool {
        !self.over && now < self.deadline
    }

    /// Handles the reply to the renewal sent at `sent_at`. Replies may be late, overlapping or
    /// duplicated.
    ///
    /// A reply after the deadline does not revive the lease, because the handlers have already
    /// stopped.
    pub fn handle_renewed(&mut self, now: Instant, sent_at: Instant, outcome: RenewOutcome) {
        if self.over {
            return;
        }
        if outcome == RenewOutcome::Lost {
            self.lose(LossReason::Reaped);
        } else if now >= self.deadline {
            self.lose(LossReason::Expired);
        } else if outcome == RenewOutcome::Renewed {
            // A `sent_at` in the future could only come from the wrong clock, and must not lengthen
            // the lease.
            let sent_at = sent_at.min(now);
            self.deadline = self.deadline.max(sent_at + self.config.valid());
        } else if sent_at == self.last_sent {
            // Retry early only if the latest renewal has failed.
            self.next_renew = self.next_renew.min(now + self.config.spacing());
        }
    }

    /// Schedules the next renewal as early as the rate limit allows, because its reply is needed
    /// soon.
    pub fn renew_soon(&mut self, now: Instant) {
        let soonest = now.max(self.last_sent + self.config.spacing());
        self.next_renew = self.next_renew.min(soonest);
    }

    /// Returns when to call [`HeldLease::handle_timeout`] next.
    pub fn poll_timeout(&self) -> Option<Instant> {
        (!self.over).then(|| self.next_renew.min(self.deadline))
    }

    /// Expires or renews the lease, if either is due.
    pub fn handle_timeout(&mut self, now: Instant) {
        if self.over {
            return;
        }
        if now >= self.deadline {
            self.lose(LossReason::Expired);
        } else if now >= self.next_renew {
            self.last_sent = now;
            self.next_renew = now + self.config.period();
            self.effects.push_back(HeldLeaseEffect::Renew { sent_at: now });
        }
    }

    /// Takes the oldest pending effect.
    pub fn poll_effect(&mut self) -> Option<HeldLeaseEffect> {
        self.effects.pop_front()
    }

    fn lose(&mut self, reason: LossReason) {
        self.over = true;
        self.effects.clear();
        self.effects.push_back(HeldLeaseEffect::Lost { reason });
    }
}
