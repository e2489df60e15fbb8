//! What a node has done since its start, by tenant, handler and peer, and how long it took: what metrics and the
//! live page are made of. Every table is bounded.

mod by_name;
mod histogram;

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};

pub use self::by_name::{ByName, OTHER};
pub use self::histogram::Histogram;
use crate::id::NodeId;
use crate::limits::MEMBERS_MAX;

/// Jobs that have passed a node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Flow {
    /// Accepted here, without duplicates.
    pub enqueued: u64,
    /// Refused, because others of their tenant had waited for too long.
    pub shed: u64,
    /// Taken from other nodes.
    pub stolen: u64,
    /// Attempts that succeeded.
    pub succeeded: u64,
    /// Attempts that failed, whether or not another follows.
    pub failed: u64,
    /// How long the attempts that have ended ran, together.
    pub ran: Duration,
    /// Of each attempt that began, how long its job had been due.
    pub waits: Histogram,
}

impl Flow {
    /// Adds all that `other` has counted.
    pub fn merge(&mut self, other: &Self) {
        self.enqueued += other.enqueued;
        self.shed += other.shed;
        self.stolen += other.stolen;
        self.succeeded += other.succeeded;
        self.failed += other.failed;
        self.ran += other.ran;
        self.waits.merge(&other.waits);
    }

    /// What was counted after `earlier`, which is a copy of this flow.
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
        }
    }
}

/// The attempts of one handler that have ended.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Runs {
    /// How long each ran.
    pub times: Histogram,
    /// Those that failed, whether or not another follows.
    pub failed: u64,
}

/// A count for each peer. All begin again when there are more than a mesh has members.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct ByPeer(BTreeMap<NodeId, u64>);

impl ByPeer {
    /// Counts `n` more for `peer`.
    pub fn add(&mut self, peer: &NodeId, n: usize) {
        if self.0.len() > MEMBERS_MAX {
            self.0.clear();
        }
        *self.0.entry(peer.clone()).or_default() += n as u64;
    }

    /// The peers whose count has grown after `earlier`, and by how much.
    pub fn since<'a>(&'a self, earlier: &'a Self) -> impl Iterator<Item = (&'a NodeId, u64)> {
        self.0.iter().filter_map(|(peer, count)| {
            let more = count.saturating_sub(earlier.0.get(peer).copied().unwrap_or(0));
            (more > 0).then_some((peer, more))
        })
    }
}

/// What the actors of jobs have done.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct JobActivity {
    /// By tenant.
    pub tenants: ByName<Flow>,
    /// By handler.
    pub handlers: ByName<Runs>,
    /// How long the store took to answer a claim.
    pub claims: Histogram,
    /// Of each steal that brought jobs, the time from its request until they were this node's.
    pub steals: Histogram,
    /// Of each victim that was chosen for its load, how old the news of that load was. The time in the network is
    /// left out.
    pub load_ages: Histogram,
    /// Jobs that were taken, by victim.
    pub stolen_from: ByPeer,
    /// Jobs that were given, by thief.
    pub stolen_by: ByPeer,
}

/// What the failure detector has heard.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct GossipActivity {
    /// From a ping to its answer.
    pub round_trips: Histogram,
    /// Datagrams, by sender.
    pub heard_from: ByPeer,
}

/// What a node has done since its start.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Activity {
    /// With jobs.
    pub jobs: JobActivity,
    /// With other members.
    pub gossip: GossipActivity,
}
