//! Turns a query into a series of scans.

use std::sync::Arc;
use std::time::Duration;

use super::cursor::{Horizon, IndexPosition, SearchCursor, SearchIndex};
use super::groups::GroupId;
use super::query::JobQuery;
use super::scan::Scan;
use crate::store::inspect::bounds::{SCAN_BYTES_MAX, SCAN_ROWS_MAX};
use crate::store::inspect::jobs::JobSummary;
use crate::store::inspect::status::JobStatus;
use crate::store::jobs::bulk::BulkAction;

/// The time after which SQLite ends a scan request. A scan blocks all other requests, and uncached
/// rows take many times longer to read.
const SCAN_TIME_MAX: Duration = Duration::from_millis(10);

/// The progress of a search through the indexes that hold its jobs.
///
/// Invariant: the position only advances, so a search terminates even if jobs keep changing.
#[derive(Clone, Debug)]
pub struct Walk {
    query: Arc<JobQuery>,
    group: Option<GroupId>,
    sources: Vec<SearchIndex>,
    horizon: Horizon,
    /// Whether the caller has asked for finished jobs only.
    is_of_finished: bool,
    is_oldest_first: bool,
    /// Whether jobs that have stored a step since the horizon are skipped.
    skips_woken_flows: bool,
    /// The current position, or `None` at the end of the search.
    position: Option<IndexPosition>,
}

impl Walk {
    /// Begins a search, or continues it at `cursor`.
    pub fn new(mut query: JobQuery, cursor: Option<SearchCursor>) -> Self {
        let SearchCursor { horizon, position } =
            cursor.unwrap_or(SearchCursor::start(Horizon::NONE));
        let sources = SearchIndex::of(&query);
        let source = sources.iter().copied().find(|source| *source >= position.source);
        let position = source
            .map(|it| if it == position.source { position } else { IndexPosition::start(it) });
        let group = query.error.as_mut().and_then(|filter| {
            let (text, group) = GroupId::split(filter);
            filter.truncate(text.len());
            group
        });
        let is_of_finished = is_of_finished(&query);
        Self {
            query: query.into(),
            group,
            sources,
            horizon,
            is_of_finished,
            is_oldest_first: false,
            skips_woken_flows: false,
            position,
        }
    }

    /// Searches the jobs of `query` that `action` applies to.
    ///
    /// A retry takes the oldest job first, which requeues prerequisites before their dependants and
    /// keeps the order within serial keys. `RunNow` skips jobs that have stored a step since the
    /// search began. Otherwise it could wake the same flow twice, because a flow that goes back to
    /// sleep may reappear further along the index.
    pub fn for_action(action: BulkAction<'_>, query: &JobQuery, cursor: SearchCursor) -> Self {
        // A retry covers halted flows only if the query asks for them.
        let resumes = query.halted && action == BulkAction::Retry;
        let applies = |it: &JobStatus| query.has_status(*it) && (resumes || action.applies_to(*it));
        let statuses: Vec<JobStatus> = JobStatus::ALL.into_iter().filter(applies).collect();
        let has_jobs = !statuses.is_empty();
        let walk =
            Self::new(JobQuery { statuses, newest_first: false, ..query.clone() }, Some(cursor));
        Self {
            is_oldest_first: action == BulkAction::Retry,
            skips_woken_flows: action == BulkAction::RunNow,
            position: walk.position.filter(|_| has_jobs),
            is_of_finished: is_of_finished(query),
            ..walk
        }
    }

    /// Returns `true` if `job` is in the query's error group, or the query names no group.
    pub fn is_in_group(&self, job: &JobSummary) -> bool {
        let error = || self.query.visible(job.error.as_deref().unwrap_or_default());
        self.group.is_none_or(|group| group == GroupId::of(&job.handler, error()))
    }

    /// Returns `true` if a scanned `job` matches only because it finished between the start of the
    /// search (the horizon) and `now_ms`. A finish time after `now_ms` does not count, because it
    /// was stored before the clock was set back.
    pub fn is_late(&self, job: &JobSummary, now_ms: i64) -> bool {
        let finished_ms = job.finished_ms.map(u64::cast_signed);
        self.is_of_finished && finished_ms.is_some_and(|ms| self.horizon.at_ms < ms && ms <= now_ms)
    }

    /// Returns the next request, for up to `max` jobs, or `None` at the end of the search.
    pub fn scan(&self, max: usize) -> Option<Scan> {
        Some(Scan {
            query: self.query.clone(),
            from: self.position.clone()?,
            horizon: self.horizon,
            is_oldest_first: self.is_oldest_first,
            steps_until_ms: self.skips_woken_flows.then_some(self.horizon.at_ms),
            has_previews: false,
            max: max.max(1),
            rows: SCAN_ROWS_MAX,
            bytes: SCAN_BYTES_MAX,
            time: SCAN_TIME_MAX,
        })
    }

    /// Advances to a response's `next` position. If `next` is `None`, advances to the next index.
    pub fn advance(&mut self, next: Option<IndexPosition>) {
        let current = self.position.take();
        self.position = next.or_else(|| {
            let current = current?.source;
            self.sources.iter().copied().find(|source| *source > current).map(IndexPosition::start)
        });
    }

    /// Returns the cursor that continues the search, or `None` at its end.
    pub fn cursor(&self) -> Option<SearchCursor> {
        self.position.clone().map(|position| SearchCursor { horizon: self.horizon, position })
    }
}

fn is_of_finished(query: &JobQuery) -> bool {
    JobStatus::ALL.into_iter().all(|status| status.is_final() || !query.has_status(status))
}
