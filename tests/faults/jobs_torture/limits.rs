//! Puts the jobs of some callers under mesh-wide limits, which an operator keeps pausing, and checks
//! in the ledger that no concurrency limit was exceeded.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use meshwork::admin::{JobQuery, JobUpdate};
use meshwork::limits::LimitTarget;
use meshwork::prelude::*;
use meshwork::{JobId, Limit, Tenant};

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

/// A limit key with a rate, at which the jobs with several gates have a cost.
const TOKENS: &str = "tokens";

/// Returns the gates of a caller's jobs. Most callers have none.
fn gates(caller: usize) -> &'static [Gate] {
    match caller % 8 {
        nth @ 0..3 => &GATES[nth..=nth],
        3 => &GATES,
        _ => &[],
    }
}

pub(crate) fn is_limited(caller: usize) -> bool {
    !gates(caller).is_empty()
}

pub(crate) async fn set(mesh: &Mesh) {
    for target in [LimitTarget::key("partner/*"), LimitTarget::tenant("limited")] {
        mesh.set_limit(target, Limit::new().concurrency(CONCURRENCY)).await.unwrap();
    }
    let rate = Limit::new().rate(2_000, Duration::from_secs(1)).burst(200);
    mesh.set_limit(LimitTarget::key(TOKENS), rate).await.unwrap();
}

/// Puts `job` under the limit of its caller.
pub(crate) fn restrict<J: Job>(job: Enqueue<J>, caller: usize) -> Enqueue<J> {
    let job = gates(caller).iter().fold(job, |job, gate| match *gate {
        Gate::Key(key) if gates(caller).len() > 1 => job.limit_cost(key, 1),
        Gate::Key(key) => job.limit(key),
        Gate::Tenant(tenant) => job.tenant(tenant),
    });
    if gates(caller).len() > 1 { job.limit_cost(TOKENS, 100) } else { job }
}

/// Pauses gates briefly, changes a weight, and updates waiting jobs, until the faults are over.
pub(crate) async fn operate(mesh: &Mesh, is_over: &AtomicBool) {
    let (tenant, brief) = (Tenant::new("limited").unwrap(), Duration::from_millis(30));
    let mut waiting = JobQuery::default();
    waiting.tenant = Some(tenant.clone());
    let mut successes = 0;
    for nth in (0_u32..).take_while(|_| !is_over.load(Ordering::Relaxed)) {
        let update = JobUpdate::new().priority(i16::from(nth % 8 == 0)).run_after(brief);
        // A fault of the database may fail any of these.
        successes += usize::from(match nth % 4 {
            0 => mesh.update_matching(&waiting, &update, None).await.is_ok(),
            1 => mesh.pause_limit_key("partner/a", brief).await.is_ok(),
            2 => mesh.set_tenant_weight(&tenant, 1 + u32::from(nth % 8 == 2)).await.is_ok(),
            _ => mesh.pause_tenant(&tenant, brief).await.is_ok(),
        });
        actix_rt::time::sleep(Duration::from_millis(100)).await;
    }
    assert!(successes > 0, "no change of the operator has succeeded");
}

/// Checks that no gate's limit was exceeded, and returns each gate's peak concurrency.
pub(crate) fn check(jobs_by_caller: &[Vec<JobId>], runs: &Runs) -> [usize; 3] {
    GATES.map(|of| {
        let callers = jobs_by_caller.iter().enumerate().filter(|(n, _)| gates(*n).contains(&of));
        let peak = peak(callers.flat_map(|(_, jobs)| jobs).flat_map(|job| runs.of(*job)));
        assert!((1..=CONCURRENCY as usize).contains(&peak.len()), "{of:?} ran at once: {peak:?}");
        peak.len()
    })
}
