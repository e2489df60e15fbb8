//! Counters and latency histograms of a node since it started, by tenant, handler and peer.
//!
//! The metrics and the live dashboard are built from these. Every table has a bounded size.

mod by_name;
mod histogram;
mod pending;

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};

pub use self::by_name::{ByName, OTHER};
pub use self::histogram::Histogram;
pub use self::pending::PendingPeriods;
use crate::bounds::MEMBERS_MAX;
use crate::id::NodeId;

/// Job counters and timings of one node, for one tenant or summed over several.
#[doc(alias = "throughput")]
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Flow {
    /// The number of jobs that this node accepted, excluding duplicates.
    pub enqueued: u64,
    /// The number of jobs rejected because their tenant's queueing delay exceeded its
    /// [`wait_max`](crate::fair::TenantOptions::wait_max()).
    pub shed: u64,
    /// The number of jobs that this node stole from other nodes.
    pub stolen: u64,
    /// The number of attempts that succeeded.
    pub succeeded: u64,
    /// The number of attempts that failed, including those that will be retried.
    pub failed: u64,
    /// The total run time of all finished attempts.
    pub ran: Duration,
    /// The queueing delay of each attempt: the time from when the job was due until the attempt
    /// started.
    pub waits: Histogram,
    /// The time from issuing each store operation until its answer, including the time in the
    /// node's queues. An operation is a job's insert, start or result, the write of a step or of
    /// output, or the read or commit of an actor's turn.
    #[serde(default)]
    pub store_waits: Histogram,
    /// The total time during which at least one store operation was waiting. The sum of
    /// `store_waits` divided by this time is the mean number of operations that waited at once.
    #[serde(default)]
    pub store_pending: Duration,
}

impl Flow {
    /// Adds the counters and timings of `other` to this value.
    pub fn merge(&mut self, other: &Self) {
        self.enqueued += other.enqueued;
        self.shed += other.shed;
        self.stolen += other.stolen;
        self.succeeded += other.succeeded;
        self.failed += other.failed;
        self.ran += other.ran;
        self.waits.merge(&other.waits);
        self.store_waits.merge(&other.store_waits);
        self.store_pending += other.store_pending;
    }

    /// Returns the increase since `earlier`, which must be an earlier copy of this value.
    #[must_use]
    pub fn since(&self, earlier: &Self) -> Self {
        Self {
            enqueued: self.enqueued.saturating_sub(earlier.enqueued),
            shed: self.shed.saturating_sub(earlier.shed),
            stolen: self.stolen.saturating_sub(earlier.stolen),
            succeeded: self.succeeded.saturating_sub(earlier.succeeded),
            failed: self.failed.saturating_sub(earlier.failed),
            ran: self.ran.saturating_sub(earlier.ran),
            waits: self.waits.since(&earlier.waits),
            store_waits: self.store_waits.since(&earlier.store_waits),
            store_pending: self.store_pending.saturating_sub(earlier.store_pending),
        }
    }
}

/// Statistics on the finished attempts of one handler.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Runs {
    /// The run time of each attempt.
    pub times: Histogram,
    /// The number of attempts that failed, including those that will be retried.
    pub failed: u64,
}

/// A counter for each peer node.
///
/// To bound memory use, all counters are reset once the table holds more than 16,384 peers, the
/// maximum size of a mesh.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct ByPeer(BTreeMap<NodeId, u64>);

impl ByPeer {
    /// Adds `n` to the counter of `peer`.
    pub fn add(&mut self, peer: &NodeId, n: usize) {
        if self.0.len() > MEMBERS_MAX {
            self.0.clear();
        }
        *self.0.entry(peer.clone()).or_default() += n as u64;
    }

    /// Compares these counters with `earlier`, an older copy of them, and yields each peer whose
    /// counter has increased, together with the increase.
    pub fn since<'a>(&'a self, earlier: &'a Self) -> impl Iterator<Item = (&'a NodeId, u64)> {
        self.0.iter().filter_map(|(peer, count)| {
            let more = count.saturating_sub(earlier.0.get(peer).copied().unwrap_or(0));
            (more > 0).then_some((peer, more))
        })
    }
}

/// Statistics on job processing and work stealing on one node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct JobActivity {
    /// Job counters and queueing delays, by tenant.
    pub tenants: ByName<Flow>,
    /// Run times and failures, by handler.
    pub handlers: ByName<Runs>,
    /// The latency of requests to claim jobs from the store.
    pub claims: Histogram,
    /// The latency of each successful steal, from sending the request until this node owned the
    /// jobs.
    pub steals: Histogram,
    /// How out of date this node's information about a peer's load was, each time it sent that peer
    /// a steal request. This is the age of the peer's latest load report, excluding network transit
    /// time.
    pub load_ages: Histogram,
    /// The number of jobs that this node stole from each peer.
    pub stolen_from: ByPeer,
    /// The number of jobs that each peer stole from this node.
    pub stolen_by: ByPeer,
}

/// Statistics from the failure detector of one node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct GossipActivity {
    /// The round-trip times of pings.
    pub round_trips: Histogram,
    /// The number of datagrams received from each peer.
    pub heard_from: ByPeer,
}

/// Counters and latency histograms of a node since it started.
#[doc(alias = "statistics")]
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Activity {
    /// Statistics on job processing and work stealing.
    pub jobs: JobActivity,
    /// Statistics on gossip with other members.
    pub gossip: GossipActivity,
}
