//! Changes the priority, queue and start time of waiting jobs in the in-memory table.

use std::sync::Arc;

use crate::id::{JobId, QueueName};
use crate::job::queue::unless_default;
use crate::job::{Due, JobState};
use crate::store::clock::StoreTime;
use crate::store::error::StoreResult;
use crate::store::jobs::update::{
    CheckUpdate, UpdateCandidate, UpdateJobs, UpdatePlan, UpdateRefusal,
};
use crate::store::model::{Apply, JobTable};

impl JobTable {
    fn update_candidate(&self, job: &JobId) -> Option<UpdateCandidate> {
        let row = self.rows.get(self.seqs.get(job)?)?;
        let queue = row.spec.terms.queue.clone().unwrap_or_else(QueueName::default_queue);
        (row.state != JobState::Running && !row.state.is_final()).then(|| UpdateCandidate {
            state: row.state,
            priority: row.spec.priority,
            queue: (!row.inherits.queue).then_some(queue),
            due: row.due,
            expires: row.expires,
            is_parked: row.is_parked,
            has_error: row.error.is_some(),
            has_journal: !row.steps.is_empty(),
            is_for_actor: row.spec.is_message() || row.spec.is_timer(),
            is_debounced: row.spec.terms.debounce.is_some(),
            replaced_by: row.replaced_by,
        })
    }

    fn write_update(&mut self, job: &JobId, plan: UpdatePlan) {
        self.edges.released = self.edges.released.max(Some(plan.priority));
        self.change(self.seqs[job], |row| {
            if row.state == JobState::Claimed {
                row.release();
            }
            (row.state, row.due, row.is_parked) = (plan.state, plan.due, plan.is_parked);
            let spec = Arc::make_mut(&mut row.spec);
            spec.priority = plan.priority;
            spec.due = plan.start_ms.map_or(spec.due, |unix_ms| Due::At { unix_ms });
            if let Some(queue) = plan.queue {
                (spec.terms.queue, row.inherits.queue) = (unless_default(queue), false);
            }
        });
    }
}

impl Apply<UpdateJobs> for JobTable {
    fn apply(&mut self, now: StoreTime, m: &UpdateJobs) -> StoreResult<Vec<JobId>> {
        let mut updated = Vec::new();
        for job in &m.jobs {
            let Some(Ok(plan)) = self.update_candidate(job).map(|it| m.update.plan(&it, now))
            else {
                continue;
            };
            if let Some(plan) = plan {
                self.write_update(job, plan);
            }
            updated.push(*job);
        }
        Ok(updated)
    }
}

impl Apply<CheckUpdate> for JobTable {
    fn apply(
        &mut self,
        now: StoreTime,
        CheckUpdate(m): &CheckUpdate,
    ) -> StoreResult<Vec<(JobId, Result<bool, UpdateRefusal>)>> {
        let check = |job: &JobId| {
            let plan = m.update.plan(&self.update_candidate(job)?, now);
            Some((*job, plan.map(|plan| plan.is_some())))
        };
        Ok(m.jobs.iter().filter_map(check).collect())
    }
}
