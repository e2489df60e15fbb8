//! Decides when to claim and under which conditions, and what a claim's reply means for other nodes.
//!
//! The dispatcher runs one loop for jobs, and the host of durable actors runs one for messages, so
//! that a backlog of either cannot delay the other. The owner decides how many jobs it has room for,
//! which ones to skip, and what to do with those that it gets.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use super::affinity::ReservedJobs;
use super::permits::PermitTracker;
use crate::bounds::RIVAL_CHECK;
use crate::dispatch::polling::{ClaimPoller, ClaimTrigger, Fill, PollConfig};
use crate::dispatch::roles::Roles;
use crate::fair::ClaimFilter;
use crate::id::NodeId;
use crate::job::ClaimedJob;
use crate::job::queue::HandlerQueue;
use crate::routing::router::Router;
use crate::store::jobs::affinity::{ReservedRange, Rival, Route, Routed};
use crate::time::Instant;
use crate::wire::nudge::Nudge;

/// A node's view of the other members.
pub(crate) type Mesh<'a> = (&'a Arc<Router>, &'a Roles);

/// A claim as it was sent.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SentClaim {
    pub(crate) trigger: ClaimTrigger,
    /// The maximum number of jobs that the claim takes although they are reserved for other nodes.
    pub(crate) need: usize,
    /// Whether the claim skips jobs that this node has the handlers for.
    pub(crate) has_exclusions: bool,
}

/// The reply to a claim, and the state of the owner when it arrived.
#[derive(Debug)]
pub(crate) struct ClaimReply<'a> {
    pub(crate) jobs: &'a [ClaimedJob],
    pub(crate) fill: Fill,
    /// The jobs that the claim has skipped because they are reserved for other nodes.
    pub(crate) left: Vec<ReservedRange>,
    /// Whether the owner currently leaves some jobs to its peers.
    pub(crate) leaves_jobs: bool,
    /// Whether the owner may take over jobs that are reserved for a busy node.
    pub(crate) may_overflow: bool,
}

/// The consequences of a claim's reply.
#[derive(Debug)]
pub(crate) struct FollowUp {
    /// Whether the store has no more jobs for this loop.
    pub(crate) is_empty: bool,
    /// The nodes to nudge about their reserved jobs.
    pub(crate) owners: Routed,
    pub(crate) route: Option<Route>,
}

#[derive(Debug)]
pub(crate) struct ClaimLoop {
    pub(crate) poller: ClaimPoller,
    pub(crate) affinity: ReservedJobs,
    pub(crate) permits: PermitTracker,
}

impl ClaimLoop {
    pub(crate) fn new(node: &NodeId, polling: PollConfig, affinity_wait: Duration) -> Self {
        Self {
            poller: ClaimPoller::new(node, polling),
            affinity: ReservedJobs::new(affinity_wait),
            permits: PermitTracker::default(),
        }
    }

    /// Adds the conditions that concern other nodes to a claim's `filter`: how many reserved jobs it
    /// takes, and to which lanes it leaves permits. `skips_lanes` is whether the filter skips lanes
    /// that this node's group serves.
    pub(crate) fn constrain(
        &mut self,
        now: Instant,
        (router, roles): Mesh<'_>,
        filter: &mut ClaimFilter,
        need: usize,
        skips_lanes: bool,
    ) {
        let has_rivals = skips_lanes || roles.mesh_peers() > roles.group().len();
        filter.yields_except = has_rivals.then(|| self.permits.overtaken(now));
        filter.reserve = self.affinity.reserve(router, need);
        filter.by_age |= self.permits.is_yielding(now);
    }

    /// Processes the reply to a claim, except for its rivals.
    pub(crate) fn claimed(
        &mut self,
        now: Instant,
        (router, roles): Mesh<'_>,
        SentClaim { trigger, need, has_exclusions }: SentClaim,
        ClaimReply { jobs, fill, left, leaves_jobs, may_overflow }: ClaimReply<'_>,
    ) -> FollowUp {
        let got = jobs.len();
        let is_empty = self.poller.claimed(now, trigger, (jobs, fill), roles);
        self.poller.wake_for_excluded(now, (trigger, got), (has_exclusions, leaves_jobs), roles);
        let (owners, route) = self.affinity.claimed(now, router, left, (got, need), may_overflow);
        self.permits.claimed(now, jobs);
        FollowUp { is_empty, owners, route }
    }

    /// Handles the *rivals* of a claim: earlier jobs in other lanes, for which the claim left permits
    /// unused. Schedules a check that the permits get used, and returns the nodes to nudge. They
    /// include this node if its other loop `serves` such a lane.
    pub(crate) fn yield_to(
        &mut self,
        now: Instant,
        (router, roles): Mesh<'_>,
        rivals: BTreeMap<HandlerQueue, Rival>,
        serves: &dyn Fn(&HandlerQueue) -> bool,
    ) -> Vec<(NodeId, Nudge)> {
        let (peers, mut nudges) = (router.peers(), Vec::new());
        for (lane, Rival { priority, seq }) in rivals {
            let delegates = roles.delegates(now.as_micros()).map(|(node, _)| node);
            let serving = delegates.filter(|node| peers.runs(node, &lane));
            let before = nudges.len();
            for node in serving.chain(serves(&lane).then(|| peers.me())) {
                nudges.push((node.clone(), Nudge::now(priority)));
            }
            let is_served = nudges.len() > before;
            let due_in = RIVAL_CHECK * u32::from(is_served);
            self.poller.reported(now, Nudge { due_in, ..Nudge::WAKE });
            self.permits.yielded(now, lane, seq, is_served);
        }
        nudges
    }
}
