//! Checks that a job starts only after its prerequisites have finished. A prerequisite with
//! `must_succeed` must also have succeeded.
//!
//! `settled` checks that no job waits indefinitely.

use std::collections::BTreeMap;

use crate::id::JobId;
use crate::job::{JobState, Prerequisite};
use crate::sim::store::Applied;
use crate::sim::world::Invariant;
use crate::sim::world::World;

#[derive(Debug, Default)]
pub(super) struct PrerequisitesFirst {
    /// The prerequisites of each job.
    awaited: BTreeMap<JobId, Vec<Prerequisite>>,
    /// The first final state that each job reached.
    ended: BTreeMap<JobId, JobState>,
}

impl PrerequisitesFirst {
    fn check_start(&self, job: &JobId) -> Result<(), String> {
        for Prerequisite { job: awaited, must_succeed } in
            self.awaited.get(job).into_iter().flatten()
        {
            match self.ended.get(awaited) {
                None => return Err(format!("{job} is started before {awaited} has ended")),
                Some(state) if *must_succeed && *state != JobState::Succeeded => {
                    return Err(format!(
                        "{job} is started and depends on {awaited}, which is {state}"
                    ));
                }
                Some(_) => {}
            }
        }
        Ok(())
    }
}

impl Invariant for PrerequisitesFirst {
    fn name(&self) -> &'static str {
        "a job begins after those that it waits for"
    }

    fn needs_durable_commits(&self) -> bool {
        true
    }

    fn check_store(&mut self, world: &World, applied: &Applied) -> Result<(), String> {
        let inserted = applied.inserted();
        for (at, spec) in inserted.iter().enumerate() {
            // A prerequisite counts as finished if it is not in the store, or if the same request
            // inserts it later.
            let is_later = |job| inserted[at..].iter().any(|later| later.id == job);
            let is_older = |job| world.status_of(&job).is_some() && !is_later(job);
            let is_there = |it: &Prerequisite| is_older(it.job) || it.must_succeed;
            let awaited = spec.terms.prerequisites().iter().copied().filter(is_there);
            self.awaited.insert(spec.id, awaited.collect());
        }
        // Record finished jobs first. One claim may expire a job and start its dependant, and the
        // changes are unordered.
        let states =
            applied.changes.iter().filter_map(|it| Some((it.job, it.after.as_ref()?.state)));
        for (job, state) in states.clone().filter(|(_, state)| state.is_final()) {
            self.ended.entry(job).or_insert(state);
        }
        states
            .filter(|(_, state)| *state == JobState::Running)
            .try_for_each(|(job, _)| self.check_start(&job))
    }
}
