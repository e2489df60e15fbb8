//! Lists, counts and groups the jobs of a query, each within a time budget.
//!
//! Each method sends one bounded [`Scan`] at a time, so other requests reach the store in between.

use std::collections::BTreeSet;
use std::time::Duration;

use actix_rt::time::Instant;
use meshwork_protocol::id::JobId;
use meshwork_protocol::sort::CollectOrdered;
use meshwork_protocol::store::StoreError;
use meshwork_protocol::store::inspect::bounds::{LIST_MAX, LISTED_PREREQUISITES_MAX};
use meshwork_protocol::store::inspect::search::{
    During, Grouper, Hit, IndexPosition, Scan, Scanned, SearchIndex, Walk,
};
use meshwork_protocol::store::{
    Describe, ErrorGroups, FoundJob, JobCount, JobQuery, JobStatus, JobSummary, ReadHorizon,
    ReadOptions, SearchCursor, SearchPage, StoreResult,
};

use super::Admin;

/// The time after which a search sends no further scan request, so that it answers within 200 ms.
const SEARCH_TIME_MAX: Duration = Duration::from_millis(150);

/// The maximum number of scans for one page of [`Pages`], so that the caller regularly gets a
/// chance to stop.
const SCANS_PER_PAGE: usize = 50;

impl<'a> Admin<'a> {
    /// Returns up to `max` jobs that match `query`. `max` is capped at [`LIST_MAX`].
    pub async fn search(
        self,
        query: &JobQuery,
        cursor: Option<SearchCursor>,
        max: usize,
    ) -> StoreResult<SearchPage> {
        let (began, max) = (Instant::now(), max.clamp(1, LIST_MAX));
        let (mut walk, mut hits) = (Walk::new(query.clone(), cursor), Vec::new());
        // Fetch one extra job to detect whether there is another page.
        while let Some(scan) = walk.scan(max + 1 - hits.len()) {
            let scanned = self.scan(&walk, Scan { has_previews: true, ..scan }).await?;
            extend_page(&mut hits, scanned.hits);
            if hits.len() > max {
                hits.truncate(max);
                walk.advance(hits.last().map(|(position, _)| position.clone()));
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
        let hits = hits.into_iter().map(|(_, hit)| hit).collect();
        for (mut hit, options, waits_for) in self.with_annotations(hits).await? {
            // A job without options was deleted after it was found.
            if !options.is_empty() {
                let progress = hit.progress.take();
                let mut job = FoundJob::from(hit);
                (job.options, job.waits_for, job.progress) = (options, waits_for, progress);
                page.jobs.push(job);
            }
        }
        Ok(page)
    }

    /// Reads `jobs` as a search lists them. Unknown jobs are omitted.
    pub async fn describe_with_options(self, jobs: Vec<JobId>) -> StoreResult<Vec<FoundJob>> {
        if jobs.is_empty() {
            return Ok(Vec::new());
        }
        let mut jobs = self.describe(Describe::Jobs(jobs)).await?;
        let ids = jobs.iter().map(|job| job.id).collect();
        let read = ReadOptions { jobs: ids, after_max: LISTED_PREREQUISITES_MAX };
        for (job, options) in jobs.iter_mut().zip(self.store.call(read).await?) {
            job.options = options;
        }
        // A job without options was deleted between the two reads.
        jobs.retain(|job| !job.options.is_empty());
        Ok(jobs)
    }

    /// Counts the jobs that match `query`, or continues a count at `cursor`.
    pub async fn count(
        self,
        query: &JobQuery,
        cursor: Option<SearchCursor>,
    ) -> StoreResult<JobCount> {
        let cursor = self.or_start(cursor).await?;
        let (start, mut count) = (cursor.rewound(), 0);
        let next = self.visit(Walk::new(query.clone(), Some(cursor)), |_| count += 1).await?;
        Ok(JobCount { count, next, start })
    }

    /// Groups the newest dead jobs that match `query`. The query's status filter is ignored.
    pub async fn groups(self, query: &JobQuery) -> StoreResult<ErrorGroups> {
        let (mut query, mut grouper) = (query.clone(), Grouper::within(query.error.as_deref()));
        query.statuses = vec![JobStatus::Dead];
        let add = |mut job: JobSummary| {
            job.error = job.error.map(|error| query.visible(&error).into());
            grouper.add(job);
        };
        let next = self.visit(Walk::new(query.clone(), None), add).await?;
        Ok(grouper.largest(next.is_none()))
    }

    /// Reads all jobs that match `query`, however long that takes.
    pub fn pages(self, query: JobQuery) -> Pages<'a> {
        Pages { admin: self, walk: Walk::new(query, None) }
    }

    /// Runs one scan of `walk`, then applies the filters that stores do not implement.
    pub(super) async fn scan(self, walk: &Walk, mut scan: Scan) -> StoreResult<Scanned> {
        if let Some(during) = &scan.query.during
            && scan.from == IndexPosition::start(SearchIndex::Accepted)
        {
            scan.from.seq = self.seq_after(during, &scan).await?;
        }
        let searches_arguments = scan.query.arguments.is_some();
        scan.has_previews |= searches_arguments;
        let mut scanned = self.store.call(scan).await?;
        if let Some((_, hit)) =
            scanned.hits.iter().find(|(_, hit)| searches_arguments && hit.is_encrypted())
        {
            return Err(StoreError::Encrypted(format!(
                "cannot search in arguments, because those of job {} are encrypted; filter by \
                 tenant, key or metadata instead",
                hit.summary.id
            )));
        }
        scanned.hits.retain(|(_, hit)| walk.is_in_group(&hit.summary));
        if scanned.hits.iter().any(|(_, hit)| walk.is_late(&hit.summary, i64::MAX)) {
            let now_ms = self.store.call(ReadHorizon).await?.at_ms;
            scanned.hits.retain(|(_, hit)| !walk.is_late(&hit.summary, now_ms));
        }
        Ok(scanned)
    }

    /// Binary-searches for the sequence number of the first job that was accepted too late to match
    /// the period `during`.
    async fn seq_after(self, during: &During, model: &Scan) -> StoreResult<i64> {
        let (mut low, mut high) = (0, self.store.call(ReadHorizon).await?.seq.saturating_add(1));
        while low < high {
            let middle = low + (high - low) / 2;
            let from =
                IndexPosition { seq: middle + 1, ..IndexPosition::start(SearchIndex::Accepted) };
            let probe = Scan { query: JobQuery::default().into(), from, max: 1, ..model.clone() };
            match self.store.call(probe).await?.hits.pop() {
                Some((position, hit)) if during.is_over_at(hit.summary.accepted_ms) => {
                    high = position.seq;
                }
                _ => low = middle + 1,
            }
        }
        Ok(high)
    }

    /// Returns `cursor` if given, or else a new cursor over the jobs that are currently in the
    /// store.
    pub(super) async fn or_start(self, cursor: Option<SearchCursor>) -> StoreResult<SearchCursor> {
        match cursor {
            Some(cursor) => Ok(cursor),
            None => self.store.call(ReadHorizon).await.map(SearchCursor::start),
        }
    }

    /// Passes the jobs of `walk` to `each` until the time is up, and returns the cursor for the rest.
    async fn visit(
        self,
        mut walk: Walk,
        mut each: impl FnMut(JobSummary),
    ) -> StoreResult<Option<SearchCursor>> {
        let began = Instant::now();
        while let Some(scan) = walk.scan(usize::MAX) {
            let Scanned { hits, next } = self.scan(&walk, scan).await?;
            hits.into_iter().for_each(|(_, hit)| each(hit.summary));
            walk.advance(next);
            if began.elapsed() >= SEARCH_TIME_MAX {
                break;
            }
        }
        Ok(walk.cursor())
    }
}

/// Appends the hits of a scan to a page. A job that has moved since an earlier scan can be found
/// again, in which case only its newer hit is kept.
fn extend_page(page: &mut Vec<(IndexPosition, Hit)>, hits: Vec<(IndexPosition, Hit)>) {
    let found: BTreeSet<_> = hits.iter().map(|(_, hit)| hit.summary.id).collect_ordered();
    page.retain(|(_, hit)| !found.contains(&hit.summary.id));
    page.extend(hits);
}

/// The jobs of a query, page by page.
pub struct Pages<'a> {
    admin: Admin<'a>,
    walk: Walk,
}

impl Pages<'_> {
    /// Returns the next page, of at most `max` jobs. A short or empty page need not be the last.
    pub async fn next(&mut self, max: usize) -> StoreResult<Option<Vec<Hit>>> {
        let (mut jobs, mut scans) = (Vec::new(), 0);
        while jobs.len() < max
            && scans < SCANS_PER_PAGE
            && let Some(scan) = self.walk.scan(max - jobs.len())
        {
            let scanned = self.admin.scan(&self.walk, scan).await?;
            extend_page(&mut jobs, scanned.hits);
            self.walk.advance(scanned.next);
            scans += 1;
        }
        Ok((scans > 0).then(|| jobs.into_iter().map(|(_, hit)| hit).collect()))
    }
}
