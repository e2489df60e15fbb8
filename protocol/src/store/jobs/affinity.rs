//! The requests that keep each job with a routing key on the node that owns that key.
//!
//! Each job has an *affinity*, the node that should run it. A job is *reserved* if it has a routing
//! key and its affinity is not the claiming node. A claim with a [`Reserve`] takes reserved jobs
//! only as a last resort, and reports them as [`ReservedRange`]. The claiming node then nudges
//! those jobs' preferred nodes, or sends a [`Route`] to give the jobs a better affinity.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use super::queues::HandlerQueue;
pub use crate::fair::Reserve;
use crate::id::{NodeId, Tenant};
use crate::job::ClaimedJob;
use crate::routing::router::{KEY_NODES, Router, rank};
use crate::sort::OrderBy;
use crate::store::request::Request;

/// The maximum number of reserved jobs that a claim skips per tenant.
pub const SKIPPED_JOBS_MAX: usize = 64;

/// A claim skips a tenant whose jobs are all reserved. After skipping this many tenants, the claim
/// takes reserved jobs of any age. Otherwise the claim's cost would grow with the number of waiting
/// tenants.
pub const SKIPPED_TENANTS_MAX: usize = 64;

/// The most ranges that a [`Route`] examines.
pub const ROUTE_RANGES_MAX: usize = 64;

/// The number of jobs that a [`Route`] examines per handler, divided equally among its ranges.
const ROUTE_JOBS_MAX: usize = 512;

/// A group of queued jobs with the same affinity, priority and tenant, among which a claim has
/// found reserved jobs.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ReservedRange {
    /// The affinity of the jobs.
    pub node: NodeId,
    /// The priority of the jobs.
    pub priority: i16,
    /// The tenant of the jobs.
    pub tenant: Tenant,
    /// How long the oldest job has been due.
    pub due_for: Duration,
}

/// The response to [`ClaimAndReport`](super::claims::ClaimAndReport).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Claimed {
    /// The claimed jobs.
    pub jobs: Vec<ClaimedJob>,
    /// The reserved jobs that the claim skipped or took, in no order. It is a sample, and is empty
    /// without a [`Reserve`].
    pub left: Vec<ReservedRange>,
    /// The lanes for which the claim has left permits of a mesh-wide limit unused, each with its
    /// first waiting job.
    pub rivals: BTreeMap<HandlerQueue, Rival>,
}

/// A waiting job of another node, for which a claim has left a permit of a mesh-wide limit unused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Rival {
    /// The job's priority.
    pub priority: i16,
    /// The job's number in the store.
    pub seq: u64,
}

/// Changes the affinity of the oldest queued jobs that have a routing key, within the given ranges.
///
/// Only jobs that the sender may claim are examined. The request needs no lease and is safe to
/// repeat, because an affinity is only a preference.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Route {
    /// The sender's view of the mesh.
    pub router: Arc<Router>,
    /// The ranges, at most [`ROUTE_RANGES_MAX`].
    pub ranges: Vec<ReservedRange>,
    /// The most jobs that the sender takes over from busy nodes.
    pub overflow: usize,
}

impl Request for Route {
    type Response = Routed;
}

/// The nodes that a [`Route`] gave jobs to, each with the highest priority of those jobs.
pub type Routed = BTreeMap<NodeId, i16>;

/// A queued job with a routing key. `J` is the type of the store's identifier for it.
#[derive(Clone, Debug)]
pub struct KeyedJob<'a, J> {
    /// The store's identifier for the job.
    pub job: J,
    /// The range that the job was found in.
    pub range: &'a ReservedRange,
    /// The job's handler and queue.
    pub of: HandlerQueue,
    /// The job's routing key.
    pub key: Arc<str>,
}

impl Route {
    /// Returns the sender.
    pub fn node(&self) -> &NodeId {
        self.router.peers().me()
    }

    /// Returns how many jobs a store reads for each range and handler.
    pub fn jobs_per_range(&self) -> usize {
        ROUTE_JOBS_MAX.div_ceil(self.ranges.len().max(1))
    }

    /// Returns the jobs whose affinity changes, each with its new node.
    ///
    /// If a job's preferred node cannot run it, the job goes to the owner of its routing key. From
    /// the remaining jobs, the sender takes up to `overflow`. It prefers keys for which it ranks
    /// highest on the hash ring, then older jobs.
    pub fn decide<'a, J>(&self, jobs: Vec<KeyedJob<'a, J>>) -> Vec<(KeyedJob<'a, J>, &NodeId)> {
        let (mut moves, mut overflow) = (Vec::new(), Vec::new());
        for job in jobs {
            let nodes = self.router.nodes(&job.key, &job.of);
            if self.router.peers().runs(&job.range.node, &job.of) {
                overflow.push((rank(&nodes, self.node()), job));
            } else if let Some(owner) = nodes.first() {
                moves.push((job, *owner));
            }
        }
        overflow.retain(|(rank, _)| *rank < KEY_NODES);
        overflow.order_by_key(|(rank, _)| *rank);
        moves.extend(overflow.into_iter().take(self.overflow).map(|(_, job)| (job, self.node())));
        moves
    }
}

/// Summarizes the result of [`Route::decide`].
pub fn routed<J>(moves: &[(KeyedJob<'_, J>, &NodeId)]) -> Routed {
    let mut routed = Routed::new();
    for (job, node) in moves {
        let highest = routed.entry((*node).clone()).or_insert(i16::MIN);
        *highest = job.range.priority.max(*highest);
    }
    routed
}
