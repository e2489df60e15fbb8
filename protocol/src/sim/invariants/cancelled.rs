//! Checks that a job is never started under a new claim after it was cancelled, or after it ended
//! without running, for example because it expired.
//!
//! A job whose start was committed earlier may still run, because the store's response was already
//! on its way.

use std::collections::BTreeMap;

use crate::id::{FencingToken, JobId};
use crate::job::JobState;
use crate::sim::jobs::{HandlerPoll, Output as JobsOutput};
use crate::sim::machines::Output;
use crate::sim::store::{Applied, RowChange};
use crate::sim::world::Invariant;
use crate::sim::world::{Transition, World};
use crate::store::ClaimStatus;

#[derive(Debug, Default)]
pub(super) struct CancelledJobs {
    /// For each cancelled job, the token of the attempt that was running at the time, if any.
    ran_by: BTreeMap<JobId, Option<FencingToken>>,
}

impl Invariant for CancelledJobs {
    fn name(&self) -> &'static str {
        "what is cancelled is not begun"
    }

    fn needs_durable_commits(&self) -> bool {
        true
    }

    fn check(&mut self, transition: &Transition<'_>) -> Result<(), String> {
        for output in transition.outputs {
            if let Output::Jobs(JobsOutput::Polled(HandlerPoll { job, first: true })) = output
                && let Some(ran_by) = self.ran_by.get(&job.spec.id)
                && *ran_by != Some(job.token)
            {
                let (id, token) = (job.spec.id, job.token);
                return Err(format!("{id} is begun by {token:?}; cancelled, it ran by {ran_by:?}"));
            }
        }
        Ok(())
    }

    fn retried(&mut self, job: JobId) {
        self.ran_by.remove(&job);
    }

    fn check_store(&mut self, _: &World, applied: &Applied) -> Result<(), String> {
        for RowChange { job, after, .. } in &applied.changes {
            let is_over =
                |after: &&ClaimStatus| after.is_cancelled || after.state == JobState::Cancelled;
            if let Some(after) = after.as_ref().filter(is_over) {
                let ran_by = (after.state == JobState::Running).then_some(after.token);
                self.ran_by.entry(*job).or_insert(ran_by);
            }
        }
        Ok(())
    }
}
