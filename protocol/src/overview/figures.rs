//! The figures of an overview: queues, nodes and the store.

use serde::{Deserialize, Serialize};

use crate::id::{NodeId, QueueName};
use crate::store::JobStatus;
use crate::store::nodes::reports::NodeState;

/// The numbers and rates of jobs in one queue, or in all queues.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Workload {
    /// The number of jobs whose time has come, but that have not started.
    pub due: u64,
    /// The number of jobs that are delayed or snoozed, or that wait for other jobs.
    pub scheduled: u64,
    /// The number of running jobs.
    pub running: u64,
    /// The number of jobs that are backing off after a failed attempt.
    pub retrying: u64,
    /// The number of halted flows, which wait for an operator. They also count as `retrying`.
    #[serde(default)]
    pub halted: u64,
    /// The number of dead jobs that have not been deleted yet.
    pub dead: u64,
    /// The statuses whose numbers are estimates, because there were too many jobs to count.
    pub estimated: Vec<JobStatus>,
    /// Jobs accepted per second during the last minute. Above about 10, this is an estimate.
    pub enqueued_per_s: f64,
    /// Successful attempts per second during the last minute.
    pub succeeded_per_s: f64,
    /// Failed attempts per second during the last minute.
    pub failed_per_s: f64,
}

impl Workload {
    /// The statuses that are counted.
    #[doc(hidden)]
    pub const STATUSES: [JobStatus; 5] = [
        JobStatus::Due,
        JobStatus::Scheduled,
        JobStatus::Running,
        JobStatus::Retrying,
        JobStatus::Dead,
    ];

    /// Returns the number of jobs with `status`, or `None` for succeeded and cancelled jobs, which
    /// are not counted.
    pub fn of(&self, status: JobStatus) -> Option<u64> {
        match status {
            JobStatus::Due => Some(self.due),
            JobStatus::Scheduled => Some(self.scheduled),
            JobStatus::Running => Some(self.running),
            JobStatus::Retrying => Some(self.retrying),
            JobStatus::Dead => Some(self.dead),
            JobStatus::Succeeded | JobStatus::Cancelled => None,
        }
    }

    pub(super) fn add(&mut self, status: JobStatus, jobs: u64, is_estimate: bool) {
        match status {
            JobStatus::Due => self.due += jobs,
            JobStatus::Scheduled => self.scheduled += jobs,
            JobStatus::Running => self.running += jobs,
            JobStatus::Retrying => self.retrying += jobs,
            JobStatus::Dead => self.dead += jobs,
            JobStatus::Succeeded | JobStatus::Cancelled => return,
        }
        if is_estimate && let Err(at) = self.estimated.binary_search(&status) {
            self.estimated.insert(at, status);
        }
    }
}

/// One queue in an overview.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct QueueOverview {
    /// The name of the queue.
    pub queue: QueueName,
    /// When the queue was paused, in milliseconds since the Unix epoch, or `None` if the queue is
    /// not paused.
    pub paused_ms: Option<u64>,
    /// The queue's jobs, over all nodes.
    #[serde(flatten)]
    pub jobs: Workload,
    /// How long the oldest due job had been due when the jobs were counted.
    pub oldest_due_age_ms: Option<u64>,
}

impl QueueOverview {
    /// Creates the row of a queue without jobs.
    #[doc(hidden)]
    pub fn empty(queue: QueueName) -> Self {
        Self { queue, paused_ms: None, jobs: Workload::default(), oldest_due_age_ms: None }
    }
}

/// One node in an overview. The figures are the node's own, from its latest report.
#[derive(Clone, Debug, PartialEq, Serialize)]
#[non_exhaustive]
pub struct NodeOverview {
    /// The name of the node.
    pub node: NodeId,
    /// The state of the node, based on its lease and on the gossip view of the node that made the
    /// overview.
    pub state: NodeState,
    /// The node's version of meshwork, if it has reported.
    pub version: Option<String>,
    /// How many jobs the node can run at once.
    pub slots: u32,
    /// How many jobs the node is running.
    pub running: u32,
    /// Successful attempts per second during the last minute.
    pub succeeded_per_s: f64,
    /// Failed attempts per second during the last minute.
    pub failed_per_s: f64,
    /// The kinds of jobs that the node has stopped taking, because they fail only there.
    pub quarantined: Vec<String>,
    /// The error of the node's most recent failed attempt.
    pub last_error: Option<String>,
    /// The time of the report, in milliseconds since the Unix epoch.
    pub reported_ms: Option<u64>,
    /// The number of peers that this node is linked to (reaches directly), or `None` if it has not
    /// reported that.
    pub links: Option<u32>,
    /// The first 32 live nodes, by name, with which this node shares only the store.
    pub unlinked: Vec<NodeId>,
    /// How long a drain lets the node's running jobs finish, in milliseconds, if it has reported.
    pub drain_limit_ms: Option<u64>,
}

/// The health of the store, as seen by the node that made an overview.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
#[non_exhaustive]
pub struct StoreOverview {
    /// `memory`, `sqlite` or `postgres`, or `None` if the store has never responded.
    pub kind: Option<&'static str>,
    /// Whether the latest requests succeeded.
    pub ok: bool,
    /// The error of the latest request, if it failed.
    pub error: Option<String>,
    /// How long the latest small read took, including its wait behind other requests. It is `None`
    /// while there is an error.
    pub round_trip_ms: Option<f64>,
    /// The size of the SQLite file, or of the PostgreSQL tables with their indexes.
    pub size_bytes: Option<u64>,
    /// The age of the oldest open PostgreSQL snapshot. A role sees the sessions of other roles only
    /// if it is a member of `pg_read_all_stats`.
    pub oldest_snapshot_ms: Option<u64>,
}
