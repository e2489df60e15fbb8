//! Implements the requests about affinity for the in-memory table.

use std::collections::BTreeSet;

use crate::store::clock::StoreTime;
use crate::store::error::StoreResult;
use crate::store::jobs::affinity::{KeyedJob, Route, Routed, routed};
use crate::store::model::{Apply, JobTable};

impl Apply<Route> for JobTable {
    fn apply(&mut self, _: StoreTime, m: &Route) -> StoreResult<Routed> {
        let lanes = self.handlers.get(m.node()).map_or_default(|set| self.levels(set));
        let (mut jobs, none) = (Vec::new(), BTreeSet::new());
        for range in &m.ranges {
            for (of, _) in &lanes {
                let Some(due) = self.due_of.get(&(range.node.clone(), (*of).clone())) else {
                    continue;
                };
                let oldest = due.jobs(range.priority, &range.tenant, m.jobs_per_range(), &none);
                jobs.extend(oldest.into_iter().filter_map(|job| {
                    let key = self.rows.get(&job.seq)?.spec.key.clone()?;
                    Some(KeyedJob { job: job.seq, range, of: (*of).clone(), key })
                }));
            }
        }
        let moves = m.decide(jobs);
        for (job, node) in &moves {
            self.change(job.job, |row| row.affinity = (*node).clone());
        }
        Ok(routed(&moves))
    }
}
