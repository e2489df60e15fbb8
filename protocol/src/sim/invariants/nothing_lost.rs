//! Checks that no accepted job is lost. The job's row stays in the store, and a caller that awaits
//! the job receives the recorded outcome exactly once.

use crate::sim::jobs::Output as JobsOutput;
use crate::sim::machines::Output;
use crate::sim::store::Applied;
use crate::sim::world::Invariant;
use crate::sim::world::{Transition, World};

#[derive(Debug)]
pub(super) struct NothingLost;

impl Invariant for NothingLost {
    fn name(&self) -> &'static str {
        "nothing that was accepted is lost"
    }

    fn check(&mut self, transition: &Transition<'_>) -> Result<(), String> {
        for output in transition.outputs {
            if let Output::Jobs(JobsOutput::Accepted(job, Ok(stored))) = output
                && transition.world.status_of(stored).is_none()
                && !transition.world.was_rolled_back(stored)
            {
                return Err(format!("{job} is accepted, and {stored} is not in the store"));
            }
        }
        Ok(())
    }

    fn check_store(&mut self, _: &World, applied: &Applied) -> Result<(), String> {
        match applied
            .changes
            .iter()
            .find(|change| change.after.is_none() && !applied.ends_timer(&change.job))
        {
            Some(change) => Err(format!("{} is gone", change.job)),
            None => Ok(()),
        }
    }
}

/// Checks that every submitted job has finished, and that its client received the stored outcome
/// exactly once.
///
/// # Errors
/// Returns a description of the first job that fails the check.
pub fn settled(world: &mut World) -> Result<(), String> {
    let wanted: Vec<_> = world.wanted().map(|(job, wanted)| (*job, wanted.clone())).collect();
    for (job, wanted) in wanted {
        let row = world.row_of(wanted.awaits);
        let recorded = row.as_ref().and_then(|row| row.recorded.clone());
        let status = world.status_of(&job);
        // A job that was submitted twice may be stored even though its client awaits a different
        // job.
        let has_ended = status.as_ref().is_none_or(|status| status.state.is_final());
        if wanted.unknown || recorded.is_none() || wanted.outcome != recorded || !has_ended {
            return Err(format!("{job} is {status:?}, {row:?}; its client: {wanted:?}"));
        }
    }
    Ok(())
}

/// Checks that every submitted job has finished, except for acknowledged jobs whose insert was lost
/// in a database failover. Unlike [`settled`], this check can pass after the store has lost
/// commits.
///
/// # Errors
/// Returns a description of the first job that has not finished.
pub fn finished(world: &World) -> Result<(), String> {
    for (job, wanted) in world.wanted() {
        match world.status_of(&wanted.awaits) {
            Some(status) if status.state.is_final() => {}
            None if wanted.accepted.is_some() && world.was_rolled_back(&wanted.awaits) => {}
            status => return Err(format!("{job} is {status:?}")),
        }
    }
    Ok(())
}
