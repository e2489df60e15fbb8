//! Executes the requests that change and list the rules of mesh-wide limits.

use std::sync::Arc;

use indexmap::IndexMap;

use crate::job::JobState;
use crate::job::costs::CostError;
use crate::sort::IntoSorted;
use crate::store::clock::StoreTime;
use crate::store::error::StoreResult;
use crate::store::limits::gates::Names;
use crate::store::limits::rules::{
    CheckCosts, LimitScope, LimitStatus, LimitTarget, ListLimits, SetLimit,
};
use crate::store::model::tables::jobs::TableRow;
use crate::store::model::{Apply, JobTable};

impl Apply<SetLimit> for JobTable {
    fn apply(&mut self, now: StoreTime, m: &SetLimit) -> StoreResult<bool> {
        self.gates.rules.end_pauses(now.monotonic_ms);
        let has_changed = Arc::make_mut(&mut self.gates.rules).set(m);
        if has_changed {
            self.apply_rule(now, &m.target);
        }
        Ok(has_changed)
    }
}

impl JobTable {
    /// Makes the changed rule or pause of `target` apply at once.
    pub(super) fn apply_rule(&mut self, now: StoreTime, target: &LimitTarget) {
        let rules = self.gates.rules.clone();
        let is_affected = |key: &&Arc<str>| match target.scope {
            LimitScope::Key => target.matches(key),
            _ => key.is_empty(),
        };
        let keys: Vec<Arc<str>> = self.gates.wakes.keys().filter(is_affected).cloned().collect();
        for key in keys {
            self.gates.wakes.move_all(&key, 0);
        }
        for (gate, bucket) in self.gates.buckets.clone() {
            let limit = rules.changed_limit(target, Names::only(gate.0, &gate.1));
            if let Some(bucket) = limit.and_then(|limit| bucket.converted(limit, now.monotonic_ms))
            {
                self.gates.set_bucket(gate, bucket);
            }
        }
        let is_revoked = |seq: &&u64| {
            let row = self.rows.get(seq).filter(|row| row.state == JobState::Claimed);
            row.is_some_and(|row| rules.changed_limit(target, Names::of(&row.spec)).is_some())
        };
        for seq in self.held.values().flatten().filter(is_revoked).copied().collect::<Vec<_>>() {
            self.change(seq, TableRow::release);
        }
    }
}

impl Apply<CheckCosts> for JobTable {
    fn apply(&mut self, _: StoreTime, m: &CheckCosts) -> StoreResult<Result<(), CostError>> {
        Ok(m.costs.iter().try_for_each(|it| self.gates.rules.check_costs(it)))
    }
}

impl Apply<ListLimits> for JobTable {
    fn apply(&mut self, now: StoreTime, list: &ListLimits) -> StoreResult<Vec<LimitStatus>> {
        self.gates.rules.end_pauses(now.monotonic_ms);
        let rules = &self.gates.rules;
        let mut statuses = rules.statuses();
        for scope in LimitScope::ALL.into_iter().filter(|scope| rules.has_scope(*scope)) {
            let mut jobs = IndexMap::<&str, (u64, u64)>::new();
            let (mut counted, max) = (0, list.waiting_max.map_or(u64::MAX, u64::from));
            for row in self.rows.values() {
                let is_held = matches!(row.state, JobState::Claimed | JobState::Running);
                let waits = counted < max && (row.state == JobState::Queued || row.is_parked);
                counted += u64::from(waits);
                for name in scope.names(&row.spec).filter(|_| is_held || waits) {
                    let (in_use, waiting) = jobs.entry(name).or_default();
                    *(if is_held { in_use } else { waiting }) += 1;
                }
            }
            for (name, (in_use, waiting)) in jobs.into_sorted() {
                rules.tally(&mut statuses, (scope, name), in_use, waiting);
            }
            list.mark(&mut statuses, counted);
        }
        Ok(statuses)
    }
}
