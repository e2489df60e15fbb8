//! The request that reads a bounded part of one index, and the rules by which a job matches.

use std::sync::Arc;
use std::time::Duration;

use super::cursor::{Horizon, IndexPosition, SearchIndex};
use super::during::{During, JobLifecycle};
use super::found::Hit;
use super::query::JobQuery;
use super::text::Needle;
use super::waiting::WaitFilter;
use crate::envelope::MARKER;
use crate::job::JobState;
use crate::job::Postponement;
use crate::job::encoding::Halted;
use crate::job::metadata::Metadata;
use crate::store::clock::StoreTime;
use crate::store::inspect::status::{JobStatus, Readiness};
use crate::store::request::Request;

/// Reads the entries of an index after a position, and returns the jobs that match a query.
///
/// The scan stops when it has found `max` jobs, or has read `rows` entries or `bytes` bytes of
/// errors and arguments.
#[derive(Clone, Debug)]
pub struct Scan {
    /// The conditions.
    pub query: Arc<JobQuery>,
    /// The index, and the last entry that has been read.
    pub from: IndexPosition,
    /// Excludes jobs that were accepted after this horizon.
    pub horizon: Horizon,
    /// Reverses the order of [`SearchIndex::SetAside`].
    pub is_oldest_first: bool,
    /// Excludes jobs that have stored a step between this time and now, on the store's wall clock.
    pub steps_until_ms: Option<i64>,
    /// Whether to return the beginning of each job's arguments.
    pub has_previews: bool,
    /// The maximum number of jobs, at least 1.
    pub max: usize,
    /// The maximum number of entries to read, at least 1.
    pub rows: u64,
    /// The amount of text after which no further entry is read, at least 1.
    pub bytes: u64,
    /// The time after which a store may stop early. It reads at least one entry.
    pub time: Duration,
}

impl Request for Scan {
    type Response = Scanned;
}

/// The response to a [`Scan`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Scanned {
    /// The jobs that match, each with its position in the index.
    pub hits: Vec<(IndexPosition, Hit)>,
    /// Where to continue, or `None` at the end of the index. It is set if `max` was reached.
    pub next: Option<IndexPosition>,
}

impl SearchIndex {
    /// Returns `true` if a search reads this index for jobs with `status`. A job that is in two
    /// indexes is found in only one of them.
    fn has(self, status: JobStatus) -> bool {
        use JobStatus::{Cancelled, Dead, Due, Retrying, Running, Scheduled};
        match self {
            Self::Accepted => true,
            Self::SetAside => matches!(status, Retrying | Dead | Cancelled),
            Self::Later => matches!(status, Due | Scheduled),
            Self::Queued => status == Due,
            Self::Held => matches!(status, Due | Running),
            Self::Keyed => !status.is_final(),
            Self::Finished => status.is_final(),
        }
    }

    /// Returns `true` if a search finds all jobs with `status` in this index.
    fn has_every(self, status: JobStatus) -> bool {
        self.has(status) && status != JobStatus::Due
    }

    /// Returns the indexes to read so that each job of `query` is found exactly once.
    pub(super) fn of(query: &JobQuery) -> Vec<Self> {
        let is_needed = |source: &Self| {
            JobStatus::ALL.into_iter().any(|it| query.has_status(it) && source.has(it))
        };
        let has_all = |source: &Self| {
            JobStatus::ALL.into_iter().all(|it| source.has_every(it) || !query.has_status(it))
        };
        if query.newest_first {
            // Only `SetAside`, `Held` and `Accepted` are in the order of acceptance. On PostgreSQL,
            // they may differ in the order of jobs that were accepted concurrently.
            vec![[Self::SetAside, Self::Held].into_iter().find(has_all).unwrap_or(Self::Accepted)]
        } else if query.halted {
            vec![Self::SetAside]
        } else if query.unique.is_some() && is_needed(&Self::Keyed) {
            [Self::Keyed, Self::Finished].into_iter().filter(is_needed).collect()
        } else if query.waits_for.is_some() {
            vec![Self::Later]
        } else if query.has_status(JobStatus::Succeeded) {
            vec![Self::Accepted]
        } else {
            let by_status = [Self::SetAside, Self::Later, Self::Queued, Self::Held];
            by_status.into_iter().filter(is_needed).collect()
        }
    }
}

impl Scan {
    /// Returns `true` if the scan may return jobs with `status`.
    pub fn has_status(&self, status: JobStatus) -> bool {
        self.query.has_status(status)
            && self.from.source.has(status)
            && (self.query.waits_for.is_none() || status == JobStatus::Scheduled)
    }
}

/// The properties of a job that a store can read cheaply.
#[derive(Clone, Copy, Debug)]
#[allow(missing_docs, reason = "described by the fields of `JobQuery`")]
pub struct ScanHead<'a> {
    pub seq: i64,
    pub state: JobState,
    pub readiness: Readiness,
    pub due_in: Duration,
    pub handler: &'a str,
    pub queue: &'a str,
    pub tenant: &'a str,
    /// The stored error. For a scheduled job, this is the reason for its snooze instead.
    pub error: Option<&'a str>,
    pub postponement: Option<Postponement>,
}

/// The properties of a job that a store reads only if its [`ScanHead`] matches.
#[derive(Clone, Copy, Debug)]
#[allow(missing_docs, reason = "described by the fields of `JobQuery` and `Hit`")]
pub struct ScanBody<'a> {
    pub key: Option<&'a str>,
    pub accepted_ms: u64,
    pub owner: Option<&'a str>,
    pub failed_on: Option<&'a str>,
    pub arguments: &'a str,
    /// The flow's version. A store may omit it unless the query names a version.
    pub version: Option<u32>,
    /// A store may omit this field and the following ones unless the query has a condition on them.
    pub unique: Option<&'a str>,
    pub metadata: Option<&'a Metadata>,
    /// The mailbox sources that the job's unanswered waits list, one per line.
    pub awaits: &'a str,
    pub lifecycle: Option<&'a JobLifecycle>,
    pub is_top_level: bool,
}

/// Executes a [`Scan`]. The store passes the index entries to the scanner one by one.
#[derive(Debug)]
pub struct Scanner<'a> {
    scan: &'a Scan,
    now_ms: u64,
    error: Option<Needle>,
    arguments: Option<Needle>,
    wait: Option<WaitFilter>,
    hits: Vec<(IndexPosition, Hit)>,
    position: IndexPosition,
    rows: u64,
    bytes: u64,
    is_late: bool,
}

impl<'a> Scanner<'a> {
    /// Begins `scan`.
    pub fn new(scan: &'a Scan, now: StoreTime) -> Self {
        Self {
            scan,
            now_ms: now.unix_ms,
            error: Needle::new(scan.query.error.as_deref()),
            arguments: Needle::new(scan.query.arguments.as_deref()),
            wait: scan.query.wait_filter(),
            hits: Vec::new(),
            position: scan.from.clone(),
            rows: 0,
            bytes: 0,
            is_late: false,
        }
    }

    /// Returns `true` if the scan must not read another entry.
    pub fn is_spent(&self) -> bool {
        self.is_full()
            || self.is_late
            || self.rows >= self.scan.rows
            || self.bytes >= self.scan.bytes
    }

    /// Ends the scan after the current entry if it has used up its time.
    pub fn took(&mut self, time: Duration) {
        self.is_late = time >= self.scan.time;
    }

    /// Returns `true` if `at_ms` lies between `since_ms` and now. A time in the future was stored
    /// before the clock was set back, and must not exclude its job from the search.
    pub fn is_since(&self, at_ms: u64, since_ms: i64) -> bool {
        since_ms < at_ms.cast_signed() && at_ms <= self.now_ms
    }

    fn is_full(&self) -> bool {
        self.hits.len() >= self.scan.max
    }

    /// Records that the store has reached `position`, at the cost of reading `rows` entries.
    pub fn reach(&mut self, position: IndexPosition, rows: u64) {
        self.position = position;
        self.rows += rows;
    }

    /// Returns `true` if the job at the current position may match.
    pub fn matches_head(&mut self, job: &ScanHead<'_>) -> bool {
        let (scan, query) = (self.scan, &*self.scan.query);
        let error =
            job.error.filter(|_| job.state != JobState::Scheduled).map(|it| query.visible(it));
        self.bytes += job.error.map_or(0, str::len) as u64;
        job.seq <= scan.horizon.seq
            && (!query.halted || Halted::matches(job.state, job.due_in))
            && scan.has_status(JobStatus::of(job.state, job.readiness))
            && self
                .wait
                .as_ref()
                .is_none_or(|it| it.matches_reason(job.state, job.error.and(job.postponement)))
            && query.handler.as_ref().is_none_or(|it| it.as_str() == job.handler)
            && query.queue.as_ref().is_none_or(|it| it.as_str() == job.queue)
            && query.tenant.as_ref().is_none_or(|it| it.as_str() == job.tenant)
            && self.error.as_ref().is_none_or(|it| error.is_some_and(|error| it.is_in(error)))
    }

    /// Returns `true` if the job at the current position matches. Call this only if `matches_head`
    /// has returned `true`.
    pub fn matches_body(&mut self, job: &ScanBody<'_>) -> bool {
        let (scan, query) = (self.scan, &*self.scan.query);
        let nodes = [job.owner, job.failed_on];
        let is_within = |it: &During| {
            job.lifecycle.is_some_and(|lifecycle| it.matches(job.accepted_ms, lifecycle))
        };
        self.bytes += job.arguments.len() as u64;
        !self.is_since(job.accepted_ms, scan.horizon.accepted_ms)
            && query.accepted_from_ms.is_none_or(|from| job.accepted_ms >= from)
            && query.accepted_before_ms.is_none_or(|before| job.accepted_ms < before)
            && query.during.as_ref().is_none_or(is_within)
            && (job.is_top_level || !query.top_level)
            && query.version.is_none_or(|version| Some(version) == job.version)
            && query.key.as_deref().is_none_or(|key| Some(key) == job.key)
            && query.unique.as_deref().is_none_or(|key| Some(key) == job.unique)
            && query.metadata.as_ref().is_none_or(|(key, value)| {
                job.metadata.and_then(|it| it.get(key)) == Some(value.as_str())
            })
            && self.wait.as_ref().is_none_or(|it| it.matches_sources(job.awaits))
            && query.node.as_ref().is_none_or(|it| nodes.contains(&Some(it.as_str())))
            // Encrypted arguments are returned too, so that the caller can refuse the search.
            && (self.arguments.as_ref())
                .is_none_or(|it| it.is_in(job.arguments) || job.arguments.contains(MARKER))
    }

    /// Adds the job at the current position to the response.
    pub fn add(&mut self, hit: Hit) {
        self.hits.push((self.position.clone(), hit));
    }

    /// Returns the response. `is_at_end` is whether the store has reached the end of the index.
    pub fn finish(self, is_at_end: bool) -> Scanned {
        let next = (!is_at_end || self.is_full()).then_some(self.position);
        Scanned { hits: self.hits, next }
    }
}
