//! Executes the requests that change and list the pauses of limit keys and tenants.

use std::sync::Arc;

use crate::store::clock::StoreTime;
use crate::store::error::StoreResult;
use crate::store::limits::pauses::{ListPauses, Pause, PauseGate};
use crate::store::model::{Apply, JobTable};

impl Apply<PauseGate> for JobTable {
    fn apply(&mut self, now: StoreTime, m: &PauseGate) -> StoreResult<bool> {
        self.gates.rules.end_pauses(now.monotonic_ms);
        let has_changed = Arc::make_mut(&mut self.gates.rules).pause(m, now.monotonic_ms);
        if has_changed {
            self.apply_rule(now, &m.target());
            self.edges.released.get_or_insert(i16::MIN);
        }
        Ok(has_changed)
    }
}

impl Apply<ListPauses> for JobTable {
    fn apply(&mut self, now: StoreTime, ListPauses: &ListPauses) -> StoreResult<Vec<Pause>> {
        self.gates.rules.end_pauses(now.monotonic_ms);
        Ok(self.gates.rules.pauses(now.monotonic_ms))
    }
}
