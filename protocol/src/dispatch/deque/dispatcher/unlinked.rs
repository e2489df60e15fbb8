//! Bounds the deque of a node whose unlinked peers could run its jobs.
//!
//! Such peers cannot steal, so the store is the shared queue. The node takes one job per credit,
//! plus [`UNLINKED_AHEAD`] of work. With long jobs, that extra work amounts to zero jobs. With
//! short jobs, it fills the deque. The other jobs stay unclaimed, and the node wakes its peers as
//! it does with a full deque.

use std::time::Duration;

use super::{Dispatcher, Effect};
use crate::id::NodeId;
use crate::job::JobSpec;
use crate::time::Instant;
use crate::wire::nudge::Nudge;

/// The amount of work that a node queues if it has unlinked peers, which cannot steal from it. A
/// claim on a distant database completes within half of this time. Waking a peer through the store
/// would not start the jobs much sooner.
const UNLINKED_AHEAD: Duration = Duration::from_millis(125);

/// How long a node waits after nudging an unlinked peer before it polls for the job itself. Not
/// every store delivers the nudge, and the peer may have left. The delay exceeds the poll interval
/// behind a connection pooler.
const UNLINKED_HEAD_START: Duration = Duration::from_millis(250);

impl Dispatcher {
    /// Updates the unlinked peers that have one of this node's handlers.
    pub(super) fn review_unlinked(&mut self) {
        let (peers, unlinked) = (self.router.peers(), self.roles.unlinked().iter());
        let unlinked: Vec<_> =
            unlinked.filter(|it| peers.shares_a_handler_with(it)).cloned().collect();
        if unlinked != self.unlinked {
            // Check the store, because a peer that has left may not have claimed the jobs that it
            // was last nudged about.
            self.claim_loop.poller.changed(None);
            self.unlinked = unlinked;
        }
    }

    /// Returns by how many jobs the deque's length may exceed the credits. One credit starts
    /// `chunk_size` jobs. Returns `None` if every peer can steal.
    pub(super) fn unlinked_ahead(&self, chunk_size: usize) -> Option<usize> {
        (!self.unlinked.is_empty()).then(|| {
            let soon = if self.claim_loop.permits.is_stalled() {
                0
            } else {
                self.pace.jobs_within(UNLINKED_AHEAD)
            };
            let in_chunks = self.budget.credits().saturating_mul(chunk_size - 1);
            // Cap at twice the capacity, because half of the result serves as the low-water mark.
            soon.saturating_add(in_chunks).min(2 * self.capacity.max())
        })
    }

    /// Returns how many jobs like this one share a slot.
    pub(super) fn chunk_size_of(&self, job: &JobSpec) -> usize {
        self.chunk_buffer.rule(job).map_or(1, |rule| rule.max_jobs)
    }

    /// Returns `true` if a new job would have to wait in this deque, out of the reach of unlinked
    /// peers.
    pub(super) fn would_hoard(&self, job: &JobSpec) -> bool {
        if self.unlinked.is_empty() || job.pinned || self.is_quiet(job) {
            return false;
        }
        let held = self.deque.startable() + self.capacity.reserved();
        let credits = self.budget.credits() + self.budget.reserved();
        self.unlinked_ahead(self.chunk_size_of(job)).is_some_and(|ahead| held >= credits + ahead)
    }

    /// Returns `true` if the deque already holds so many jobs above its lowest priority that
    /// further ones should be left to unlinked peers.
    pub(super) fn has_enough_urgent(&self) -> bool {
        self.unlinked_ahead(self.chunk_size).is_some_and(|ahead| {
            let lowest = self.deque.lowest();
            self.deque.entries().filter(|it| Some(it.job.spec.priority) > lowest).count() > ahead
        })
    }

    /// Schedules a fallback claim on this node, in case `node` is unlinked and does not act on its
    /// nudge.
    pub(super) fn schedule_fallback_claim(&mut self, now: Instant, node: &NodeId, nudge: Nudge) {
        if self.unlinked.binary_search(node).is_ok() {
            let nudge = Nudge { due_in: nudge.due_in.saturating_add(UNLINKED_HEAD_START), ..nudge };
            self.claim_loop.poller.reported(now, nudge);
            self.nudge_host(nudge);
        }
    }

    /// Nudges the peers with the same handlers. Also nudges the unlinked peers that share only some
    /// handlers, because they cannot get the jobs by stealing.
    pub(super) fn wake_peers(&mut self, nudge: Nudge) {
        let group = self.roles.group();
        let others = self.unlinked.iter().filter(|node| group.binary_search(node).is_err());
        let peers = group.iter().chain(others);
        self.effects.extend(peers.map(|node| Effect::Send(node.clone(), nudge.into())));
    }
}
