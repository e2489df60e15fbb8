//! Checks that no job runs more often than its attempt limit allows. Runs aborted by a lease expiry
//! or a shutdown do not count. Also checks that an at-most-once job never runs twice.

use std::collections::BTreeMap;

use crate::durable::host::HostRequest;
use crate::id::JobId;
use crate::job::{Disposition, JobState};
use crate::sim::jobs::{HandlerPoll, Output as JobsOutput, SimStoreCall};
use crate::sim::machines::Output;
use crate::sim::store::Applied;
use crate::sim::world::Invariant;
use crate::sim::world::{Transition, World};
use crate::store::ClaimStatus;

#[derive(Debug, Default)]
pub(super) struct AttemptLimit {
    /// For each job, the number of starts, and the number of attempts that did not count.
    begun: BTreeMap<JobId, (u32, u32)>,
}

impl Invariant for AttemptLimit {
    fn name(&self) -> &'static str {
        "no job is begun too often"
    }

    fn needs_durable_commits(&self) -> bool {
        true
    }

    fn check(&mut self, transition: &Transition<'_>) -> Result<(), String> {
        for output in transition.outputs {
            let Output::Jobs(JobsOutput::Polled(HandlerPoll { job, first: true })) = output else {
                continue;
            };
            let (begun, uncounted) = self.begun.entry(job.spec.id).or_default();
            *begun += 1;
            let most = match job.spec.terms.at_most_once {
                true => 1,
                false => job.spec.max_attempts.saturating_add(*uncounted),
            };
            if *begun > most {
                return Err(format!("{} is begun {begun} times of {most}", job.spec.id));
            }
        }
        Ok(())
    }

    fn retried(&mut self, job: JobId) {
        self.begun.remove(&job);
    }

    fn check_store(&mut self, _: &World, applied: &Applied) -> Result<(), String> {
        let gives_up = match &applied.call {
            SimStoreCall::Finish(_, finish) | SimStoreCall::Host(HostRequest::Finish(finish)) => {
                let given_up = |d: &Disposition| {
                    matches!(d, Disposition::GivenUp { .. } | Disposition::Snoozed { .. })
                };
                finish.ended.iter().any(|ended| given_up(&ended.disposition))
            }
            SimStoreCall::Reap(reap) => !reap.ended,
            SimStoreCall::Register(register) => !register.ended,
            SimStoreCall::Continue(..) => {
                applied.changes.iter().for_each(|change| self.retried(change.job));
                false
            }
            SimStoreCall::Retire(_) => true,
            _ => false,
        };
        for change in applied.changes.iter().filter(|_| gives_up) {
            let ran = |of: &ClaimStatus| of.state == JobState::Running;
            if change.before.as_ref().is_some_and(ran) && !change.after.as_ref().is_some_and(ran) {
                self.begun.entry(change.job).or_default().1 += 1;
            }
        }
        Ok(())
    }
}
