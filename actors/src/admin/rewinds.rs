//! Runs flows again from one of their steps.

use std::collections::HashSet;

use meshwork_protocol::flow::notes::rewind_point;
use meshwork_protocol::id::JobId;
use meshwork_protocol::sort::OrderBy;
use meshwork_protocol::store::flows::runs::{Rewind, Rewound};
use meshwork_protocol::store::limits::rules::excerpt;
use meshwork_protocol::store::{Describe, FoundJob, StoreError, StoreResult};

use super::Admin;

/// The reason why a flow was not rewound. Nothing has changed, unless the store failed.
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
    /// The store failed, and may have rewound the flow. Check the flow's run before you try again.
    #[error(transparent)]
    Store(#[from] StoreError),
}

impl Admin<'_> {
    /// Discards `step` and all later steps of a flow, and makes the flow due.
    pub async fn rewind(self, job: JobId, step: &str) -> Result<(), RewindError> {
        self.rewind_found(self.find_flow(job).await?.id, step).await
    }

    /// Looks up a flow. An id that was deduplicated in the inbox resolves to the job that holds its
    /// unique key.
    async fn find_flow(self, job: JobId) -> Result<FoundJob, RewindError> {
        self.describe(Describe::Jobs(vec![job])).await?.pop().ok_or(RewindError::NoSuchJob(job))
    }

    async fn rewind_found(self, job: JobId, step: &str) -> Result<(), RewindError> {
        let no_step = || RewindError::NoSuchStep { job, step: step.into() };
        let flow = self.flow(job).await?;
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

    /// Rewinds each of `jobs` once, oldest first, and passes the result of each rewind to `each`.
    /// Stops if the store fails.
    ///
    /// Set `were_listed` if `jobs` came from a listing of dead, cancelled or halted flows. Flows
    /// that have resumed since the listing are then refused.
    pub async fn rewind_all(
        self,
        mut jobs: Vec<JobId>,
        step: &str,
        were_listed: bool,
        mut each: impl FnMut(Result<JobId, RewindError>),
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
                Ok(found) => self.rewind_found(found.id, step).await,
                Err(error) => Err(error),
            };
            match result {
                Err(RewindError::Store(error)) => return Err(error),
                result => each(result.map(|()| job)),
            }
        }
        Ok(())
    }
}
