//! Makes a simulated flow harder to unwind if it has a serial key. The flow's children and
//! compensations get serial keys, limit keys and nested flows.

use std::sync::Arc;

use crate::job::JobSpec;
use crate::store::SaveStep;
use crate::store::flows::mailbox::ChildKind;

/// Changes the jobs that `step` inserts: all get the limit key of `flow`, the first child becomes a
/// flow too, and each compensation gets the serial key `a`, `b` or none.
pub(super) fn vary(flow: &JobSpec, mut step: SaveStep) -> SaveStep {
    if flow.terms.serial.is_none() {
        return step;
    }
    for (nth, job) in step.jobs.iter_mut().enumerate() {
        let spec = Arc::make_mut(&mut job.spec);
        spec.terms.limit.clone_from(&flow.terms.limit);
        spec.terms.limit_costs.clone_from(&flow.terms.limit_costs);
        if step.child_kind == ChildKind::Undo {
            let key = [Some("a"), Some("b"), None][usize::from(spec.id.as_bytes()[15] % 3)];
            spec.terms.serial = key.map(Into::into);
        } else if nth == 0 {
            spec.arguments = flow.arguments.clone();
        }
    }
    step
}
