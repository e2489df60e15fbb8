//! Reads the trace of a flow, and the pages of its children.

use std::collections::BTreeSet;

use meshwork_protocol::classify;
use meshwork_protocol::flow::failed_step::FailedStep;
use meshwork_protocol::flow::trace::{Bar, BarStatus, ChildPage, FamilyBars, Recording, Trace};
use meshwork_protocol::id::JobId;
use meshwork_protocol::job::JobState;
use meshwork_protocol::job::encoding::StandingFailure;
use meshwork_protocol::store::flows::family::ReadAncestry;
use meshwork_protocol::store::inspect::trace::{
    FindBusySteps, FindCompensated, ReadChildEntries, ReadStepTimes,
};
use meshwork_protocol::store::{CheckRetry, Describe, StoreResult};

use super::Admin;
use super::reads::Inspection;

/// A job's trace and parent, whether it has been cancelled, and whether it can be retried.
#[derive(Debug)]
pub struct TracedJob {
    /// The job's steps, signals, children and compensations.
    pub trace: Trace,
    /// The flow that started this job as its child or compensation.
    pub parent: Option<JobId>,
    /// Whether the job has been cancelled, although it may still be running.
    pub is_cancelled: bool,
    /// Why a dead or cancelled job cannot be retried.
    pub retry_refusal: Option<String>,
    /// Whether the job is a dead flow whose plain retry would only replay a step's failure.
    pub has_standing_failure: bool,
}

classify! { TracedJob: public(parent, is_cancelled, retry_refusal, has_standing_failure), trace => nested() }

impl Admin<'_> {
    /// Reads the trace, parent and retry status of a job that has been [inspected](Self::inspect).
    pub async fn traced_job(self, found: &Inspection) -> StoreResult<TracedJob> {
        let (summary, job) = (&found.job.summary, found.job.summary.id);
        let ancestry = self.store.call(ReadAncestry { job }).await?;
        let mut parent = ancestry.parent;
        if parent.is_none() {
            parent = self.store.call(FindCompensated { job }).await?;
        }
        let mut retry_refusal = None;
        if matches!(summary.state, JobState::Dead | JobState::Cancelled) {
            let refusal = self.store.call(CheckRetry { jobs: vec![job] }).await?.pop();
            retry_refusal = refusal.map(|(_, refusal)| refusal.to_string());
        }
        let mut trace = Trace::default();
        let failed_step = FailedStep::of(summary, &found.started_attempts);
        if failed_step.is_some() || !found.steps.is_empty() || !found.mailbox.is_empty() {
            // Read the steps first, so that the later reads include the times and child entries of
            // every step.
            let steps = self.flow(job).await?.steps;
            let times = self.store.call(ReadStepTimes { job }).await?;
            let child_entries = self.store.call(ReadChildEntries { job }).await?;
            let mut busy = BTreeSet::new();
            if summary.state != JobState::Succeeded
                && child_entries.iter().any(|it| it.state.is_some())
            {
                busy = self.store.call(FindBusySteps { job }).await?;
            }
            let recording = Recording {
                job: summary,
                is_halted: found.halted,
                run: found.job.run,
                steps: &steps,
                times: &times,
                mailbox: &child_entries,
                errors: &found.job.errors,
                attempts: &found.started_attempts,
                failed_step,
                busy: &busy,
                is_retry_refused: retry_refusal.is_some() || found.job.replaced_by.is_some(),
            };
            trace = recording.trace();
            self.complete_bars(&mut trace.bars).await?;
        }
        let has_standing_failure = summary.state == JobState::Dead
            && summary.error.as_deref().is_some_and(|it| StandingFailure::matches(job, it));
        Ok(TracedJob {
            trace,
            parent,
            is_cancelled: ancestry.is_cancelled,
            retry_refusal,
            has_standing_failure,
        })
    }

    /// Reads a [page](FamilyBars::page) of a flow's children. Returns `None` for an unknown job.
    pub async fn children(
        self,
        job: JobId,
        step: Option<&str>,
        only: Option<BarStatus>,
        offset: usize,
    ) -> StoreResult<Option<ChildPage>> {
        let Some(parent) = self.describe(Describe::Jobs(vec![job])).await?.pop() else {
            return Ok(None);
        };
        let steps = self.flow(job).await?.steps;
        let child_entries = self.store.call(ReadChildEntries { job }).await?;
        let mut page =
            FamilyBars::new(&parent.handler, &child_entries, &steps).page(step, only, offset);
        self.complete_bars(&mut page.bars).await?;
        Ok(Some(page))
    }

    async fn complete_bars(self, bars: &mut [Bar]) -> StoreResult<()> {
        let ids: Vec<JobId> = bars.iter().filter_map(|bar| bar.job).collect();
        if !ids.is_empty() {
            let jobs = self.describe(Describe::Jobs(ids)).await?;
            FamilyBars::complete(bars, &jobs);
        }
        Ok(())
    }
}
