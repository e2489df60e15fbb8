//! The requests to a node and its responses, one JSON object a line: over a demo node's pipes, and over any
//! node's Unix socket.
//!
//! Each request is answered once, with its number; what a watcher is told has none. Times are
//! microseconds since the machine started, which all its processes share.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::SocketAddr;

#[cfg(feature = "web")]
use crate::node::handle::reading::{MemberView, Reading};
use crate::{Encryption, Keyring, TenantMetrics};
use meshwork_protocol::id::{Generation, JobId, NodeId, Tenant};
use meshwork_protocol::job::Recorded;
use meshwork_protocol::load::Load;
use meshwork_protocol::member::Member;
use meshwork_protocol::membership::LocalHealth;
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// A line to a node.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct RequestLine {
    /// Comes back with the answer.
    #[serde(default)]
    pub id: u64,
    #[serde(flatten)]
    pub request: Request,
}

/// What a node can be asked.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "request", rename_all = "snake_case")]
pub enum Request {
    /// Accept these jobs, all or none.
    Enqueue { jobs: Vec<JobRequest> },
    /// What the node sees and does.
    Status,
    /// Say what happens from now on.
    Watch,
    /// Read the settings again, and take their keys.
    Reload,
    /// Its figures, and how it sees the members, for the page of the demo.
    #[cfg(feature = "web")]
    Read { members: bool },
    /// For a node of the demo: at its start, and whenever any of it changes.
    Arrange(Arrangement),
}

/// Where the other nodes of the demo are, and how a node deals with them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Arrangement {
    pub peers: Vec<Peer>,
    /// Those that it joins now.
    pub seeds: Vec<String>,
    pub latency: bool,
    pub stealing: bool,
}

/// A job to accept.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct JobRequest {
    /// Made by the caller, so that a repeated request stores nothing twice.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub id: Option<JobId>,
    pub handler: String,
    pub arguments: Value,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tenant: Option<Tenant>,
}

/// A node of the demo, and the region that it stands for.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Peer {
    pub region: String,
    pub gossip: SocketAddr,
    pub steal: SocketAddr,
}

/// A line from a node: the response to a request, or an event that is watched.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "say", rename_all = "snake_case")]
pub enum Response {
    /// A demo node has its sockets and its store, and waits for `arrange`.
    /// `requeued` are the jobs that its last process had left.
    Ready { id: NodeId, gossip: SocketAddr, steal: SocketAddr, requeued: u64 },
    /// Answers `arrange`.
    Arranged { re: u64 },
    /// Answers `read`.
    #[cfg(feature = "web")]
    Read { re: u64, reading: Box<Reading>, members: BTreeMap<NodeId, MemberView> },
    /// Answers `enqueue`: all are stored.
    Enqueued { re: u64, accepted: u32, duplicates: u32 },
    /// Answers `status`.
    Status { re: u64, status: Box<Status> },
    /// Answers `watch`.
    Watching { re: u64 },
    /// Answers `reload`.
    Reloaded { re: u64, reloaded: Reloaded },
    /// Answers what could not be done; nothing was.
    Error { re: u64, message: String, retryable: bool },
    /// To a watcher: who is present now, and what changed.
    Membership { at_us: u64, change: Change, member: Option<NodeId>, present: u32 },
    /// To a watcher: what happened to jobs, in order.
    Jobs { events: Vec<JobNews> },
    /// To a watcher: it did not keep up, and this many events were left out.
    Missed { events: u64 },
    /// To a watcher: the node has stopped, for this reason.
    Stopped { reason: String },
}

/// A change of the membership, as one node sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Change {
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

impl From<crate::Change> for Change {
    fn from(change: crate::Change) -> Self {
        match change {
            crate::Change::Joined => Self::Joined,
            crate::Change::Suspected => Self::Suspected,
            crate::Change::Recovered => Self::Recovered,
            crate::Change::Died => Self::Died,
            crate::Change::Left => Self::Left,
            crate::Change::Isolated => Self::Isolated,
            crate::Change::Reconnected => Self::Reconnected,
            // A newer kind of change is none that this protocol knows.
            _ => Self::Updated,
        }
    }
}

impl From<Change> for crate::Change {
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

/// Something that happened to jobs on a node.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "what", rename_all = "snake_case")]
pub enum JobNews {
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
        /// None when the job is to be tried again.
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

/// What a node sees and does.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Status {
    pub id: NodeId,
    pub generation: Generation,
    pub gossip: SocketAddr,
    pub steal: SocketAddr,
    /// Dead members and those that left included, while they are remembered.
    pub members: Vec<Member>,
    /// How long members take to answer, by name.
    #[serde(default)]
    pub round_trips_us: BTreeMap<NodeId, u64>,
    #[serde(default)]
    pub health: LocalHealth,
    #[serde(default)]
    pub keys: Keys,
    /// Whether other machines can join without a key.
    #[serde(default)]
    pub insecure: bool,
    pub load: Load,
    pub counters: BTreeMap<String, u64>,
    /// The jobs of the store by state; none when the store does not answer.
    pub store: Option<BTreeMap<String, u64>>,
    /// Waiting jobs that no present node runs, by handler.
    #[serde(default)]
    pub unserved: BTreeMap<String, u64>,
    /// Who used most first.
    #[serde(default)]
    pub tenants: Vec<TenantMetrics>,
}

/// What may be told of a keyring.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Keys {
    /// The primary first.
    pub ids: Vec<String>,
    /// None without keys.
    pub encryption: Option<Encryption>,
    /// Both in words.
    pub summary: String,
}

impl Keys {
    pub fn of(keyring: &Keyring) -> Self {
        let ids = keyring.ids().map(|id| id.to_string()).collect();
        Self { ids, encryption: keyring.encryption(), summary: keyring.to_string() }
    }
}

/// What a reload has done.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reloaded {
    /// The keyring from now on, in words.
    pub keys: String,
    /// Settings that have changed since the start, and were not taken.
    pub need_restart: BTreeSet<String>,
}

impl fmt::Display for Reloaded {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "reloaded: {}", self.keys)?;
        self.need_restart
            .iter()
            .try_for_each(|key| write!(f, "\n{key} has changed: that needs a restart"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn both_ways<T>(value: &T, line: &str)
    where
        T: Serialize + serde::de::DeserializeOwned + PartialEq + fmt::Debug,
    {
        assert_eq!(serde_json::to_string(value).unwrap(), line);
        assert_eq!(&serde_json::from_str::<T>(line).unwrap(), value);
    }

    #[test]
    fn requests_read_as_they_are_written() {
        both_ways(
            &RequestLine { id: 7, request: Request::Status },
            r#"{"id":7,"request":"status"}"#,
        );
        let job = JobRequest {
            id: Some(JobId::from_bytes([1; 16])),
            handler: "digest".into(),
            arguments: serde_json::json!({"path": "a"}),
            key: None,
            tenant: Some(Tenant::new("acme").unwrap()),
        };
        both_ways(
            &RequestLine { id: 1, request: Request::Enqueue { jobs: vec![job] } },
            r#"{"id":1,"request":"enqueue","jobs":[{"id":"01010101-0101-0101-0101-010101010101","handler":"digest","arguments":{"path":"a"},"tenant":"acme"}]}"#,
        );
        let peer = Peer {
            region: "us-east-1".into(),
            gossip: "127.0.0.1:1".parse().unwrap(),
            steal: "127.0.0.1:2".parse().unwrap(),
        };
        both_ways(
            &RequestLine {
                id: 2,
                request: Request::Arrange(Arrangement {
                    peers: vec![peer],
                    seeds: vec!["127.0.0.1:1".into()],
                    latency: true,
                    stealing: false,
                }),
            },
            r#"{"id":2,"request":"arrange","peers":[{"region":"us-east-1","gossip":"127.0.0.1:1","steal":"127.0.0.1:2"}],"seeds":["127.0.0.1:1"],"latency":true,"stealing":false}"#,
        );
        let by_hand: RequestLine = serde_json::from_str(r#"{"request":"watch"}"#).unwrap();
        assert_eq!(by_hand, RequestLine { id: 0, request: Request::Watch });
    }

    #[test]
    fn responses_read_as_they_are_written() {
        both_ways(
            &Response::Ready {
                requeued: 0,
                id: NodeId::new("a").unwrap(),
                gossip: "127.0.0.1:1".parse().unwrap(),
                steal: "[::1]:2".parse().unwrap(),
            },
            r#"{"say":"ready","id":"a","gossip":"127.0.0.1:1","steal":"[::1]:2","requeued":0}"#,
        );
        both_ways(
            &Response::Membership {
                at_us: 5,
                change: Change::Died,
                member: Some(NodeId::new("b").unwrap()),
                present: 4,
            },
            r#"{"say":"membership","at_us":5,"change":"died","member":"b","present":4}"#,
        );
        both_ways(
            &Response::Jobs {
                events: vec![JobNews::Ended {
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
    fn what_is_no_request_is_an_error() {
        for line in ["", "1", "{}", r#"{"request":"dance"}"#, r#"{"request":"enqueue"}"#, "{"] {
            assert!(serde_json::from_str::<RequestLine>(line).is_err(), "{line}");
        }
    }
}
