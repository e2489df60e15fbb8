//! Executes the requests that find the next due job, and unserved handlers.

use std::collections::BTreeSet;
use std::time::Duration;

use indexmap::IndexMap;

use crate::id::HandlerName;
use crate::job::handlers::HandlerSet;
use crate::sort::{CollectOrdered, IntoSorted};
use crate::store::clock::{ClockKind, DueTime, StoreTime};
use crate::store::error::StoreResult;
use crate::store::jobs::claims::LISTED_TENANTS_MAX;
use crate::store::jobs::polls::{NextDue, Unserved, UnservedHandler, Upcoming};
use crate::store::jobs::queues::of_handler;
use crate::store::model::{Apply, JobTable};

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
        let tenants: BTreeSet<_> = heads.map(|head| head.tenant).collect_ordered();
        let tenants = tenants.into_iter().take(LISTED_TENANTS_MAX).collect();
        Ok(Upcoming { due_in, highest, tenants })
    }
}

impl Apply<Unserved> for JobTable {
    fn apply(&mut self, _: StoreTime, m: &Unserved) -> StoreResult<Vec<UnservedHandler>> {
        let sets: Vec<&HandlerSet> = m.by.iter().filter_map(|d| self.sets.get(d)).collect();
        let mut waiting = IndexMap::<&HandlerName, u64>::new();
        let due = self.due.iter().map(|(of, jobs)| (of, jobs.len()));
        let later = self.later.iter().map(|(of, jobs)| (of, jobs.len()));
        let behind = self.behind.iter().map(|(of, jobs)| (of, jobs.len()));
        for (of, jobs) in due.chain(later).chain(behind) {
            if !sets.iter().any(|set| set.runs_in(of)) {
                *waiting.entry(&of.handler).or_default() += jobs as u64;
            }
        }
        Ok(waiting
            .into_sorted()
            .into_iter()
            .filter_map(|(name, jobs)| m.entry(name.clone(), jobs))
            .collect())
    }
}
