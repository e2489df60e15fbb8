//! Implements the read-only requests for the in-memory table.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::{Apply, JobTable};
use crate::handlers::HandlerSet;
use crate::id::HandlerName;
use crate::job::{Claim, JobState};
use crate::store::clock::{ClockKind, DueTime, StoreTime};
use crate::store::error::StoreResult;
use crate::store::limits::LISTED_TENANTS_MAX;
use crate::store::queues::of_handler;
use crate::store::requests::{
    ClaimsOf, CountJobs, Counts, HandlersOf, Holdings, JobRow, Lookup, NextDue, Unserved,
    UnservedHandler, Upcoming,
};

impl Apply<ClaimsOf> for JobTable {
    fn apply(&mut self, _: StoreTime, m: &ClaimsOf) -> StoreResult<Holdings> {
        let held = self.nodes.get(&m.owner.node).filter(|lease| lease.owner == m.owner);
        let held = held.and_then(|_| self.held.get(&m.owner.node)).into_iter().flatten();
        let mut holdings = Holdings::default();
        for row in held.filter_map(|seq| self.rows.get(seq)) {
            let is_last = row.spec.terms.at_most_once || row.attempts >= row.spec.max_attempts;
            let claim = Claim { job: row.spec.id, token: row.token };
            holdings.add(claim, row.state == JobState::Running, is_last);
        }
        Ok(holdings)
    }
}

impl Apply<Lookup> for JobTable {
    fn apply(&mut self, _: StoreTime, m: &Lookup) -> StoreResult<Vec<JobRow>> {
        let rows = m.jobs.iter().filter_map(|id| self.rows.get(self.seqs.get(id)?));
        Ok(rows.map(|row| row.report()).collect())
    }
}

/// The counts include finished jobs that were evicted.
impl Apply<CountJobs> for JobTable {
    fn apply(&mut self, _: StoreTime, CountJobs: &CountJobs) -> StoreResult<Counts> {
        Ok(self.counts)
    }
}

impl Apply<NextDue> for JobTable {
    fn apply(&mut self, now: StoreTime, m: &NextDue) -> StoreResult<Upcoming> {
        let handlers = self.handlers.get(&m.node).cloned().unwrap_or_default();
        let later = handlers.names().flat_map(|name| of_handler(&self.later, name));
        let later = later.filter(|(of, _)| self.may_claim(&handlers, of));
        let firsts = later.flat_map(|(_, later)| {
            ClockKind::ALL.into_iter().filter_map(|clock| {
                let from = (DueTime { clock, ms: 0 }, 0);
                later.range(from..).next().filter(|(due, _)| due.clock == clock)
            })
        });
        let wake = self.handlers.get(&m.node).and_then(|handlers| self.next_wake(now, handlers));
        let due_in =
            firsts.map(|(due, _)| now.until(*due)).chain(wake).min().map(Duration::from_millis);
        let levels = self.handlers.get(&m.node).map(|handlers| self.levels(handlers));
        let levels = levels.unwrap_or_default();
        let highest = levels.iter().map(|(_, level)| *level).max();
        let due = levels.iter().filter_map(|(of, _)| self.due.get(*of).zip(highest));
        let heads = due.flat_map(|(due, level)| due.heads(level, None).take(LISTED_TENANTS_MAX));
        let tenants: BTreeSet<_> = heads.map(|head| head.tenant).collect();
        let tenants = tenants.into_iter().take(LISTED_TENANTS_MAX).collect();
        Ok(Upcoming { due_in, highest, tenants })
    }
}

impl Apply<HandlersOf> for JobTable {
    fn apply(&mut self, _: StoreTime, m: &HandlersOf) -> StoreResult<Option<HandlerSet>> {
        let empty = HandlerSet::default();
        let known = (m.digest == empty.digest()).then_some(&empty);
        Ok(known.or_else(|| self.sets.get(&m.digest)).cloned())
    }
}

impl Apply<Unserved> for JobTable {
    fn apply(&mut self, _: StoreTime, m: &Unserved) -> StoreResult<Vec<UnservedHandler>> {
        let sets: Vec<&HandlerSet> = m.by.iter().filter_map(|d| self.sets.get(d)).collect();
        let mut waiting = BTreeMap::<&HandlerName, u64>::new();
        let due = self.due.iter().map(|(of, jobs)| (of, jobs.len()));
        let later = self.later.iter().map(|(of, jobs)| (of, jobs.len()));
        let behind = self.behind.iter().map(|(of, jobs)| (of, jobs.len()));
        for (of, jobs) in due.chain(later).chain(behind) {
            if !sets.iter().any(|set| set.runs_in(of)) {
                *waiting.entry(&of.handler).or_default() += jobs as u64;
            }
        }
        Ok(waiting.into_iter().filter_map(|(name, jobs)| m.entry(name.clone(), jobs)).collect())
    }
}
