//! Checks that a flow's output has no gaps, and that the output item of each finished step comes
//! from the attempt whose result was stored.
//!
//! A simulated step uses its attempt's fencing token both as its output item and as its result.

use crate::output::entry::{ChunkBody, OutputEntry, current};
use crate::sim::jobs::{Output as JobsOutput, StepBegan};
use crate::sim::machines::Output;
use crate::sim::world::{Invariant, Transition};
use crate::store::jobs::output::OutputChunk;

#[derive(Debug)]
pub(super) struct StepOutput;

fn check_flow(
    StepBegan { job, run, history, .. }: &StepBegan,
    chunks: &[OutputChunk],
) -> Result<(), String> {
    let mut entries = Vec::new();
    for chunk in chunks {
        let body = ChunkBody::parse(&chunk.body).map_err(|error| error.to_string())?;
        // Skip the check if a later run has written output. This attempt then no longer owns the
        // job, but has not noticed yet.
        if body.run > *run {
            return Ok(());
        }
        entries.extend(body.entries);
    }
    if !entries.iter().map(OutputEntry::offset).eq(0..entries.len() as u64) {
        return Err(format!("the output of {job} has a gap or a repeat: {entries:?}"));
    }
    let kept = current(entries.clone());
    for (name, result) in history {
        let own = (*run, Some(name.as_str()));
        let has_emitted = entries
            .iter()
            .any(|it| matches!(it, OutputEntry::Item(it) if (it.run, it.step.as_deref()) == own));
        let items = kept.iter().filter(|it| (it.run, it.step.as_deref()) == own);
        // Compare the last word of the result, because the error message of a handled failure also
        // ends with the fencing token.
        if has_emitted && !items.map(|it| it.value.get()).eq(result.rsplit(' ').take(1)) {
            return Err(format!(
                "`{name}` of {job} has returned {result}, but the output is {kept:?}"
            ));
        }
    }
    Ok(())
}

impl Invariant for StepOutput {
    fn name(&self) -> &'static str {
        "a finished step's output is shown once"
    }

    fn needs_durable_commits(&self) -> bool {
        true
    }

    fn check(&mut self, transition: &Transition<'_>) -> Result<(), String> {
        for output in transition.outputs {
            if let Output::Jobs(JobsOutput::StepBegan(began)) = output {
                let table = &transition.world.with_jobs().store.table;
                check_flow(began, table.output(&began.job).unwrap_or_default())?;
            }
        }
        Ok(())
    }
}
