//! Checks that no job runs more often than its attempt limit, not counting runs aborted by a lease
//! expiry or a shutdown, and that an at-most-once job never runs twice.

use std::collections::BTreeMap;

use crate::durable::host::Request;
use crate::id::JobId;
use crate::job::{Disposition, JobState};
use crate::sim::jobs::{Call, Output as JobsOutput, Turn};
use crate::sim::machines::Output;
use crate::sim::store::Applied;
use crate::sim::world::Invariant;
use crate::sim::world::{Step, World};
use crate::store::Standing;

#[derive(Debug, Default)]
pub(super) struct Attempts {
    /// For each job, the number of starts, and the number of attempts that did not count.
    begun: BTreeMap<JobId, (u32, u32)>,
}

impl Invariant for Attempts {
    fn name(&self) -> &'static str {
        "no job is begun too often"
    }

    fn needs_durable_commits(&self) -> bool {
        true
    }

    fn check(&mut self, step: &Step<'_>) -> Result<(), String> {
        for output in step.outputs {
            let Output::Jobs(JobsOutput::Polled(Turn { job, first: true })) = output else {
                continue;
            };
            let (begun, uncounted) = self.begun.entry(job.spec.id).or_default();
            *begun += 1;
            let most = match job.spec.terms.at_most_once {
                true => 1,
                false => job.spec.max_attempts + *uncounted,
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
            Call::Finish(_, finish) | Call::Host(Request::Finish(finish)) => {
                let given_up = |d: &Disposition| {
                    matches!(d, Disposition::GivenUp { .. } | Disposition::Snoozed { .. })
                };
                finish.ended.iter().any(|ended| given_up(&ended.disposition))
            }
            Call::Reap(reap) => !reap.ended,
            Call::Register(register) => !register.ended,
            Call::Continue(..) => {
                applied.changes.iter().for_each(|change| self.retried(change.job));
                false
            }
            Call::Retire(_) => true,
            _ => false,
        };
        for change in applied.changes.iter().filter(|_| gives_up) {
            let ran = |of: &Standing| of.state == JobState::Running;
            if change.before.as_ref().is_some_and(ran) && !change.after.as_ref().is_some_and(ran) {
                self.begun.entry(change.job).or_default().1 += 1;
            }
        }
        Ok(())
    }
}
