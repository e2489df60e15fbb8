//! Checks that no fencing token is given to two runs of a job, even if the store has lost commits.

use std::collections::BTreeSet;

use crate::job::Claim;
use crate::sim::jobs::{HandlerPoll, Output as JobsOutput};
use crate::sim::machines::Output;
use crate::sim::world::{Invariant, Transition};

#[derive(Debug, Default)]
pub(super) struct UniqueTokens {
    begun: BTreeSet<Claim>,
}

impl Invariant for UniqueTokens {
    fn name(&self) -> &'static str {
        "no token is given to two runs"
    }

    fn check(&mut self, transition: &Transition<'_>) -> Result<(), String> {
        for output in transition.outputs {
            if let Output::Jobs(JobsOutput::Polled(HandlerPoll { job, first: true })) = output
                && !self.begun.insert(job.claim())
            {
                return Err(format!("{:?} is begun again", job.claim()));
            }
        }
        Ok(())
    }
}
