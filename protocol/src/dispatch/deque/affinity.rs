//! Decides what a node does about the jobs in the store whose routing keys belong to other nodes.
//!
//! Claims skip such *reserved* jobs and report them to the node. For each owner of a key, the node
//! measures how long its own claims have kept reporting that owner's jobs. The node then escalates:
//!
//! | after | action |
//! |---|---|
//! | no time | The node nudges the owner. Jobs without a live owner, such as those from SQL, are routed to one. |
//! | half of `affinity_wait` | If the node needs work, it takes over jobs for which it is next on the hash ring. |
//! | `affinity_wait` | The node's claims take as many reserved jobs of that age as the node needs. |
//!
//! Escalating by a job's age alone would not work. A job can be old before its owner is notified,
//! if the job was enqueued in a long transaction or was found only by a poll.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use indexmap::IndexMap;

use crate::id::NodeId;
use crate::routing::router::Router;
use crate::store::jobs::affinity::{ROUTE_RANGES_MAX, Reserve, ReservedRange, Route};
use crate::time::Instant;

/// Once a job has been due for this much longer than `affinity_wait`, any node that needs work may
/// claim it. That includes a node that has not seen the job before. No job then starves if its
/// owner is gone.
const RESERVED_MAX: Duration = Duration::from_secs(1);

/// In an *overflow*, a node takes over jobs that are reserved for another node. It takes this many
/// times the jobs that it needs, so that `Route` requests are rarer than claims.
const OVERFLOW_ROUNDS: usize = 3;

/// If an attempt to take over reserved jobs found none, the next attempt waits this many times
/// `affinity_wait`.
const OVERFLOW_PAUSE: u32 = 4;

/// A node for which every recent claim has reported reserved jobs.
#[derive(Clone, Copy, Debug)]
struct ReportedOwner {
    since: Instant,
    nudged_at: Instant,
}

/// The reserved jobs that this node knows of.
#[derive(Debug, Default)]
pub(crate) struct ReservedJobs {
    wait: Duration,
    owners: IndexMap<NodeId, ReportedOwner>,
    /// Whether an owner's jobs have waited for `wait`.
    is_overdue: bool,
    /// The earliest time at which a claim is worthwhile, if the node needs work.
    claim_at: Option<Instant>,
    /// Whether the timer for `claim_at` is pending.
    is_armed: bool,
    is_routing: bool,
    overflow_at: Instant,
}

impl ReservedJobs {
    pub(crate) fn new(wait: Duration) -> Self {
        Self { wait, ..Self::default() }
    }

    /// Returns `true` if reserved jobs may be taken now.
    pub(crate) fn is_due(&self, now: Instant) -> bool {
        self.claim_at.is_some_and(|at| at <= now)
    }

    /// Returns the conditions under which a claim takes reserved jobs, given that this node needs
    /// `need` jobs. Returns `None` if affinity is turned off, or if no peer shares a handler with
    /// this node.
    pub(crate) fn reserve(&self, router: &Router, need: usize) -> Option<Reserve> {
        let age = if self.is_overdue { self.wait } else { self.wait.saturating_add(RESERVED_MAX) };
        (!self.wait.is_zero() && router.peers().share_a_handler()).then_some(Reserve { age, need })
    }

    /// Processes the reserved jobs that a claim reported. The claim returned `got` jobs, and the
    /// node needed `need`. `may_overflow` is whether the node has room to take over reserved jobs.
    /// Returns the owners to nudge, and the `Route` request to send, if any.
    pub(crate) fn claimed(
        &mut self,
        now: Instant,
        router: &Arc<Router>,
        left: Vec<ReservedRange>,
        (got, need): (usize, usize),
        may_overflow: bool,
    ) -> (BTreeMap<NodeId, i16>, Option<Route>) {
        let (was_overdue, is_satisfied) = (self.is_overdue, got >= need);
        let has_reserved = !left.is_empty();
        self.owners.retain(|node, _| left.iter().any(|range| range.node == *node));
        let may_overflow = may_overflow && now >= self.overflow_at;
        let (mut ranges, mut nudges) = (Vec::new(), BTreeMap::<NodeId, i16>::new());
        let mut longest = Duration::ZERO;
        for range in left {
            if !router.peers().shares_a_handler_with(&range.node) {
                ranges.push(range);
                continue;
            }
            let first = ReportedOwner { since: now, nudged_at: now };
            let seen = self.owners.entry(range.node.clone()).or_insert(first);
            let waited = now.saturating_since(seen.since).min(range.due_for);
            longest = longest.max(waited);
            // An owner whose jobs keep waiting has a backlog, so do not nudge that owner after
            // every claim.
            if waited < self.wait / 2 || now >= seen.nudged_at + self.wait {
                seen.nudged_at = now;
                let highest = nudges.entry(range.node.clone()).or_insert(range.priority);
                *highest = range.priority.max(*highest);
            }
            if may_overflow && waited >= self.wait / 2 {
                ranges.push(range);
            }
        }
        self.is_overdue = has_reserved && longest >= self.wait;
        let pause = match self.is_overdue {
            true if is_satisfied || !was_overdue => Duration::ZERO,
            false if longest >= self.wait / 2 => self.wait - longest,
            _ => self.wait / 2,
        };
        (self.claim_at, self.is_armed) = (has_reserved.then(|| now + pause), !pause.is_zero());
        if ranges.is_empty() || std::mem::replace(&mut self.is_routing, true) {
            return (nudges, None);
        }
        ranges.truncate(ROUTE_RANGES_MAX);
        let needed = if may_overflow { need.max(got) } else { 0 };
        let overflow = needed.saturating_mul(OVERFLOW_ROUNDS);
        (nudges, Some(Route { router: router.clone(), ranges, overflow }))
    }

    /// Records that the store has answered a `Route` request.
    pub(crate) fn routed(&mut self, now: Instant, has_moved_jobs: bool) {
        self.is_routing = false;
        if !has_moved_jobs && self.is_overdue {
            self.overflow_at = now + self.wait.saturating_mul(OVERFLOW_PAUSE);
        }
    }

    pub(crate) fn handle_timeout(&mut self, now: Instant) {
        self.is_armed &= !self.is_due(now);
    }

    pub(crate) fn poll_timeout(&self) -> Option<Instant> {
        self.claim_at.filter(|_| self.is_armed)
    }
}
