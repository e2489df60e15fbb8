//! The request that lists jobs by state, one page at a time.

use serde::Serialize;

use crate::id::{HandlerName, Tenant};
use crate::job::JobState;
use crate::store::inspect::jobs::JobSummary;
use crate::store::request::Request;

/// Lists jobs in pages, most recently accepted first.
///
/// Failed, dead, cancelled, claimed and running jobs are found through an index. For other states,
/// each request scans at most [`LIST_SCAN_MAX`](crate::store::inspect::bounds::LIST_SCAN_MAX) jobs, newest first.
#[derive(Clone, Debug, Default)]
pub struct ListJobs {
    /// Selects the jobs to list.
    pub filter: JobFilter,
    /// The `next` cursor of the previous page, or `None` for the first page.
    pub before: Option<ListPlace>,
    /// The page size. Must be at least 1, and is capped at [`LIST_MAX`](crate::store::inspect::bounds::LIST_MAX).
    pub max: usize,
}

impl Request for ListJobs {
    type Response = JobPage;
}

/// Selects the jobs to list. A job must match every field that is set, so the default filter
/// matches all jobs.
///
/// # Examples
///
/// ```
/// # use meshwork_protocol::{id::Tenant, job::JobState, store::JobFilter};
/// // The permanently failed jobs of one tenant.
/// let filter = JobFilter {
///     states: vec![JobState::Dead],
///     tenant: Some(Tenant::new("acme").unwrap()),
///     ..JobFilter::default()
/// };
/// assert!(!filter.has_state(JobState::Failed));
/// ```
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct JobFilter {
    /// Matches jobs in any of these states. An empty list matches every state.
    pub states: Vec<JobState>,
    /// Matches jobs of this handler.
    pub handler: Option<HandlerName>,
    /// Matches jobs of this tenant.
    pub tenant: Option<Tenant>,
    /// Matches jobs with this routing key.
    pub key: Option<String>,
    /// Matches jobs accepted at or after this time, in milliseconds since the Unix epoch.
    pub accepted_from_ms: Option<u64>,
    /// Matches jobs accepted before this time, in milliseconds since the Unix epoch.
    pub accepted_before_ms: Option<u64>,
}

impl JobFilter {
    /// Returns `true` if the filter allows jobs in `state`.
    pub fn has_state(&self, state: JobState) -> bool {
        self.states.is_empty() || self.states.contains(&state)
    }

    /// Returns `true` if the filter is restricted to certain job states, and all of them are in
    /// `states`.
    pub fn is_within(&self, states: &[JobState]) -> bool {
        !self.states.is_empty() && self.states.iter().all(|state| states.contains(state))
    }
}

/// A pagination cursor for job listings. It is valid only for the store that returned it.
#[doc(alias = "cursor")]
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct ListPlace(pub u64);

/// One page of a job listing.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct JobPage {
    /// The jobs on this page, most recently accepted first.
    pub jobs: Vec<JobSummary>,
    /// The cursor for the next page, or `None` at the end of the listing.
    ///
    /// The store limits how many jobs it scans per request, so a short or empty page may still be
    /// followed by more pages.
    pub next: Option<ListPlace>,
}
