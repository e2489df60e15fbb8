//! Runs flows again from one of their steps.

use std::collections::HashSet;

use meshwork_protocol::flow::notes::{Amendment, check_decrypted, rewind_point};
use meshwork_protocol::id::JobId;
use meshwork_protocol::job::JobState;
use meshwork_protocol::sort::OrderBy;
use meshwork_protocol::store::flows::runs::StoredFlow;
use meshwork_protocol::store::flows::runs::{Rewind, Rewound};
use meshwork_protocol::store::limits::rules::excerpt;
use meshwork_protocol::store::{CheckRetry, Describe, FoundJob, StoreError, StoreResult};

use super::Admin;

/// The reason why a flow was not rewound, or not retried with a change to its journal. Nothing has changed, unless the store failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum RewindError {
    /// The store has no such job.
    #[error("job {0} was not found; check the id, or enqueue a new job if it has been deleted")]
    NoSuchJob(JobId),
    /// The flow has not stored a step of this name.
    #[error("job {job} has no step {:?}; `meshwork jobs {job}` lists its steps, and a plain retry \
        repeats a step that has not finished", excerpt(.step))]
    NoSuchStep {
        /// The flow.
        job: JobId,
        /// The name that was given.
        step: String,
    },
    /// An attempt of the flow is running.
    #[error("job {0} is running; rewind it when it waits or has failed")]
    Running(JobId),
    /// The flow has succeeded.
    #[error("job {0} has succeeded and cannot be rewound; enqueue a new job instead")]
    Succeeded(JobId),
    /// The flow began a new run during the call, because it continued or another caller rewound it.
    #[error("job {0} has just begun another run; check its steps before you rewind it again")]
    Changed(JobId),
    /// The flow cannot be retried, for example because it has been compensated.
    #[error("job {job} cannot be rewound: {reason}")]
    Refused {
        /// The flow.
        job: JobId,
        /// The human-readable reason and remedy.
        reason: String,
    },
    /// The flow's step cannot be reopened, or its changes cannot be accepted.
    #[error("job {job} cannot be retried: {reason}")]
    NotRetried {
        /// The flow.
        job: JobId,
        /// The human-readable reason and remedy.
        reason: String,
    },
    /// The store failed, and may have rewound the flow. Check the flow's run before you try again.
    #[error(transparent)]
    Store(#[from] StoreError),
}

/// The way in which an operator runs a flow again.
#[derive(Clone, Copy, Debug)]
pub enum Rerun<'a> {
    /// Discard this step and all later ones.
    From(&'a str),
    /// Amend the journal of a flow that has died or halted, and retry it.
    Amended(Amendment<'a>),
}

impl Admin<'_> {
    /// Discards `step` and all later steps of a flow, and makes the flow due.
    pub async fn rewind(self, job: JobId, step: &str) -> Result<(), RewindError> {
        self.rerun(job, Rerun::From(step)).await
    }

    /// Changes the journal of a flow, and makes the flow due.
    pub async fn rerun(self, job: JobId, how: Rerun<'_>) -> Result<(), RewindError> {
        self.rerun_found(&self.find_flow(job).await?, how).await
    }

    async fn rerun_found(self, job: &FoundJob, how: Rerun<'_>) -> Result<(), RewindError> {
        match how {
            Rerun::From(step) => self.rewind_found(job.id, step).await,
            Rerun::Amended(amendment) => self.amend(job, amendment).await,
        }
    }

    async fn amend(self, found: &FoundJob, amendment: Amendment<'_>) -> Result<(), RewindError> {
        let job = found.id;
        let refuse = |reason: String| Err(RewindError::NotRetried { job, reason });
        if !found.halted && !matches!(found.state, JobState::Dead | JobState::Cancelled) {
            return refuse(format!("it is {}, not dead, cancelled or halted", found.status));
        }
        if let Some((_, refusal)) = self.store.call(CheckRetry { jobs: vec![job] }).await?.pop() {
            return refuse(refusal.to_string());
        }
        let Some(notes) = amendment.request(job, &self.flow_with_notes(job).await?) else {
            return refuse(format!(
                "it has no failed step of that name; see `meshwork jobs {job}`, or rewind it with --from"
            ));
        };
        if !self.store.call(notes).await? || self.requeue(vec![job]).await?.is_empty() {
            return refuse("it has no steps, or has just changed; check it, and try again".into());
        }
        self.wake();
        Ok(())
    }

    /// Reads a flow for a change that depends on its notes.
    async fn flow_with_notes(self, job: JobId) -> Result<StoredFlow, StoreError> {
        let flow = self.flow(job).await?;
        check_decrypted(&flow.steps)?;
        Ok(flow)
    }

    /// Looks up a flow. An id that was deduplicated in the inbox resolves to the job that holds its
    /// unique key.
    async fn find_flow(self, job: JobId) -> Result<FoundJob, RewindError> {
        self.describe(Describe::Jobs(vec![job])).await?.pop().ok_or(RewindError::NoSuchJob(job))
    }

    async fn rewind_found(self, job: JobId, step: &str) -> Result<(), RewindError> {
        let no_step = || RewindError::NoSuchStep { job, step: step.into() };
        let flow = self.flow_with_notes(job).await?;
        let from = rewind_point(&flow.steps, step).ok_or_else(no_step)?;
        Err(match self.store.call(Rewind { job, run: flow.run, from }).await? {
            Rewound::Done => {
                self.wake();
                return Ok(());
            }
            Rewound::Unknown => RewindError::NoSuchJob(job),
            Rewound::OtherRun => RewindError::Changed(job),
            Rewound::Succeeded => RewindError::Succeeded(job),
            Rewound::Running => RewindError::Running(job),
            Rewound::NoSuchStep => no_step(),
            Rewound::Refused(refusal) => RewindError::Refused { job, reason: refusal.to_string() },
        })
    }

    /// Rewinds each of `jobs` once, oldest first, and passes each job and its result to `each`.
    /// Stops if the store fails.
    ///
    /// Set `were_listed` if `jobs` came from a listing of dead, cancelled or halted flows. Flows
    /// that have resumed since the listing are then refused.
    pub async fn rewind_all(
        self,
        mut jobs: Vec<JobId>,
        how: Rerun<'_>,
        were_listed: bool,
        mut each: impl FnMut(JobId, Result<(), RewindError>),
    ) -> StoreResult<()> {
        jobs.order_by(Ord::cmp);
        jobs.dedup();
        let mut seen = HashSet::new();
        for job in jobs {
            let result = match self.find_flow(job).await {
                Ok(found) if !seen.insert(found.id) => continue,
                Ok(found) if were_listed && !found.halted && !found.state.is_final() => {
                    let reason = "it has been resumed meanwhile; rewind it by its id".into();
                    Err(RewindError::Refused { job, reason })
                }
                Ok(found) => self.rerun_found(&found, how).await,
                Err(error) => Err(error),
            };
            match result {
                Err(RewindError::Store(error)) => return Err(error),
                result => each(job, result),
            }
        }
        Ok(())
    }
}
