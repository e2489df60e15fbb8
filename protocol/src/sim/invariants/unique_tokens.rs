//! Checks that no fencing token is given to two runs of a job, even if the store has lost commits.

use std::collections::BTreeSet;

use crate::job::Claim;
use crate::sim::jobs::{Output as JobsOutput, Turn};
use crate::sim::machines::Output;
use crate::sim::world::{Invariant, Step};

#[derive(Debug, Default)]
pub(super) struct UniqueTokens {
    begun: BTreeSet<Claim>,
}

impl Invariant for UniqueTokens {
    fn name(&self) -> &'static str {
        "no token is given to two runs"
    }

    fn check(&mut self, step: &Step<'_>) -> Result<(), String> {
        for output in step.outputs {
            if let Output::Jobs(JobsOutput::Polled(Turn { job, first: true })) = output
                && !self.begun.insert(job.claim())
            {
                return Err(format!("{:?} is begun again", job.claim()));
            }
        }
        Ok(())
    }
}
