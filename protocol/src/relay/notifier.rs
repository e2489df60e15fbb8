//! Merges the hints that one process sends through the store, and limits their rate.
//!
//! Each notifying transaction takes a server-wide lock and wakes every listening session. A process
//! therefore has at most one in flight, and under load sends fewer, larger transactions.

use std::time::Duration;

use crate::bounds::FINISHED_IDS_MAX;
use crate::id::NodeId;
use crate::store::nodes::relay::SendHints;
use crate::time::Instant;
use crate::wire::hint::Hint;
use crate::wire::nudge::Nudge;

/// The maximum number of hints that wait to be sent. A receiver's connection buffers twice as many.
const HINTS_MAX: usize = 128;

/// The time that one hint costs in the rate limiter. It allows 500 single-hint transactions per
/// second, which is more than one caller needs.
const HINT_COST: Duration = Duration::from_millis(2);

/// The maximum time that one transaction costs in the rate limiter. A busy process therefore sends
/// 100 transactions per second.
const BATCH_COST_MAX: Duration = Duration::from_millis(10);

/// The rate limiter's burst allowance, so that the few hints of one call never wait.
const BURST: Duration = Duration::from_millis(20);

/// The hints that wait to be sent.
#[derive(Debug)]
pub struct Notifier {
    me: NodeId,
    hints: Vec<(Option<NodeId>, Hint)>,
    cost: Duration,
    /// The rate limiter's virtual time: when the cost of all earlier transactions has elapsed.
    paid_at: Instant,
    is_sending: bool,
}

impl Notifier {
    /// Creates the notifier of the node or client `me`.
    pub fn new(me: NodeId) -> Self {
        Self {
            me,
            hints: Vec::new(),
            cost: Duration::ZERO,
            paid_at: Instant::ZERO,
            is_sending: false,
        }
    }

    /// Queues a hint for one process, or for all nodes. It is dropped if the queue is full.
    pub fn push(&mut self, to: Option<NodeId>, hint: Hint) {
        self.cost = (self.cost + HINT_COST).min(BATCH_COST_MAX);
        let is_merged = self.hints.iter_mut().rev().any(|it| it.0 == to && merge(&mut it.1, &hint));
        if !is_merged && self.hints.len() < HINTS_MAX {
            self.hints.push((to, hint));
        }
    }

    /// Returns the request to send now. Call [`sent`](Self::sent) when it has succeeded or failed.
    pub fn take(&mut self, now: Instant) -> Option<SendHints> {
        self.next_deadline().filter(|at| *at <= now)?;
        self.paid_at = self.paid_at.max(now) + std::mem::take(&mut self.cost);
        self.is_sending = true;
        Some(SendHints { from: self.me.clone(), hints: std::mem::take(&mut self.hints) })
    }

    /// Notes that the request in flight has completed.
    pub fn sent(&mut self) {
        self.is_sending = false;
    }

    /// Returns the time at which [`take`](Self::take) will return a request.
    pub fn next_deadline(&self) -> Option<Instant> {
        (!self.is_sending && !self.hints.is_empty()).then(|| self.paid_at - BURST)
    }
}

/// Tries to merge `new` into `queued`, and returns whether it did.
fn merge(queued: &mut Hint, new: &Hint) -> bool {
    // Merge only nudges of the same kind, because a receiver treats `Nudge::WAKE`, nudges for due
    // jobs and nudges for future jobs differently.
    let kind = |nudge: Nudge| (nudge == Nudge::WAKE, nudge.due_in.is_zero());
    match (queued, new) {
        (Hint::Nudge(nudge), &Hint::Nudge(other)) => {
            let is_alike = kind(*nudge) == kind(other);
            if is_alike {
                *nudge = nudge.and(other);
            }
            is_alike
        }
        (Hint::Watch(jobs), Hint::Watch(more)) | (Hint::Finished(jobs), Hint::Finished(more)) => {
            let has_room = jobs.len() + more.len() <= FINISHED_IDS_MAX;
            if has_room {
                jobs.extend_from_slice(more);
            }
            has_room
        }
        (Hint::Cancelled, Hint::Cancelled) | (Hint::Parcels, Hint::Parcels) => true,
        _ => false,
    }
}
