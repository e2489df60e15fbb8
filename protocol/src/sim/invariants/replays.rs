//! Checks that a flow cannot observe that it was suspended. Once a step has started, every replay
//! of that run sees the same earlier results and handled failures, in the same order, and reruns
//! none of the earlier steps.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::id::JobId;
use crate::sim::jobs::{Output as JobsOutput, StepBegan};
use crate::sim::machines::Output;
use crate::sim::world::{Invariant, Transition};

type StepHistory = Vec<(String, Arc<str>)>;

#[derive(Debug, Default)]
pub(super) struct Replays {
    /// For each run of a flow, the longest list of step results that the handler had seen when it
    /// started a step.
    histories: BTreeMap<(JobId, u32), StepHistory>,
}

impl Invariant for Replays {
    fn name(&self) -> &'static str {
        "suspension is invisible"
    }

    fn needs_durable_commits(&self) -> bool {
        true
    }

    fn check(&mut self, step: &Transition<'_>) -> Result<(), String> {
        for output in step.outputs {
            let Output::Jobs(JobsOutput::StepBegan(StepBegan { job, run, step, history })) = output
            else {
                continue;
            };
            let known = self.histories.entry((*job, *run)).or_default();
            if history.starts_with(known) {
                known.clone_from(history);
            } else if !known.starts_with(history) || known.iter().any(|(name, _)| name == step) {
                return Err(format!(
                    "run {run} of {job} begins `{step}` after {history:?}, but had got {known:?}"
                ));
            }
        }
        Ok(())
    }
}
