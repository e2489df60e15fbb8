//! The messages of the control protocol. They travel as one JSON object per line, over a node's
//! Unix socket or a demo node's pipes.
//!
//! Each request gets one response, which carries the request's id in `re`. Events sent to a watcher
//! carry no id. Times are microseconds since boot, from a monotonic clock that all processes on the
//! machine share.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::SocketAddr;

use crate::encryption::{Encryption, Keyring};
#[cfg(feature = "web")]
use crate::node::handle::reading::{MemberView, Reading};
use meshwork_actors::runtime::tenant_metrics::TenantMetrics;
use meshwork_protocol::id::{Generation, JobId, NodeId, Tenant};
use meshwork_protocol::job::Recorded;
use meshwork_protocol::member::Member;
use meshwork_protocol::member::load::Load;
use meshwork_protocol::membership::LocalHealth;
use meshwork_protocol::wire::survey::JobScope;
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// A request together with its id.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct RequestLine {
    /// The request id, which the response echoes in its `re` field.
    #[serde(default)]
    pub id: u64,
    #[serde(flatten)]
    pub request: ControlRequest,
}

/// A request to a node.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "request", rename_all = "snake_case")]
pub(crate) enum ControlRequest {
    /// Enqueues these jobs atomically.
    Enqueue { jobs: Vec<JobRequest> },
    /// Requests the node's [`ControlStatus`].
    Status,
    /// Subscribes to membership and job events.
    Watch,
    /// Rereads the settings and applies their encryption keys.
    Reload,
    /// Requests the node's metrics, and optionally its view of the members, for the demo's
    /// dashboard.
    #[cfg(feature = "web")]
    Read { members: bool },
    /// Sends a demo node its [`Arrangement`], at startup and after each change.
    Arrange(Arrangement),
}

/// The addresses of the other demo nodes, and whether latency and stealing are enabled.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Arrangement {
    pub peers: Vec<DemoPeer>,
    /// The seeds to join immediately.
    pub seeds: Vec<String>,
    pub latency: bool,
    pub stealing: bool,
}

/// A job to enqueue.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct JobRequest {
    /// The job's id. A client that sets it can repeat the request without creating a duplicate.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub id: Option<JobId>,
    pub handler: String,
    pub arguments: Value,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tenant: Option<Tenant>,
}

/// A demo node and the region that it simulates.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct DemoPeer {
    pub region: String,
    pub gossip: SocketAddr,
    pub steal: SocketAddr,
}

/// A message from a node: the response to a request, or an event for a watcher.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "say", rename_all = "snake_case")]
pub(crate) enum ControlResponse {
    /// A demo node has opened its sockets and its store, and is waiting for `arrange`. `requeued`
    /// counts the jobs that were recovered from its previous process.
    Ready { id: NodeId, gossip: SocketAddr, steal: SocketAddr, requeued: u64 },
    /// The response to an `arrange` request.
    Arranged { re: u64 },
    /// The response to a `read` request, with the node's metrics.
    #[cfg(feature = "web")]
    Read { re: u64, reading: Box<Reading>, members: BTreeMap<NodeId, MemberView> },
    /// The response to an `enqueue` request. All of its jobs are stored.
    Enqueued { re: u64, accepted: u32, duplicates: u32 },
    /// The response to a `status` request.
    Status { re: u64, status: Box<ControlStatus> },
    /// The response to a `watch` request. Events follow.
    Watching { re: u64 },
    /// The response to a `reload` request.
    Reloaded { re: u64, reloaded: Reloaded },
    /// The request failed.
    Error { re: u64, message: String, retryable: bool },
    /// A membership change, with the number of members that are present after it.
    Membership { at_us: u64, change: Change, member: Option<NodeId>, present: u32 },
    /// A batch of job events, in order.
    Jobs { events: Vec<ControlJobEvent> },
    /// The watcher fell behind, and this many events were dropped.
    Missed { events: u64 },
    /// The node has stopped for this reason.
    Stopped { reason: String },
}

/// A change of the membership, as one node sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Change {
    Snapshot,
    Joined,
    Updated,
    Suspected,
    Recovered,
    Died,
    Left,
    Isolated,
    Reconnected,
}

impl From<crate::membership::Change> for Change {
    fn from(change: crate::membership::Change) -> Self {
        match change {
            crate::membership::Change::Joined => Self::Joined,
            crate::membership::Change::Suspected => Self::Suspected,
            crate::membership::Change::Recovered => Self::Recovered,
            crate::membership::Change::Died => Self::Died,
            crate::membership::Change::Left => Self::Left,
            crate::membership::Change::Isolated => Self::Isolated,
            crate::membership::Change::Reconnected => Self::Reconnected,
            // Kinds of change that this protocol does not know are reported as updates.
            _ => Self::Updated,
        }
    }
}

impl From<Change> for crate::membership::Change {
    fn from(change: Change) -> Self {
        match change {
            Change::Joined => Self::Joined,
            Change::Suspected => Self::Suspected,
            Change::Recovered => Self::Recovered,
            Change::Died => Self::Died,
            Change::Left => Self::Left,
            Change::Isolated => Self::Isolated,
            Change::Reconnected => Self::Reconnected,
            Change::Snapshot | Change::Updated => Self::Updated,
        }
    }
}

/// A job event on one node.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "what", rename_all = "snake_case")]
pub(crate) enum ControlJobEvent {
    Started {
        at_us: u64,
        job: JobId,
        attempt: u32,
        stolen: bool,
    },
    Ended {
        at_us: u64,
        job: JobId,
        attempt: u32,
        stolen: bool,
        ran_us: u64,
        /// The job's final outcome, or `None` if the job will run again.
        recorded: Option<Recorded>,
        error: Option<String>,
    },
    Stolen {
        at_us: u64,
        from: NodeId,
        jobs: u32,
    },
    Requeued {
        at_us: u64,
        from: NodeId,
        buffered: Vec<JobId>,
        interrupted: Vec<JobId>,
    },
}

/// A node's identity, members, load and counters, as `meshwork status` shows them.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct ControlStatus {
    pub id: NodeId,
    pub generation: Generation,
    pub gossip: SocketAddr,
    pub steal: SocketAddr,
    /// All known members, including those that recently died or left.
    pub members: Vec<Member>,
    /// The round-trip time to each member, in microseconds.
    #[serde(default)]
    pub round_trips_us: BTreeMap<NodeId, u64>,
    #[serde(default)]
    pub health: LocalHealth,
    #[serde(default)]
    pub keys: KeyringSummary,
    /// Whether other machines can join without an encryption key.
    #[serde(default)]
    pub insecure: bool,
    pub load: Load,
    pub counters: BTreeMap<String, u64>,
    /// The number of stored jobs in each state, or `None` if the store did not respond.
    pub store: Option<BTreeMap<String, u64>>,
    /// The number of waiting jobs for each handler that no live node runs.
    #[serde(default)]
    pub unserved: BTreeMap<String, u64>,
    /// The number of halted flows for each handler that has any.
    #[serde(default)]
    pub halted: BTreeMap<String, u64>,
    /// The mesh-wide problems that need attention, or `None` if they are not known yet.
    #[serde(default)]
    pub attention: Option<Vec<Problem>>,
    /// The jobs that this node leaves to its peers, because they fail here.
    #[serde(default)]
    pub quarantined: Vec<JobScope>,
    /// The metrics of each tenant, with the heaviest user first.
    #[serde(default)]
    pub tenants: Vec<TenantMetrics>,
}

/// A problem from the overview that needs attention. Its kind is a string and not an enum, because
/// a newer node may report kinds that the command does not know.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Problem {
    pub kind: String,
    pub severity: crate::monitoring::Urgency,
    pub message: String,
}

/// A summary of a keyring. It lists the key ids, never the keys themselves.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct KeyringSummary {
    /// The key ids, with the primary key first.
    pub ids: Vec<String>,
    /// The encryption stage, or `None` if there are no keys.
    pub encryption: Option<Encryption>,
    /// A human-readable summary of the other two fields.
    pub summary: String,
}

impl KeyringSummary {
    pub(crate) fn of(keyring: &Keyring) -> Self {
        let ids = keyring.ids().map(|id| id.to_string()).collect();
        Self { ids, encryption: keyring.encryption(), summary: keyring.to_string() }
    }
}

/// The result of a reload.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Reloaded {
    /// A human-readable summary of the new keyring.
    pub keys: String,
    /// The settings that have changed since startup but take effect only after a restart.
    pub need_restart: BTreeSet<String>,
}

impl fmt::Display for Reloaded {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "reloaded: {}", self.keys)?;
        self.need_restart
            .iter()
            .try_for_each(|key| write!(f, "\n{key} has changed; restart the node to apply it"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn assert_round_trip<T>(value: &T, line: &str)
    where
        T: Serialize + serde::de::DeserializeOwned + PartialEq + fmt::Debug,
    {
        assert_eq!(serde_json::to_string(value).unwrap(), line);
        assert_eq!(&serde_json::from_str::<T>(line).unwrap(), value);
    }

    #[test]
    fn control_requests_round_trip_through_json() {
        assert_round_trip(
            &RequestLine { id: 7, request: ControlRequest::Status },
            r#"{"id":7,"request":"status"}"#,
        );
        let job = JobRequest {
            id: Some(JobId::from_bytes([1; 16])),
            handler: "digest".into(),
            arguments: serde_json::json!({"path": "a"}),
            key: None,
            tenant: Some(Tenant::new("acme").unwrap()),
        };
        assert_round_trip(
            &RequestLine { id: 1, request: ControlRequest::Enqueue { jobs: vec![job] } },
            r#"{"id":1,"request":"enqueue","jobs":[{"id":"01010101-0101-0101-0101-010101010101","handler":"digest","arguments":{"path":"a"},"tenant":"acme"}]}"#,
        );
        let peer = DemoPeer {
            region: "us-east-1".into(),
            gossip: "127.0.0.1:1".parse().unwrap(),
            steal: "127.0.0.1:2".parse().unwrap(),
        };
        assert_round_trip(
            &RequestLine {
                id: 2,
                request: ControlRequest::Arrange(Arrangement {
                    peers: vec![peer],
                    seeds: vec!["127.0.0.1:1".into()],
                    latency: true,
                    stealing: false,
                }),
            },
            r#"{"id":2,"request":"arrange","peers":[{"region":"us-east-1","gossip":"127.0.0.1:1","steal":"127.0.0.1:2"}],"seeds":["127.0.0.1:1"],"latency":true,"stealing":false}"#,
        );
        let by_hand: RequestLine = serde_json::from_str(r#"{"request":"watch"}"#).unwrap();
        assert_eq!(by_hand, RequestLine { id: 0, request: ControlRequest::Watch });
    }

    #[test]
    fn control_responses_round_trip_through_json() {
        assert_round_trip(
            &ControlResponse::Ready {
                requeued: 0,
                id: NodeId::new("a").unwrap(),
                gossip: "127.0.0.1:1".parse().unwrap(),
                steal: "[::1]:2".parse().unwrap(),
            },
            r#"{"say":"ready","id":"a","gossip":"127.0.0.1:1","steal":"[::1]:2","requeued":0}"#,
        );
        assert_round_trip(
            &ControlResponse::Membership {
                at_us: 5,
                change: Change::Died,
                member: Some(NodeId::new("b").unwrap()),
                present: 4,
            },
            r#"{"say":"membership","at_us":5,"change":"died","member":"b","present":4}"#,
        );
        assert_round_trip(
            &ControlResponse::Jobs {
                events: vec![ControlJobEvent::Ended {
                    at_us: 9,
                    job: JobId::from_bytes([2; 16]),
                    attempt: 1,
                    stolen: true,
                    ran_us: 20_100,
                    recorded: Some(Recorded::Succeeded("1".into())),
                    error: None,
                }],
            },
            r#"{"say":"jobs","events":[{"what":"ended","at_us":9,"job":"02020202-0202-0202-0202-020202020202","attempt":1,"stolen":true,"ran_us":20100,"recorded":{"Succeeded":"1"},"error":null}]}"#,
        );
    }

    #[test]
    fn malformed_requests_are_rejected() {
        for line in ["", "1", "{}", r#"{"request":"dance"}"#, r#"{"request":"enqueue"}"#, "{"] {
            assert!(serde_json::from_str::<RequestLine>(line).is_err(), "{line}");
        }
    }
}
