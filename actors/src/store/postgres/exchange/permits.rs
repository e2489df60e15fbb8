//! Marks claimed jobs with the permits that they hold under mesh-wide limits.

use std::cmp::Reverse;
use std::collections::HashSet;

use meshwork_protocol::job::{ClaimedJob, JobSpec, Permit};
use meshwork_protocol::store::limits::rules::LimitScope;

/// The labels of gates, each as `SCOPE NAME`.
#[derive(Default)]
pub(super) struct GateLabels {
    /// The gates of the jobs that an exchange has given to its node.
    pub(super) gates: HashSet<String>,
    /// The gates that the exchange's claim has exhausted.
    pub(super) scarce: HashSet<String>,
}

impl GateLabels {
    /// Returns the permit of a job that did not come from the claim.
    pub(super) fn kept(&self, job: &JobSpec) -> Permit {
        if has_gate_in(&self.gates, job) { Permit::Spare } else { Permit::None }
    }

    /// Sets the permit of each job, and moves those with a scarce one to the front of their priority.
    pub(super) fn assign(&self, jobs: &mut [ClaimedJob]) {
        for job in jobs.iter_mut() {
            let is_scarce = has_gate_in(&self.scarce, &job.spec);
            job.permit = if is_scarce { Permit::Scarce } else { self.kept(&job.spec) };
        }
        if jobs.iter().any(|job| job.permit == Permit::Scarce) {
            jobs.sort_by_key(|job| (Reverse(job.spec.priority), job.permit != Permit::Scarce));
        }
    }
}

fn has_gate_in(labels: &HashSet<String>, job: &JobSpec) -> bool {
    let label = |scope: LimitScope| Some(format!("{} {}", scope as u8, scope.of(job)?));
    !labels.is_empty()
        && LimitScope::ALL.into_iter().filter_map(label).any(|it| labels.contains(&it))
}
