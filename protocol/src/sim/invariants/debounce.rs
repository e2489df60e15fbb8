//! Checks the guarantees of debouncing: jobs with the same debounce key never run at the same time,
//! the newest job's arguments are never lost, and any number of enqueues during a run cause exactly
//! one more run.
//!
//! [`settled`](super::settled) checks that the last job eventually runs.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::id::{HandlerName, JobId, Tenant};
use crate::job::JobState;
use crate::sim::store::{Applied, RowChange};
use crate::sim::world::{Invariant, World};
use crate::store::ClaimStatus;

#[derive(Debug, Default)]
pub(super) struct DebouncedJobs {
    /// The jobs of each debounce key, in insertion order.
    jobs: BTreeMap<(HandlerName, Tenant, Arc<str>), Vec<JobId>>,
    /// The jobs that ran and failed permanently, each with the job that has replaced it since, if
    /// any.
    died: Died,
    /// The jobs that were cancelled before they were replaced. A newer job can still replace them.
    cancelled: BTreeSet<JobId>,
}

type Died = BTreeMap<JobId, Option<JobId>>;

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
        for RowChange { job, before, after } in &applied.changes {
            // `NoStaleWrite` and `TokensGrow` accept any change that marks a job as replaced, so
            // the checks below have to validate those changes.
            let is_replaced = after.as_ref().is_some_and(|it| it.replaced_by.is_some());
            if is_replaced && !self.jobs.values().flatten().any(|other| other == job) {
                return Err(format!("{job} is {after:?}, but has no debounce key"));
            }
            let states = [before, after].map(|it| it.as_ref().map(|it| it.state));
            if states == [Some(JobState::Running), Some(JobState::Dead)] {
                self.died.insert(*job, None);
            }
            if states[1] != Some(JobState::Cancelled) {
                self.cancelled.remove(job);
            } else if !is_replaced || before.as_ref().is_some_and(|it| it.replaced_by.is_none()) {
                self.cancelled.insert(*job);
            }
        }
        let has_changed = |job: &JobId| applied.changes.iter().any(|change| change.job == *job);
        for jobs in self.jobs.values().filter(|jobs| jobs.iter().any(has_changed)) {
            let rows = jobs.iter().filter_map(|job| Some((*job, world.status_of(job)?)));
            let rows: Vec<_> = rows.collect();
            check_dead(&rows, &mut self.died)?;
            check_key(&rows, |job| self.died.contains_key(job) || self.cancelled.contains(job))?;
        }
        Ok(())
    }
}

/// Checks the replacement of jobs that ran and failed permanently. As soon as a newer job of the
/// same debounce key is next to run, the failed job must be marked as replaced by that newer job.
fn check_dead(jobs: &[(JobId, ClaimStatus)], died: &mut Died) -> Result<(), String> {
    let front = jobs.iter().position(|(_, it)| it.replaced_by.is_none() && !it.state.is_final());
    for (nth, (job, own)) in jobs.iter().enumerate() {
        let Some(by) = died.get_mut(job) else { continue };
        if by.is_none()
            && let Some(front) = front.filter(|front| nth < *front)
        {
            // One request can insert several jobs, each of which is briefly next to run, so any of
            // them may be the replacement.
            let is_waiting = |(_, it): &&(JobId, ClaimStatus)| !it.state.is_final();
            let mut newer = jobs[nth + 1..=front].iter().filter(is_waiting).map(|(job, _)| *job);
            *by = newer.find(|job| own.replaced_by == Some(*job)).or(Some(jobs[front].0));
        }
        if (own.state, own.replaced_by) != (JobState::Dead, *by) {
            return Err(format!("{job} is {own:?}, but should be dead and replaced by {by:?}"));
        }
    }
    Ok(())
}

/// Checks the jobs of one debounce key. `jobs` is sorted oldest first. `has_led` tells the jobs that
/// have ended as the leader of a burst.
fn check_key(
    jobs: &[(JobId, ClaimStatus)],
    has_led: impl Fn(&JobId) -> bool,
) -> Result<(), String> {
    for (nth, (job, own)) in jobs.iter().enumerate() {
        let Some(by) = own.replaced_by.filter(|_| !has_led(job)) else { continue };
        let Some((_, newer)) = jobs[nth + 1..].iter().find(|(other, _)| *other == by) else {
            return Err(format!("{job} is replaced by {by}, which is not newer"));
        };
        let has_outcome = own.state.is_final()
            && own.state == newer.state
            && (newer.replaced_by.is_none() || has_led(&by));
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
        // Two jobs are allowed if the first has been claimed and the second has never been claimed.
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
    use JobState::{Dead, Queued, Running, Scheduled, Succeeded};

    use super::*;
    use crate::dispatch::deque::fixtures::id;
    use crate::id::FencingToken;

    /// Returns `true` if the jobs pass the checks. Each job is given as its state, its fencing
    /// token, and the index of the job that replaced it.
    fn check(jobs: &[(JobState, u64, Option<usize>)]) -> bool {
        let ids = [id(0), id(1), id(2)];
        let row = |&(state, token, by): &(JobState, u64, Option<usize>)| {
            let (token, replaced_by) = (FencingToken(token), by.map(|nth| ids[nth]));
            ClaimStatus { state, owner: None, token, is_cancelled: false, crashes: 0, replaced_by }
        };
        let jobs: Vec<_> = ids.into_iter().zip(jobs.iter().map(row)).collect();
        let died = jobs.iter().filter(|(_, it)| it.state == Dead && it.token.0 > 0);
        let mut died = died.map(|(job, _)| (*job, None)).collect();
        check_dead(&jobs, &mut died)
            .and_then(|()| check_key(&jobs, |job| died.contains_key(job)))
            .is_ok()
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

    #[test]
    fn invariant_detects_a_dead_job_with_a_wrong_replacement_link() {
        assert!(check(&[(Dead, 0, Some(1)), (Dead, 1, Some(2)), (Scheduled, 0, None)]));
        assert!(!check(&[(Dead, 1, None), (Scheduled, 0, None)]), "old arguments can be retried");
        assert!(!check(&[(Dead, 1, Some(1)), (Succeeded, 1, None)]), "replaced too late");
        assert!(!check(&[(Dead, 1, Some(2)), (Running, 1, None), (Scheduled, 0, None)]));
        assert!(!check(&[(Dead, 0, Some(1)), (Scheduled, 0, None)]), "dead without a run");
    }
}
