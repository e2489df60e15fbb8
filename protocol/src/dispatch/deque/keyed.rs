//! Decides which queued jobs with a routing key a thief is allowed to take.
//!
//! The hash ring ranks a few preferred nodes for each routing key. A thief that ranks before this
//! node can take a job at once. The other preferred nodes can take it once it has been queued for
//! half of `affinity_wait`, and any thief after the full `affinity_wait`.

use std::collections::BTreeMap;
use std::time::Duration;

use super::order::{Deque, DequeEntry};
use crate::dispatch::bounds::WORK_AHEAD;
use crate::id::NodeId;
use crate::member::load::Load;
use crate::routing::router::{KEY_NODES, Router, rank};
use crate::store::HandlerQueue;
use crate::time::{Instant, micros};

/// Evaluates which jobs with a routing key can be stolen at the time `now`.
#[derive(Clone, Copy, Debug)]
pub(super) struct KeyedSteals<'a> {
    pub(super) router: &'a Router,
    pub(super) wait: Duration,
    pub(super) now: Instant,
}

impl KeyedSteals<'_> {
    /// Takes up to `max` jobs for `thief`. Jobs without a routing key come first, followed by up to
    /// `keyed_max` jobs with a key. Keyed jobs are ordered by the thief's rank for their key on the
    /// hash ring, best first.
    pub(super) fn steal(
        &self,
        deque: &mut Deque,
        thief: &NodeId,
        max: usize,
        keyed_max: usize,
    ) -> Vec<DequeEntry> {
        let runs = |entry: &DequeEntry| {
            self.router.peers().runs(thief, &HandlerQueue::of(&entry.job.spec))
        };
        let mut entries = deque.steal_if(max, |entry| entry.job.spec.key.is_none() && runs(entry));
        let max = max.min(entries.len().saturating_add(keyed_max));
        for rank in 0..=KEY_NODES {
            let is_next = |entry: &DequeEntry| runs(entry) && self.rank(entry, thief) == Some(rank);
            entries.extend(deque.steal_if(max - entries.len(), is_next));
        }
        entries
    }

    /// Returns the thief's rank among the preferred nodes for a job's routing key. Returns `None`
    /// if the job has no routing key, or if the thief is not yet allowed to take the job.
    pub(super) fn rank(&self, entry: &DequeEntry, thief: &NodeId) -> Option<usize> {
        if entry.owned && self.now < entry.queued_at + self.wait / 2 {
            // Skip the lookup on the hash ring in the common case: no thief qualifies for a new job
            // that is on its own node.
            return None;
        }
        let spec = &entry.job.spec;
        let nodes = self.router.nodes(spec.key.as_deref()?, &HandlerQueue::of(spec));
        let theirs = rank(&nodes, thief);
        let wait = match theirs {
            _ if theirs < rank(&nodes, self.router.peers().me()) => Duration::ZERO,
            KEY_NODES => self.wait,
            _ => self.wait / 2,
        };
        (self.waited(entry) >= wait).then_some(theirs)
    }

    /// Returns how long a job has waited. A job that was stolen from its owner counts as having
    /// waited there for half of `wait`.
    fn waited(&self, entry: &DequeEntry) -> Duration {
        let before = self.wait / 2 * u32::from(entry.stolen && !entry.owned);
        before + self.now.saturating_since(entry.queued_at)
    }

    /// Counts the jobs with a routing key that have waited twice `affinity_wait` without being
    /// stolen.
    pub(super) fn overdue(&self, deque: &Deque) -> usize {
        let keyed = deque.stealable_entries().filter(|entry| entry.job.spec.key.is_some());
        keyed.filter(|entry| self.waited(entry) >= self.wait.saturating_mul(2)).count()
    }

    /// For each node that follows on the hash ring, counts the jobs that became stealable for it
    /// within the last half of `wait`. This includes nodes that have not asked to be notified of
    /// new work.
    pub(super) fn newly_available(&self, deque: &Deque) -> BTreeMap<NodeId, u32> {
        let (half, peers, mut counts) = (self.wait / 2, self.router.peers(), BTreeMap::new());
        for entry @ DequeEntry { job, .. } in deque.stealable_entries() {
            let Some(key) = job.spec.key.as_deref() else { continue };
            let of = HandlerQueue::of(&job.spec);
            let nodes = match self.waited(entry) {
                waited if waited < half || waited >= self.wait + half => continue,
                waited if waited < self.wait => self.router.nodes(key, &of),
                _ => self.router.ring().successors(key, 2 * KEY_NODES),
            };
            for node in nodes.into_iter().filter(|node| peers.runs(node, &of)) {
                *counts.entry(node.clone()).or_default() += 1;
            }
        }
        counts.remove(peers.me());
        counts
    }
}

/// Returns how many jobs with a routing key a thief can take in one steal: enough to keep its slots
/// busy, but not to even out the two deques. The result is at least one, because an empty offer
/// would only make the thief ask again.
pub(super) fn need_of(thief: &Load) -> usize {
    let slots = u64::from(thief.slots);
    let ahead = (slots * micros(WORK_AHEAD)).checked_div(thief.service_us.into()).unwrap_or(0);
    let need = (slots + ahead).saturating_sub(u64::from(thief.running) + u64::from(thief.queued));
    usize::try_from(need).unwrap_or(usize::MAX).max(1)
}
