//! Puts the jobs of some callers under mesh-wide concurrency limits, and checks in the ledger that
//! no limit was exceeded.

use meshwork::limits::LimitTarget;
use meshwork::prelude::*;
use meshwork::{JobId, Limit};

use super::ledger::{Runs, peak};

/// A limit key or tenant that has a mesh-wide limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Gate {
    Key(&'static str),
    Tenant(&'static str),
}

const GATES: [Gate; 3] = [Gate::Key("partner/a"), Gate::Key("partner/b"), Gate::Tenant("limited")];
/// The concurrency limit of each gate. It is far below the number of callers that use the gate, and
/// below the number of slots of one node.
const CONCURRENCY: u32 = 2;

/// Returns the gate of a caller's jobs. Most callers have none.
fn gate(caller: usize) -> Option<Gate> {
    GATES.get(caller % 8).copied()
}

pub(crate) fn is_limited(caller: usize) -> bool {
    gate(caller).is_some()
}

pub(crate) async fn set(mesh: &Mesh) {
    for target in [LimitTarget::key("partner/*"), LimitTarget::tenant("limited")] {
        mesh.set_limit(target, Limit::new().concurrency(CONCURRENCY)).await.unwrap();
    }
}

/// Puts `job` under the limit of its caller.
pub(crate) fn restrict<J: Job>(job: Enqueue<J>, caller: usize) -> Enqueue<J> {
    match gate(caller) {
        Some(Gate::Key(key)) => job.limit(key),
        Some(Gate::Tenant(tenant)) => job.tenant(tenant),
        None => job,
    }
}

/// Checks that no gate's limit was exceeded, and returns each gate's peak concurrency.
pub(crate) fn check(jobs_by_caller: &[Vec<JobId>], runs: &Runs) -> [usize; 3] {
    GATES.map(|of| {
        let callers = jobs_by_caller.iter().enumerate().filter(|(n, _)| gate(*n) == Some(of));
        let peak = peak(callers.flat_map(|(_, jobs)| jobs).flat_map(|job| runs.of(*job)));
        assert!((1..=CONCURRENCY as usize).contains(&peak.len()), "{of:?} ran at once: {peak:?}");
        peak.len()
    })
}
