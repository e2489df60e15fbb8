//! Marks claimed jobs with what they take from mesh-wide limits.

use std::cmp::Reverse;
use std::collections::HashSet;

use meshwork_protocol::job::{ClaimedJob, Permit};
use meshwork_protocol::store::mesh_limits::LimitScope;

/// Sets the permit of each job, and moves those with a scarce one to the front of their priority.
///
/// `gates` are the gates that the claim has counted and `scarce` those that it has exhausted, each
/// as `SCOPE NAME`.
pub(super) fn assign_permits(jobs: &mut [ClaimedJob], gates: &[&str], scarce: &[&str]) {
    if gates.is_empty() {
        return;
    }
    let [gates, scarce] = [gates, scarce].map(|labels| {
        let parsed = labels.iter().filter_map(|label| label.split_once(' '));
        let parsed = parsed.filter_map(|(scope, name)| Some((scope.parse().ok()?, name)));
        parsed.collect::<HashSet<(u8, &str)>>()
    });
    for job in jobs.iter_mut() {
        let has_gate_in = |gates: &HashSet<(u8, &str)>| {
            let names = LimitScope::ALL.map(|scope| Some((scope as u8, scope.of(&job.spec)?)));
            names.iter().flatten().any(|gate| gates.contains(gate))
        };
        job.permit = match (has_gate_in(&scarce), has_gate_in(&gates)) {
            (true, _) => Permit::Scarce,
            (false, true) => Permit::Spare,
            (false, false) => Permit::None,
        };
    }
    if jobs.iter().any(|job| job.permit == Permit::Scarce) {
        jobs.sort_by_key(|job| (Reverse(job.spec.priority), job.permit != Permit::Scarce));
    }
}
