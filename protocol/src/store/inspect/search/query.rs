//! The conditions of a search.

use super::during::During;
use super::quotes::before_quotes;
use super::waiting::WaitFilter;
use crate::id::{HandlerName, NodeId, QueueName, Tenant};
use crate::store::inspect::status::JobStatus;

/// Selects the jobs of a search. A job must match every field that is set, so the default query
/// matches all jobs.
///
/// `error` and `arguments` match literal substrings and ignore case. No character has a special
/// meaning.
///
/// # Examples
///
/// ```
/// # use meshwork_protocol::store::{JobQuery, JobStatus};
/// // One customer's jobs that failed permanently because of a timeout.
/// let mut query = JobQuery::default();
/// query.statuses = vec![JobStatus::Dead];
/// query.error = Some("timed out".into());
/// query.arguments = Some("ada@example.com".into());
/// ```
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct JobQuery {
    /// Matches jobs with any of these statuses. An empty list matches every status.
    pub statuses: Vec<JobStatus>,
    /// Matches jobs in this queue.
    pub queue: Option<QueueName>,
    /// Matches jobs of this handler.
    pub handler: Option<HandlerName>,
    /// Matches jobs of this tenant.
    pub tenant: Option<Tenant>,
    /// Matches jobs with this routing key.
    pub key: Option<String>,
    /// Matches jobs that this node holds or has finished, or whose latest unsuccessful attempt ran
    /// on this node.
    pub node: Option<NodeId>,
    /// Matches jobs whose current error contains this text. A job that has succeeded has no error.
    /// To match exactly one group of dead jobs from the HTTP API, pass that group's `search` field.
    pub error: Option<String>,
    /// Matches jobs whose arguments contain this text. The arguments are searched as the JSON text
    /// that is stored, with its quotes and escapes.
    pub arguments: Option<String>,
    /// Matches jobs accepted at or after this time, in milliseconds since the Unix epoch.
    pub accepted_from_ms: Option<u64>,
    /// Matches jobs accepted before this time, in milliseconds since the Unix epoch.
    pub accepted_before_ms: Option<u64>,
    /// Matches only halted flows, which wait for an operator. Their status is `Retrying`.
    pub halted: bool,
    /// Matches flows that began under this version of their handler, which is 0 if the handler
    /// declared none. A job that has stored no step has no version.
    pub version: Option<u32>,
    /// Matches suspended flows by what they wait for: `any` (anything), `sleep`, `signal` (any
    /// signal), `children` (any children), `signal NAME`, or `children STEP` (the children that
    /// this step has started). Any other text matches nothing. Suspended flows have the status
    /// `Scheduled`.
    pub waits_for: Option<String>,
    /// Matches jobs with this unique key. Unfinished jobs are found first, through an index.
    pub unique: Option<String>,
    /// Matches jobs whose metadata has this key with exactly this value.
    pub metadata: Option<(String, String)>,
    /// Omits children, compensations, and the messages and timers of actors.
    pub top_level: bool,
    /// Lists the jobs newest first, and misses none whose status changes during the search.
    ///
    /// Running jobs have an index for this order, and so have retrying, dead and cancelled jobs
    /// together. Any other search reads every job, or every job of the `tenant` unless that is the
    /// default one. Without this flag, a search for waiting jobs reads only those, and lists them by
    /// handler and queue. Bulk actions ignore this field.
    pub newest_first: bool,
    /// Matches the jobs that were counted in one time interval of a chart.
    #[doc(hidden)]
    pub during: Option<During>,
    /// Whether matching and grouping ignore the part of an error that may quote the job's data.
    #[doc(hidden)]
    pub ignores_quotes: bool,
}

impl JobQuery {
    /// Returns `true` if the query allows jobs with `status`.
    #[doc(hidden)]
    pub fn has_status(&self, status: JobStatus) -> bool {
        self.statuses.is_empty() || self.statuses.contains(&status)
    }

    /// Returns the query's tenant if the stores have an index of its jobs. They have none for the
    /// default tenant, so that a mesh without tenants does not pay for it.
    #[doc(hidden)]
    pub fn indexed_tenant(&self) -> Option<&Tenant> {
        self.tenant.as_ref().filter(|tenant| **tenant != Tenant::default_tenant())
    }

    /// Converts `waits_for` to the filter that stores apply.
    #[doc(hidden)]
    pub fn wait_filter(&self) -> Option<WaitFilter> {
        self.waits_for.as_deref().map(|text| WaitFilter::parse(text).unwrap_or_default())
    }

    /// Returns the part of a job's error that the query may look at.
    #[doc(hidden)]
    pub fn visible<'a>(&self, error: &'a str) -> &'a str {
        if self.ignores_quotes { before_quotes(error).unwrap_or(error) } else { error }
    }
}

/// Returns the `stored` version of a flow, or `None` if the flow has no version yet. The first step
/// fixes the version, and a rewind keeps it even if no step remains.
pub fn flow_version(stored: u32, has_steps: bool, is_rewound: bool) -> Option<u32> {
    (has_steps || is_rewound).then_some(stored)
}
