//! The jobs that a search returns.

use std::collections::HashSet;
use std::sync::Arc;

use serde::Serialize;

use super::cursor::SearchCursor;
use crate::envelope::MARKER;
use crate::id::{HandlerName, JobId, NodeId, QueueName, Tenant};
use crate::job::JobState;
use crate::job::Postponement;
use crate::job::encoding::{FailedTry, StepBackoff};
use crate::job::progress::Progress;
use crate::options::EnqueueOptions;
use crate::store::inspect::bounds::LIST_MAX;
use crate::store::inspect::jobs::JobSummary;
use crate::store::inspect::status::{JobStatus, Readiness};
use crate::store::inspect::waits::{WaitReason, with_texts};
use crate::store::jobs::bulk::BulkAction;
use crate::store::request::Request;

/// The maximum length of the arguments preview in a search result. It fills one line of a list.
const PREVIEW_BYTES_MAX: usize = 200;

/// A matching job, as a store reads it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Hit {
    /// The job's state, attempts and times.
    pub summary: JobSummary,
    /// The job's queue.
    pub queue: QueueName,
    /// Whether the job is due, early or blocked.
    pub readiness: Readiness,
    /// The due time, converted to the wall clock.
    pub due_ms: u64,
    /// The node of the latest unsuccessful attempt.
    pub failed_on: Option<NodeId>,
    /// See [`preview`].
    pub preview: Option<String>,
    /// The reason for the snooze of a scheduled job.
    pub snooze: Option<String>,
    /// Why meshwork has postponed the job after its last attempt.
    pub postponement: Option<Postponement>,
    /// The handler's latest report.
    pub progress: Option<Progress>,
}

/// Returns the beginning of a job's arguments, truncated at a character boundary.
pub fn preview(arguments: &[u8]) -> String {
    if str::from_utf8(arguments).is_ok_and(|it| it.contains(MARKER)) {
        return MARKER.into();
    }
    let start = &arguments[..arguments.len().min(PREVIEW_BYTES_MAX)];
    start.utf8_chunks().next().map_or_default(|chunk| chunk.valid().to_owned())
}

/// A job that a search has found.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct FoundJob {
    /// The id of the job.
    pub id: JobId,
    /// The job's queue.
    pub queue: QueueName,
    /// The name of the handler that runs the job.
    pub handler: HandlerName,
    /// The tenant that the job belongs to.
    pub tenant: Tenant,
    /// The routing key.
    pub key: Option<Arc<str>>,
    /// The priority of the job. Higher values run first.
    pub priority: i16,
    /// The stored state of the job.
    pub state: JobState,
    /// The status of the job.
    pub status: JobStatus,
    /// Whether the job is a [halted](JobSummary::is_halted) flow.
    pub halted: bool,
    /// What a suspended flow is doing, such as ``waiting for the signal `paid` ``. Its status is
    /// `Scheduled`, like that of a job that has not begun.
    pub waiting: Option<String>,
    /// The reasons why the job cannot start, apart from its due time and a free slot. Only a search
    /// fills this in.
    #[serde(skip_serializing_if = "Vec::is_empty", serialize_with = "with_texts")]
    pub waits_for: Vec<WaitReason>,
    /// The handler's latest report of its progress. Only a search fills this in.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub progress: Option<Progress>,
    /// The number of attempts started since the job was accepted or last retried by an operator.
    pub attempts: u32,
    /// The maximum number of attempts, including the first. It is `UNCOUNTED` if the job is retried for
    /// a time instead.
    pub max_attempts: u32,
    /// The latest try of the step that this flow waits to try again.
    #[doc(hidden)]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub failed_try: Option<FailedTry>,
    /// The time at which the job was accepted, in milliseconds since the Unix epoch.
    pub accepted_ms: u64,
    /// The time at which the job becomes or last became due, in milliseconds since the Unix epoch.
    /// `None` if the job waits for other jobs, is halted or was cancelled.
    pub due_ms: Option<u64>,
    /// The time at which the job finished, in milliseconds since the Unix epoch.
    pub finished_ms: Option<u64>,
    /// The node that holds or finished the job. If there is no such node, this is the node of the
    /// job's latest unsuccessful attempt.
    pub node: Option<NodeId>,
    /// The error of the most recent failed attempt. It is cleared when the job succeeds.
    pub error: Option<String>,
    /// The first 200 bytes of the arguments as JSON text, or `None` if they were redacted.
    pub arguments_preview: Option<String>,
    /// The options that the job was enqueued with.
    #[serde(skip_serializing_if = "EnqueueOptions::is_empty")]
    pub options: EnqueueOptions,
}

impl FoundJob {
    /// Returns `true` if `action` applies to the job's status at the time of the search. The store
    /// may still refuse it.
    #[doc(hidden)]
    pub fn allows(&self, action: BulkAction<'_>) -> bool {
        match action {
            BulkAction::Retry if self.halted => true,
            BulkAction::RunNow if self.due_ms.is_none() => false,
            _ => action.applies_to(self.status),
        }
    }
}

impl Hit {
    /// Returns `true` if the preview shows that the job's arguments are encrypted.
    pub fn is_encrypted(&self) -> bool {
        self.preview.as_deref().is_some_and(|it| it.starts_with(MARKER))
    }
}

impl From<Hit> for FoundJob {
    fn from(hit: Hit) -> Self {
        let is_encrypted = hit.is_encrypted();
        let Hit { summary: job, queue, readiness, due_ms, failed_on, preview, snooze, .. } = hit;
        let status = JobStatus::of(job.state, readiness);
        let halted = job.is_halted();
        let is_blocked = status == JobStatus::Scheduled && readiness == Readiness::Blocked;
        let backs_off = matches!(status, JobStatus::Retrying | JobStatus::Due)
            && !halted
            && hit.postponement == Some(Postponement::StepBackoff);
        let is_suspended =
            hit.postponement.is_some_and(|it| Postponement::SUSPENSIONS.contains(&it));
        let failed_try =
            job.error.as_deref().filter(|_| backs_off).and_then(StepBackoff::failed_try);
        Self {
            id: job.id,
            queue,
            handler: job.handler,
            tenant: job.tenant,
            key: job.key,
            priority: job.priority,
            state: job.state,
            status,
            halted,
            waiting: snooze.filter(|_| is_suspended && status == JobStatus::Scheduled),
            waits_for: Vec::new(),
            progress: None,
            attempts: job.attempts,
            max_attempts: job.max_attempts,
            failed_try,
            accepted_ms: job.accepted_ms,
            due_ms: (!is_blocked && !halted && status != JobStatus::Cancelled).then_some(due_ms),
            finished_ms: job.finished_ms,
            node: job.owner.or(failed_on),
            error: job.error,
            arguments_preview: if is_encrypted { Some("(encrypted)".into()) } else { preview },
            options: EnqueueOptions::default(),
        }
    }
}

/// One page of a search.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct SearchPage {
    /// The jobs on this page.
    pub jobs: Vec<FoundJob>,
    /// The cursor for the next page, or `None` at the end of the search.
    pub next: Option<SearchCursor>,
    /// Whether the search ran out of time before the page was full. More jobs may match, even if
    /// the page is empty.
    pub cut_short: bool,
}

/// The number of jobs that match a query, or a part of that number.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct JobCount {
    /// The number of jobs between the request's cursor and `next`.
    pub count: u64,
    /// The cursor that continues the count, or `None` if it is complete.
    pub next: Option<SearchCursor>,
    /// A cursor that restricts a bulk action to the jobs accepted before the count began.
    pub start: SearchCursor,
}

/// The progress made by one call of a bulk action.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct BulkProgress {
    /// The number of jobs that were changed.
    pub changed: u64,
    /// The number of jobs that the store did not change.
    pub skipped: u64,
    /// The first 1,000 jobs that were changed.
    pub changed_jobs: Vec<JobId>,
    /// The first 1,000 jobs that were skipped.
    pub skipped_jobs: Vec<SkippedJob>,
    /// The cursor that continues the action, or `None` if it is complete.
    pub next: Option<SearchCursor>,
}

/// A job that a bulk action has not changed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct SkippedJob {
    /// The id of the job.
    pub id: JobId,
    /// The reason, such as "it has succeeded", if it is known.
    pub reason: Option<String>,
}

impl BulkProgress {
    /// Adds a batch that has changed `changed` out of the `asked` jobs.
    #[doc(hidden)]
    pub fn add(&mut self, asked: &[JobId], changed: &[JobId]) {
        self.changed += changed.len() as u64;
        self.changed_jobs.extend(changed.iter().take(LIST_MAX - self.changed_jobs.len()));
        let mut seen: HashSet<_> = changed.iter().collect();
        for job in asked.iter().filter(|job| seen.insert(*job)) {
            self.skip(*job, None);
        }
    }

    /// Adds a job that was skipped.
    #[doc(hidden)]
    pub fn skip(&mut self, id: JobId, reason: Option<String>) {
        self.skipped += 1;
        if self.skipped_jobs.len() < LIST_MAX {
            self.skipped_jobs.push(SkippedJob { id, reason });
        }
    }
}

/// Reads jobs by their ids or by their relation to another job. Jobs that are not in the store are
/// omitted.
#[derive(Clone, Debug)]
pub enum Describe {
    /// These jobs, in this order.
    Jobs(Vec<JobId>),
    /// The first prerequisites of a job, in the order in which it names them.
    Prerequisites {
        /// The dependant.
        of: JobId,
        /// The maximum number of jobs.
        max: usize,
    },
    /// The jobs that name a job as a prerequisite, oldest first.
    Dependants {
        /// The prerequisite.
        of: JobId,
        /// The maximum number of jobs. If there are more, the store chooses which to return.
        max: usize,
    },
}

impl Request for Describe {
    type Response = Vec<FoundJob>;
}
