//! The store requests that publish and list the nodes' reports, and ask a node to drain.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::recovery::LeaseEnd;
use crate::bounds::LEASE_TERM_DEFAULT;
use crate::id::{Generation, NodeId, Owner, QueueName, Tenant};
use crate::job::obstacle::Exclusion;
use crate::member::{Member, MemberState};
use crate::report::{NodeReport, RATE_WINDOW, REPORT_EVERY};
use crate::store::fair_queue::TrafficClass;
use crate::store::request::Request;
use crate::wire::survey::JobScope;

/// The minimum time for which the row of a departed node is kept. The node's process may only have
/// been frozen. If it resumes, the generation in that row lets the store reject the process's
/// writes.
pub const DEPARTED_KEPT: Duration = Duration::from_secs(7 * 86_400);

/// Replaces the report of a lease. It does nothing if the lease has ended.
#[derive(Clone, Debug)]
pub struct WriteReport {
    /// The owner of the lease.
    pub owner: Owner,
    /// The [`NodeReport`], as JSON.
    pub report: String,
}

impl Request for WriteReport {
    type Response = ();
}

/// Lists the nodes whose lease has not ended.
#[derive(Clone, Debug)]
pub struct ListNodes;

impl Request for ListNodes {
    /// The nodes, sorted by name.
    type Response = Vec<NodeStatus>;
}

/// How long a crashed node is listed. After that, it may have been replaced under another name.
pub const CRASH_LISTED_MS: u64 = 600_000;

/// Lists the nodes whose lease ended without a shutdown, and was last renewed within
/// [`CRASH_LISTED_MS`] of now. The renewal can be in the future if the clock was set back.
#[derive(Clone, Copy, Debug)]
pub struct ListCrashed;

impl Request for ListCrashed {
    /// The nodes, sorted by name.
    type Response = Vec<NodeId>;
}

/// Deletes departed nodes. A node is deleted if its lease has ended and was last renewed at least
/// [`DEPARTED_KEPT`] ago. A node is kept while a job or a handler's defaults refer
/// to it. If there are candidates, the request scans all jobs.
#[derive(Clone, Copy, Debug)]
pub struct ForgetNodes;

impl Request for ForgetNodes {
    /// The number of deleted nodes.
    type Response = usize;
}

/// Fails if the store answers reads but has recently refused this node's writes. PostgreSQL behaves
/// that way when its disk is full. The check itself writes nothing.
#[derive(Clone, Copy, Debug)]
pub struct CheckWrites;

impl Request for CheckWrites {
    type Response = ();
}

/// Asks a node to shut down gracefully, by marking its current lease. Every later
/// [`Renew`](crate::store::Renew) of that lease returns the mark. The node's next lease is not marked.
#[derive(Clone, Debug)]
pub struct RequestDrain {
    /// The node.
    pub node: NodeId,
}

impl Request for RequestDrain {
    /// Whether the node has a live lease, even one that was already marked.
    type Response = bool;
    const CLASS: TrafficClass = TrafficClass::Control;
}

/// The state and recent work of one node. Returned by `Mesh::nodes`.
///
/// A node reports these figures about every 5 seconds. Rates are averages over the last minute, or
/// over the node's lifetime if that is shorter. They fall to zero within a minute after the node has
/// gone idle or died.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct NodeStatus {
    /// The name of the node.
    pub node: NodeId,
    /// The generation of the node, which increases when it restarts.
    pub generation: Generation,
    /// Whether the node is working, shutting down or out of reach.
    pub state: NodeState,
    /// The version of meshwork that the node runs, or `None` before its first report.
    pub version: Option<String>,
    /// The number of jobs that the node can run at once.
    pub slots: u32,
    /// The number of jobs that were running at the last report. It is zero once the lease has expired.
    pub running: u32,
    /// The number of attempts that succeeded, per second.
    pub succeeded_per_s: f64,
    /// The number of attempts that failed, per second, including those that will be retried.
    pub failed_per_s: f64,
    /// Up to 16 handlers that fail on this node. The node leaves their jobs to its peers. An entry
    /// reads `mail`, or `mail (tenant acme)` if it concerns only one tenant.
    pub quarantined: Vec<String>,
    /// The latest failed attempt on this node, given as the handler's name and the beginning of the
    /// error.
    pub last_error: Option<String>,
    /// When the attempt in `last_error` failed, in milliseconds since the Unix epoch.
    pub last_error_ms: Option<u64>,
    /// When the node last reported, in milliseconds since the Unix epoch. An idle node does not repeat
    /// its report, so an old time is no sign of trouble.
    pub reported_ms: Option<u64>,
    /// The rates of the node's 64 busiest queues, sorted by name. Idle queues are omitted.
    pub queues: Vec<QueueRates>,
    /// The number of nodes that this node is linked to. Linked nodes reach each other directly.
    /// `None` if the node has not reported the number.
    pub links: Option<u32>,
    /// The live nodes with which this node shares only the store: the first 32 by name.
    #[serde(default)]
    pub unlinked: Vec<NodeId>,
    /// The node's lease term, if it has reported.
    #[doc(hidden)]
    #[serde(skip)]
    pub lease_term: Option<Duration>,
    /// The node's `drain_limit` in milliseconds, if it has reported.
    #[doc(hidden)]
    #[serde(skip)]
    pub drain_limit_ms: Option<u64>,
    /// The tenant of the attempt in `last_error`, unless that is the default one.
    #[doc(hidden)]
    #[serde(skip)]
    pub last_error_tenant: Option<Tenant>,
    /// The jobs that the node does not start for now.
    #[doc(hidden)]
    #[serde(skip)]
    pub exclusions: Vec<Exclusion>,
    /// The queues in which an attempt has recently finished, or `None` if the node has not reported
    /// a complete list.
    #[doc(hidden)]
    #[serde(skip)]
    pub moving: Option<Vec<QueueName>>,
}

impl NodeStatus {
    /// Refines the state read from the store with the gossip about this node.
    #[doc(hidden)]
    pub fn apply_gossip(&mut self, member: &Member) {
        if member.generation == self.generation {
            self.state = self.state.with_gossip(member.state);
        }
    }
}

/// The state of a node in a [`NodeStatus`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum NodeState {
    /// The node renews its lease and takes jobs.
    Alive,
    /// The node has failed to answer a probe, and may have crashed.
    Suspect,
    /// The node has not renewed its lease for a whole term, or has not renewed it since the node's
    /// peers declared the node dead.
    Unreachable,
    /// The node is shutting down gracefully, or has been asked to.
    Draining,
}

impl NodeState {
    /// Refines a state from the store with the gossip about the same generation of the node.
    pub(crate) fn with_gossip(self, gossip: MemberState) -> Self {
        match (self, gossip) {
            (Self::Alive, MemberState::Suspect) => Self::Suspect,
            (Self::Alive, MemberState::Left) => Self::Draining,
            (_, MemberState::Dead) => Self::Unreachable,
            (state, _) => state,
        }
    }

    /// Returns the lowercase name of the state, as shown in command output and JSON.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Alive => "alive",
            Self::Suspect => "suspect",
            Self::Unreachable => "unreachable",
            Self::Draining => "draining",
        }
    }
}

/// The rates of one queue on one node, in a [`NodeStatus`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct QueueRates {
    /// The name of the queue.
    pub queue: QueueName,
    /// The number of attempts that succeeded, per second.
    pub succeeded_per_s: f64,
    /// The number of attempts that failed, per second, including those that will be retried.
    pub failed_per_s: f64,
    /// The number of attempts that failed in the last minute. It cannot be derived from the rate,
    /// which covers less than a minute if the node started recently.
    #[doc(hidden)]
    #[serde(skip)]
    pub failed: u64,
}

/// The stored data of a lease, from which [`ListNodes`] builds a status. Times are on the store's
/// wall clock.
#[derive(Clone, Debug)]
pub struct NodeRow<'a> {
    /// The owner of the lease.
    pub owner: Owner,
    /// The number of slots that the node registered.
    pub slots: u32,
    /// When the lease was registered or last renewed.
    pub renewed_ms: u64,
    /// Whether [`RequestDrain`] has marked the lease.
    pub is_drain_requested: bool,
    /// The way the lease will end, if the node has declared it.
    pub declared_end: Option<LeaseEnd>,
    /// The time and the JSON of the lease's report.
    pub report: Option<(u64, &'a str)>,
}

impl NodeRow<'_> {
    /// Returns the status at `now_ms`. An unreadable report counts as missing.
    pub fn status(self, now_ms: u64) -> NodeStatus {
        let age = |at_ms| Duration::from_millis(now_ms.saturating_sub(at_ms));
        let parse = |(at_ms, json)| Some((at_ms, serde_json::from_str::<NodeReport>(json).ok()?));
        let (reported_ms, report) = self.report.and_then(parse).unzip();
        let report = report.unwrap_or_default();
        let term = match report.lease_term_ms {
            0 => LEASE_TERM_DEFAULT,
            ms => Duration::from_millis(ms),
        };
        let state = if age(self.renewed_ms) > term {
            NodeState::Unreachable
        } else if self.is_drain_requested || self.declared_end == Some(LeaseEnd::Stop) {
            NodeState::Draining
        } else {
            NodeState::Alive
        };
        let weight = reported_ms.map_or(0.0, |at_ms| weight(age(at_ms)));
        let per_s = |count: u64| weight * count as f64 * 1e3 / report.window_ms.max(1) as f64;
        let queues = report.queues.iter().filter(|_| weight > 0.0);
        let queues = queues.map(|(queue, counts)| QueueRates {
            queue: queue.clone(),
            succeeded_per_s: per_s(counts.succeeded),
            failed_per_s: per_s(counts.failed),
            failed: (weight * counts.failed as f64) as u64,
        });
        let last_error_tenant = report.last_error.as_ref().and_then(|it| it.tenant.clone());
        let (last_error, last_error_ms) = report.last_error.map(|it| (it.text, it.at_ms)).unzip();
        NodeStatus {
            node: self.owner.node,
            generation: self.owner.generation,
            state,
            version: reported_ms.map(|_| report.version),
            slots: self.slots,
            running: if state == NodeState::Unreachable { 0 } else { report.running },
            succeeded_per_s: per_s(report.total.succeeded),
            failed_per_s: per_s(report.total.failed),
            quarantined: report.quarantined.iter().map(describe).collect(),
            last_error,
            last_error_ms,
            last_error_tenant,
            reported_ms,
            queues: queues.collect(),
            moving: report.moving,
            links: report.links,
            unlinked: report.unlinked,
            lease_term: (report.lease_term_ms > 0).then_some(term),
            drain_limit_ms: report.drain_limit_ms,
            exclusions: if state == NodeState::Unreachable {
                Vec::new()
            } else {
                report.exclusions
            },
        }
    }
}

/// Returns the factor, from 1 down to 0, that scales the rates of a report of this `age`. A working
/// node replaces its report long before the factor drops. The drop models the node's last attempts
/// leaving the rate window.
fn weight(age: Duration) -> f64 {
    let fading = RATE_WINDOW.saturating_sub(2 * REPORT_EVERY);
    RATE_WINDOW.saturating_sub(age).div_duration_f64(fading).min(1.0)
}

fn describe(JobScope { handler, tenant }: &JobScope) -> String {
    match tenant {
        Some(tenant) => format!("{handler} (tenant {tenant})"),
        None => handler.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn gossip_updates_the_state_of_a_node_only_if_the_generation_matches() {
        use NodeState::{Alive, Draining, Suspect, Unreachable};
        let node = NodeId::new("a").unwrap();
        let row = NodeRow {
            owner: Owner { node: node.clone(), generation: Generation(2) },
            slots: 1,
            renewed_ms: 0,
            is_drain_requested: false,
            declared_end: None,
            report: None,
        };
        for (stored, generation, gossip, expected) in [
            (Alive, 2, MemberState::Alive, Alive),
            (Alive, 2, MemberState::Suspect, Suspect),
            (Alive, 2, MemberState::Dead, Unreachable),
            (Alive, 2, MemberState::Left, Draining),
            (Alive, 1, MemberState::Dead, Alive),
            (Draining, 2, MemberState::Suspect, Draining),
            (Draining, 2, MemberState::Dead, Unreachable),
            (Unreachable, 2, MemberState::Alive, Unreachable),
        ] {
            let address = ([127, 0, 0, 1], 1).into();
            let member = Member {
                id: node.clone(),
                generation: Generation(generation),
                incarnation: Default::default(),
                state: gossip,
                accusers: Default::default(),
                gossip: address,
                steal: address,
                handlers: Default::default(),
                tags: Default::default(),
            };
            let mut status = NodeStatus { state: stored, ..row.clone().status(0) };
            status.apply_gossip(&member);
            assert_eq!(status.state, expected, "{stored:?} with {member:?}");
        }
    }
}
