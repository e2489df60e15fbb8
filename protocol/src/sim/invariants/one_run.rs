//! Checks that two runs of a job never overlap: once a run has begun under a newer token, no node
//! polls a handler under an older one.
//!
//! This holds while clock drift stays within the bound that leases assume. See invariant 2 in
//! `ARCHITECTURE.md`.

use std::collections::BTreeMap;

use crate::id::{FencingToken, JobId};
use crate::sim::jobs::{HandlerPoll, Output as JobsOutput};
use crate::sim::machines::Output;
use crate::sim::world::Invariant;
use crate::sim::world::Transition;

#[derive(Debug, Default)]
pub(super) struct OneRun {
    /// The token of each job's most recently started run.
    begun: BTreeMap<JobId, FencingToken>,
}

impl Invariant for OneRun {
    fn name(&self) -> &'static str {
        "two runs of a job do not overlap"
    }

    fn needs_durable_commits(&self) -> bool {
        true
    }

    fn check(&mut self, transition: &Transition<'_>) -> Result<(), String> {
        for output in transition.outputs {
            let Output::Jobs(JobsOutput::Polled(HandlerPoll { job, first })) = output else {
                continue;
            };
            let (id, token) = (job.spec.id, job.token);
            let last = self.begun.get(&id).copied();
            if *first && last.is_some_and(|last| last >= token) {
                return Err(format!("{id} is begun by {token:?} after {last:?}"));
            }
            if last.is_some_and(|last| last > token) {
                return Err(format!(
                    "{id} is polled under {token:?}, and was begun under {last:?}"
                ));
            }
            self.begun.insert(id, token);
        }
        Ok(())
    }
}
