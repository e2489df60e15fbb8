//! The report that each node publishes in the store, so that any process can describe the mesh.
//!
//! The node counts its finished attempts in [`RecentAttempts`], and the [`Reporter`] turns these counts
//! into a [`NodeReport`] and decides when to write it.

mod attempts;
mod reporter;

use std::time::Duration;

use serde::{Deserialize, Deserializer, Serialize};

pub use self::attempts::RecentAttempts;
pub use self::reporter::{Observed, Reporter};
use crate::id::{NodeId, QueueName, Tenant};
use crate::job::obstacle::Exclusion;
use crate::wire::survey::JobScope;

/// The time between two reports of a busy node.
pub const REPORT_EVERY: Duration = Duration::from_secs(5);
/// The period over which rates are averaged.
pub const RATE_WINDOW: Duration = Duration::from_secs(60);
/// How long a queue counts as making progress after one of its jobs has ended a run. Even with the
/// reporting delay added, this stays under a minute.
pub const MOVING_WINDOW: Duration = Duration::from_secs(45);
/// The maximum number of queues in a report. This and the next four bounds keep a report below
/// about 25 KiB.
pub const REPORT_QUEUES_MAX: usize = 64;
/// The maximum number of quarantines in a report.
pub const REPORT_QUARANTINES_MAX: usize = 16;
/// The maximum number of exclusions (sets of jobs that the node does not claim) in a report.
pub const REPORT_EXCLUSIONS_MAX: usize = 32;
/// The maximum number of unlinked nodes in a report.
pub const REPORT_UNLINKED_MAX: usize = 32;
/// The length to which a report truncates an error, in bytes.
pub const REPORT_ERROR_BYTES_MAX: usize = 300;

/// The status that a node publishes about itself, stored as JSON.
///
/// Nodes of different versions read each other's reports, so every field has a default.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeReport {
    /// The version of meshwork.
    pub version: String,
    /// The lease term, which tells a reader when a renewal is overdue.
    pub lease_term_ms: u64,
    /// How long a drain lets running jobs finish.
    pub drain_limit_ms: Option<u64>,
    /// The number of jobs that are running.
    pub running: u32,
    /// The period that the counts cover, or zero if all counts are zero.
    pub window_ms: u64,
    /// The attempts of all queues.
    pub total: AttemptCounts,
    /// The attempts of the busiest queues, by name.
    pub queues: Vec<(QueueName, AttemptCounts)>,
    /// The queues that are making progress: one of their jobs has ended a run within
    /// [`MOVING_WINDOW`], with any outcome. `None` if there are too many such queues.
    pub moving: Option<Vec<QueueName>>,
    /// The kinds of jobs that the node leaves to its peers, because they fail on this node.
    pub quarantined: Vec<JobScope>,
    /// The jobs that the node currently does not claim, and why.
    #[serde(deserialize_with = "known_exclusions", skip_serializing_if = "Vec::is_empty")]
    pub exclusions: Vec<Exclusion>,
    /// The latest failed attempt.
    pub last_error: Option<LastError>,
    /// The number of nodes that this one is linked to. `None` in a report that an early
    /// release stored.
    pub links: Option<u32>,
    /// The live nodes that this node is not linked to, sorted by name.
    pub unlinked: Vec<NodeId>,
}

/// Deserializes a list of exclusions, and skips the entries that only a later version understands.
fn known_exclusions<'de, D: Deserializer<'de>>(list: D) -> Result<Vec<Exclusion>, D::Error> {
    let entries = Vec::<serde_json::Value>::deserialize(list)?.into_iter();
    Ok(entries.filter_map(|entry| serde_json::from_value(entry).ok()).collect())
}

impl NodeReport {
    /// Returns the form in which the report is stored.
    pub fn to_json(&self) -> String {
        serde_json::to_string(self).expect("a report has only strings, numbers and lists")
    }
}

/// Numbers of finished attempts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct AttemptCounts {
    /// The attempts that succeeded.
    pub succeeded: u64,
    /// The attempts that failed, including those that will be retried.
    pub failed: u64,
}

impl AttemptCounts {
    fn add(&mut self, other: Self) {
        self.succeeded += other.succeeded;
        self.failed += other.failed;
    }

    fn sum(self) -> u64 {
        self.succeeded + self.failed
    }
}

/// The error of a failed attempt.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LastError {
    /// When the attempt failed, by the node's wall clock.
    pub at_ms: u64,
    /// The name of the handler, a colon, and the beginning of the error.
    pub text: String,
    /// The job's tenant, unless that is the default one, which cannot be erased.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tenant: Option<Tenant>,
}
