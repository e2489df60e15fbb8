//! Looks up jobs, and lists queues, limits and nodes.

use std::collections::HashMap;
use std::ops::Not;

use futures_util::future::try_join;
use meshwork_protocol::classify;
use meshwork_protocol::flow::notes::listed;
use meshwork_protocol::id::{JobId, QueueName};
use meshwork_protocol::job::JobState;
use meshwork_protocol::job::encoding::MailKind;
use meshwork_protocol::job::progress::Progress;
use meshwork_protocol::options::EnqueueOptions;
use meshwork_protocol::redaction::ChildHandlers;
use meshwork_protocol::store::flows::mailbox::{MailRecord, ReadMailbox};
use meshwork_protocol::store::inspect::bounds::{LIST_MAX, LISTED_PREREQUISITES_MAX};
use meshwork_protocol::store::inspect::search::{Hit, flow_version};
use meshwork_protocol::store::inspect::waits::WaitReason;
use meshwork_protocol::store::jobs::attempts::AttemptRecord;
use meshwork_protocol::store::jobs::prerequisites::PREREQUISITES_PAGE_MAX;
use meshwork_protocol::store::limits::rules::LimitStatus;
use meshwork_protocol::store::{
    CountJobs, Counts, Describe, FoundJob, JobDetails, JobRecord, JobRow, JobStatus, JobSummary,
    ListLimits, ListNodes, ListQueues, Lookup, NodeStatus, QueueStatus, ReadJob, ReadOptions,
    ReadPrerequisites, ReadWaits, StepRecord, StoreResult,
};
use serde::Serialize;

use super::Admin;

/// A job with its wait reasons and its steps.
#[derive(Debug, Serialize)]
pub struct Inspection {
    /// The job.
    #[serde(flatten)]
    pub job: JobDetails,
    /// Whether the job is a halted flow, which is shown without a due time.
    #[serde(skip_serializing_if = "Not::not")]
    pub halted: bool,
    /// The reasons why the job cannot start.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub waits_for: Vec<WaitReason>,
    /// The steps that the job has stored, oldest first.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub steps: Vec<StepRecord>,
    /// The first entries of the job's mailbox: signals, children and compensations.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub mailbox: Vec<MailRecord>,
    /// The most recent failed attempts, and the current or final attempt.
    pub started_attempts: Vec<AttemptRecord>,
    /// The handler names of the children in `mailbox`, used to redact the children's outcomes in
    /// `steps`.
    #[serde(skip)]
    pub child_handlers: ChildHandlers,
}

classify! { Inspection:
    public(halted, mailbox, child_handlers),
    job => nested(),
    waits_for => nested(),
    steps => steps(job.summary.handler.as_str(), child_handlers),
    started_attempts => attempts(job.summary.handler.as_str()),
}

/// A job in a listing.
#[derive(Debug, Serialize)]
pub struct Listed {
    /// The job's state, attempts and times.
    #[serde(flatten)]
    pub summary: JobSummary,
    /// The status of the job.
    pub status: JobStatus,
    /// Whether the job is a halted flow, which is shown without a due time.
    #[serde(skip_serializing_if = "Not::not")]
    pub halted: bool,
    /// The job's queue.
    pub queue: QueueName,
    /// The options that the job was enqueued with.
    pub options: EnqueueOptions,
    /// The reasons why the job cannot start.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub waits_for: Vec<WaitReason>,
    /// The handler's latest report.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub progress: Option<Progress>,
}

classify! { Listed:
    public(status, halted, queue),
    summary => nested(),
    progress => nested(),
    waits_for => nested(),
    options => options(summary.handler.as_str()),
}

/// Returns whether a job is halted, and if so clears the sentinel due time that encodes the halt.
fn take_halt(job: &mut JobSummary) -> bool {
    let is_halted = job.is_halted();
    job.due_in.take_if(|_| is_halted).is_some()
}

impl Admin<'_> {
    /// Reads the state and outcome of jobs. Unknown jobs are omitted.
    pub async fn lookup(self, jobs: Vec<JobId>) -> StoreResult<Vec<JobRow>> {
        self.store.call(Lookup { jobs }).await
    }

    /// Reads a job's record. If `job` was deduplicated in the inbox, reads the job that holds its
    /// unique key.
    pub async fn record(self, job: JobId) -> StoreResult<Option<JobRecord>> {
        self.store.call(ReadJob { job }).await
    }

    /// Reads a job with its options, which include up to `after_max` prerequisites.
    pub async fn details(self, job: JobId, after_max: usize) -> StoreResult<Option<JobDetails>> {
        let Some(record) = self.record(job).await? else { return Ok(None) };
        let (job, _) = self.with_steps(record, after_max).await?;
        Ok(Some(job))
    }

    async fn with_steps(
        self,
        record: JobRecord,
        after_max: usize,
    ) -> StoreResult<(JobDetails, Vec<StepRecord>)> {
        let mut job = JobDetails::from(record);
        // Check for prerequisites first: most jobs have none, and on PostgreSQL `ReadOptions`
        // shares a connection with slow listings.
        if !self.prerequisites(job.summary.id, after_max.min(1)).await?.is_empty() {
            let read = ReadOptions { jobs: vec![job.summary.id], after_max };
            job.options.after = self.store.call(read).await?.pop().and_then(|it| it.after);
        }
        let flow = self.flow(job.summary.id).await?;
        job.run = flow.run;
        job.version = flow_version(flow.version, !flow.steps.is_empty(), flow.run > flow.fresh_run);
        Ok((job, flow.steps))
    }

    /// Reads a job's [details](Self::details), what it waits for, and its steps.
    pub async fn inspect(self, job: JobId, after_max: usize) -> StoreResult<Option<Inspection>> {
        let Some(record) = self.record(job).await? else { return Ok(None) };
        let started_attempts = record.attempts.clone();
        let (mut job, steps) = self.with_steps(record, after_max).await?;
        let id = job.summary.id;
        let waits_for =
            self.waits(&[(&job.summary, job.options.queue.as_ref())]).await?.remove(&id);
        let mailbox = self.store.call(ReadMailbox { job: id }).await?;
        Ok(Some(Inspection {
            halted: take_halt(&mut job.summary),
            job,
            waits_for: waits_for.unwrap_or_default(),
            steps: listed(&steps),
            child_handlers: self.child_handlers(&mailbox).await?,
            mailbox,
            started_attempts,
        }))
    }

    async fn child_handlers(self, mailbox: &[MailRecord]) -> StoreResult<ChildHandlers> {
        let children = mailbox.iter().filter(|it| it.source.kind() == Some(MailKind::Child));
        let sources: HashMap<_, _> =
            children.filter_map(|it| Some((it.id.parse::<JobId>().ok()?, &it.source))).collect();
        let mut handlers = ChildHandlers::new();
        if !sources.is_empty() {
            for child in self.describe(Describe::Jobs(sources.keys().copied().collect())).await? {
                if let Some(&source) = sources.get(&child.id) {
                    handlers.entry(source.clone()).or_default().push(child.handler);
                }
            }
        }
        Ok(handlers)
    }

    /// Reads a job's most recent failed attempts, and its current or final attempt.
    pub async fn attempts(self, job: JobId) -> StoreResult<Vec<AttemptRecord>> {
        Ok(self.record(job).await?.map_or_default(|record| record.attempts))
    }

    /// Adds the options and wait reasons to one page of jobs.
    pub async fn annotate(self, jobs: Vec<Hit>) -> StoreResult<Vec<Listed>> {
        let listed =
            self.with_annotations(jobs).await?.into_iter().map(|(hit, options, waits_for)| {
                let Hit { mut summary, queue, readiness, progress, .. } = hit;
                let status = JobStatus::of(summary.state, readiness);
                let halted = take_halt(&mut summary);
                Listed { summary, status, halted, queue, options, waits_for, progress }
            });
        Ok(listed.collect())
    }

    /// Pairs each of `jobs` with its options and its wait reasons, which are read concurrently.
    pub(super) async fn with_annotations(
        self,
        jobs: Vec<Hit>,
    ) -> StoreResult<Vec<(Hit, EnqueueOptions, Vec<WaitReason>)>> {
        if jobs.is_empty() {
            return Ok(Vec::new());
        }
        let ids = jobs.iter().map(|job| job.summary.id).collect();
        let read = ReadOptions { jobs: ids, after_max: LISTED_PREREQUISITES_MAX };
        let queued: Vec<_> = jobs.iter().map(|job| (&job.summary, Some(&job.queue))).collect();
        let (options, mut waits) = try_join(self.store.call(read), self.waits(&queued)).await?;
        let annotated = jobs.into_iter().zip(options).map(|(hit, options)| {
            let waits_for = waits.remove(&hit.summary.id).unwrap_or_default();
            (hit, options, waits_for)
        });
        Ok(annotated.collect())
    }

    /// Reads each job's wait reasons: first those in the store, then those that nodes report.
    pub(super) async fn waits(
        self,
        jobs: &[(&JobSummary, Option<&QueueName>)],
    ) -> StoreResult<HashMap<JobId, Vec<WaitReason>>> {
        use JobState::{Claimed, Failed, Queued, Scheduled};
        let ids_in = |states: &[JobState]| -> Vec<JobId> {
            let jobs = jobs.iter().filter(|(job, _)| states.contains(&job.state));
            jobs.map(|(job, _)| job.id).collect()
        };
        let unclaimed = ids_in(&[Scheduled, Queued, Failed]);
        let needs_nodes = !ids_in(&[Queued, Claimed]).is_empty();
        let stored = async {
            match unclaimed.is_empty() {
                true => Ok(Vec::new()),
                false => self.store.call(ReadWaits { jobs: unclaimed }).await,
            }
        };
        let nodes = async { if needs_nodes { self.nodes().await.map(Some) } else { Ok(None) } };
        let (stored, nodes) = try_join(stored, nodes).await?;
        let mut waits: HashMap<_, _> = stored.into_iter().collect();
        if let Some(nodes) = nodes {
            for (job, queue) in jobs {
                waits.entry(job.id).or_default().extend(WaitReason::of_nodes(job, *queue, &nodes));
            }
        }
        Ok(waits)
    }

    /// Reads the first `max` prerequisites of a job, without keeping their results.
    pub async fn prerequisites(
        self,
        job: JobId,
        max: usize,
    ) -> StoreResult<Vec<(JobId, JobState)>> {
        let (mut jobs, mut from) = (Vec::new(), Some(0));
        while let Some(next) = from.filter(|_| jobs.len() < max) {
            let max = (max - jobs.len()).min(PREREQUISITES_PAGE_MAX);
            let page = self.store.call(ReadPrerequisites { job, from: next, max }).await?;
            jobs.extend(page.jobs.into_iter().map(|job| (job.id, job.state)));
            from = page.next;
        }
        Ok(jobs)
    }

    /// Reads the given jobs, or the jobs related to a given job. The result includes their statuses
    /// but not their options.
    pub async fn describe(self, jobs: Describe) -> StoreResult<Vec<FoundJob>> {
        self.store.call(jobs).await
    }

    /// Pairs each known id with its job. An id that was deduplicated in the inbox resolves to the
    /// job that holds its unique key.
    pub async fn resolve(self, ids: &[JobId]) -> StoreResult<Vec<(JobId, FoundJob)>> {
        let mut pairs = Vec::new();
        for ids in ids.chunks(LIST_MAX) {
            let known: Vec<_> = self.lookup(ids.to_vec()).await?.iter().map(|row| row.id).collect();
            let found = self.describe(Describe::Jobs(known.clone())).await?;
            let mut found: HashMap<_, _> = found.into_iter().map(|job| (job.id, job)).collect();
            for id in known {
                let job = match found.remove(&id) {
                    None => self.describe(Describe::Jobs(vec![id])).await?.pop(),
                    job => job,
                };
                pairs.extend(job.map(|job| (id, job)));
            }
        }
        Ok(pairs)
    }

    /// Counts all jobs by state.
    pub async fn counts(self) -> StoreResult<Counts> {
        self.store.call(CountJobs).await
    }

    /// Lists the queues that are paused or have waiting jobs.
    pub async fn queues(self) -> StoreResult<Vec<QueueStatus>> {
        self.store.call(ListQueues).await
    }

    /// Lists the mesh-wide limits, and counts up to `waiting_max` of their waiting jobs.
    pub async fn limits(self, waiting_max: Option<u32>) -> StoreResult<Vec<LimitStatus>> {
        self.store.call(ListLimits { waiting_max }).await
    }

    /// Lists the nodes, based on the reports that they write to the store.
    pub async fn nodes(self) -> StoreResult<Vec<NodeStatus>> {
        self.store.call(ListNodes).await
    }
}
