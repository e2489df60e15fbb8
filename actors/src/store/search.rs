//! Lists, counts and groups the jobs of a query, each within a time budget.
//!
//! Each function sends one bounded [`Scan`] at a time, so other requests reach the store in between.

use actix_rt::time::Instant;
use meshwork_protocol::store::limits::{LIST_MAX, SEARCH_TIME_MAX};
use meshwork_protocol::store::search::{Grouper, Scan, Scanned, Walk};
use meshwork_protocol::store::{
    ErrorGroups, JobCount, JobQuery, JobStatus, JobSummary, ReadHorizon, SearchCursor, SearchPage,
    StoreResult,
};

use super::messages::StoreHandle;

/// Returns up to `max` jobs that match `query`, and at most [`LIST_MAX`].
///
/// # Errors
///
/// Returns the error of the first store request that fails.
pub async fn page(
    store: &StoreHandle,
    query: &JobQuery,
    cursor: Option<SearchCursor>,
    max: usize,
) -> StoreResult<SearchPage> {
    let (began, max) = (Instant::now(), max.clamp(1, LIST_MAX));
    let (mut walk, mut hits) = (Walk::new(query.clone(), cursor), Vec::new());
    // One more job shows whether there is another page.
    while let Some(scan) = walk.scan(max + 1 - hits.len()) {
        let scanned = store.call(Scan { has_previews: true, ..scan }).await?;
        hits.extend(scanned.hits);
        if hits.len() > max {
            hits.truncate(max);
            walk.advance(hits.last().map(|(place, _)| place.clone()));
            break;
        }
        walk.advance(scanned.next);
        if began.elapsed() >= SEARCH_TIME_MAX {
            break;
        }
    }
    let mut page = SearchPage::default();
    page.next = walk.cursor();
    page.cut_short = page.next.is_some() && hits.len() < max;
    page.jobs = hits.into_iter().map(|(_, hit)| hit.into()).collect();
    Ok(page)
}

/// Counts the jobs that match `query`, or continues a count at `cursor`.
///
/// # Errors
///
/// Returns the error of the first store request that fails.
pub async fn count(
    store: &StoreHandle,
    query: &JobQuery,
    cursor: Option<SearchCursor>,
) -> StoreResult<JobCount> {
    let cursor = or_start(store, cursor).await?;
    let (start, mut count) = (cursor.rewound(), 0);
    let next = visit(store, Walk::new(query.clone(), Some(cursor)), |_| count += 1).await?;
    Ok(JobCount { count, next, start })
}

/// Groups the newest dead jobs that match `query`, whose statuses are ignored.
///
/// # Errors
///
/// Returns the error of the first store request that fails.
pub async fn groups(store: &StoreHandle, query: &JobQuery) -> StoreResult<ErrorGroups> {
    let (mut query, mut grouper) = (query.clone(), Grouper::default());
    query.statuses = vec![JobStatus::Dead];
    let add = |mut job: JobSummary| {
        job.error = job.error.map(|error| query.visible(&error).into());
        grouper.add(job);
    };
    let next = visit(store, Walk::new(query.clone(), None), add).await?;
    Ok(grouper.largest(next.is_none()))
}

/// Returns `cursor`, or else one that covers the jobs that the store has now.
pub(super) async fn or_start(
    store: &StoreHandle,
    cursor: Option<SearchCursor>,
) -> StoreResult<SearchCursor> {
    match cursor {
        Some(cursor) => Ok(cursor),
        None => store.call(ReadHorizon).await.map(SearchCursor::start),
    }
}

/// Passes the jobs of `walk` to `each` until the time is up, and returns the cursor for the rest.
async fn visit(
    store: &StoreHandle,
    mut walk: Walk,
    mut each: impl FnMut(JobSummary),
) -> StoreResult<Option<SearchCursor>> {
    let began = Instant::now();
    while let Some(scan) = walk.scan(usize::MAX) {
        let Scanned { hits, next } = store.call(scan).await?;
        hits.into_iter().for_each(|(_, hit)| each(hit.summary));
        walk.advance(next);
        if began.elapsed() >= SEARCH_TIME_MAX {
            break;
        }
    }
    Ok(walk.cursor())
}
