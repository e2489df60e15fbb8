//! Checks the guarantees of debouncing: the runs of a key never overlap, the last arguments are
//! never lost, and enqueues during a run cause exactly one more run.
//!
//! That the last job does run in the end is checked by [`settled`](super::settled).

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::id::{HandlerName, JobId, Tenant};
use crate::job::JobState;
use crate::sim::store::Applied;
use crate::sim::world::{Invariant, World};
use crate::store::Standing;

#[derive(Debug, Default)]
pub(super) struct DebouncedJobs {
    /// In the order of their inserts.
    jobs: BTreeMap<(HandlerName, Tenant, Arc<str>), Vec<JobId>>,
}

impl Invariant for DebouncedJobs {
    fn name(&self) -> &'static str {
        "a debounce key runs its last arguments, one run at a time"
    }

    fn needs_durable_commits(&self) -> bool {
        true
    }

    fn check_store(&mut self, world: &World, applied: &Applied) -> Result<(), String> {
        for spec in applied.inserted() {
            let Some(debounce) = &spec.terms.debounce else { continue };
            let key = (spec.handler.clone(), spec.tenant.clone(), debounce.key.clone());
            self.jobs.entry(key).or_default().push(spec.id);
        }
        let has_changed = |job: &JobId| applied.changes.iter().any(|change| change.job == *job);
        for jobs in self.jobs.values().filter(|jobs| jobs.iter().any(has_changed)) {
            let rows = jobs.iter().filter_map(|job| Some((*job, world.standing_of(job)?)));
            check_key(&rows.collect::<Vec<_>>())?;
        }
        Ok(())
    }
}

/// Checks the jobs of one key, which are oldest first.
fn check_key(jobs: &[(JobId, Standing)]) -> Result<(), String> {
    for (nth, (job, own)) in jobs.iter().enumerate() {
        let Some(by) = own.replaced_by else { continue };
        let Some((_, newer)) = jobs[nth + 1..].iter().find(|(other, _)| *other == by) else {
            return Err(format!("{job} is replaced by {by}, which is not newer"));
        };
        // A job that has died in its own run keeps that outcome when it is replaced.
        let has_died = |it: &Standing| it.state == JobState::Dead && it.token.0 > 0;
        let has_outcome = has_died(own)
            || (own.state.is_final()
                && own.state == newer.state
                && (newer.replaced_by.is_none() || has_died(newer)));
        let is_waiting = own.state == JobState::Scheduled
            && jobs[nth + 1..]
                .iter()
                .any(|(_, it)| it.replaced_by.is_none() && !it.state.is_final());
        if !(has_outcome || is_waiting || own.is_cancelled) {
            return Err(format!("{job} is {own:?}, and its replacement is {newer:?}"));
        }
    }
    let leaders = jobs.iter().filter(|(_, it)| it.replaced_by.is_none() && !it.state.is_final());
    match leaders.collect::<Vec<_>>()[..] {
        [] | [_] => Ok(()),
        // The first one has been claimed, and the second one never.
        [(_, first), (_, second)]
            if first.token.0 > 0 && (second.state, second.token.0) == (JobState::Scheduled, 0) =>
        {
            Ok(())
        }
        ref leaders => Err(format!("these jobs of one key can all run: {leaders:?}")),
    }
}

#[cfg(test)]
mod tests {
    use JobState::{Queued, Running, Scheduled, Succeeded};

    use super::*;
    use crate::id::FencingToken;
    use crate::jobs::deque::fixtures::id;

    /// Each job is a state, a token, and the position of its replacement.
    fn check(jobs: &[(JobState, u64, Option<usize>)]) -> bool {
        let ids = [id(0), id(1), id(2)];
        let row = |&(state, token, by): &(JobState, u64, Option<usize>)| {
            let (token, replaced_by) = (FencingToken(token), by.map(|nth| ids[nth]));
            Standing { state, owner: None, token, is_cancelled: false, crashes: 0, replaced_by }
        };
        check_key(&ids.into_iter().zip(jobs.iter().map(row)).collect::<Vec<_>>()).is_ok()
    }

    #[test]
    fn violations_of_debouncing_are_detected() {
        assert!(check(&[(Running, 1, None), (Scheduled, 0, Some(2)), (Scheduled, 0, None)]));
        assert!(check(&[(Succeeded, 0, Some(1)), (Succeeded, 1, None)]));
        assert!(!check(&[(Running, 1, None), (Running, 1, None)]), "an overlap");
        assert!(!check(&[(Queued, 0, None), (Scheduled, 0, Some(0))]), "lost arguments");
        assert!(!check(&[(Running, 1, None), (Scheduled, 0, None), (Scheduled, 0, None)]));
        assert!(!check(&[(Succeeded, 0, Some(1)), (Running, 1, None)]), "an early outcome");
        assert!(!check(&[(Scheduled, 0, Some(1)), (Succeeded, 1, None)]), "no outcome");
    }
}
