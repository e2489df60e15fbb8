//! Executes the requests that read the record and the options of a job.

use std::time::Duration;

use crate::job::{JobState, Prerequisite};
use crate::options::EnqueueOptions;
use crate::store::clock::{DueTime, StoreTime};
use crate::store::error::StoreResult;
use crate::store::inspect::jobs::{
    AttemptColumns, JobRecord, JobSummary, ReadJob, ReadOptions, attempt_history,
};
use crate::store::model::{Apply, JobTable, TableRow};

impl Apply<ReadJob> for JobTable {
    fn apply(&mut self, now: StoreTime, m: &ReadJob) -> StoreResult<Option<JobRecord>> {
        let Some(row) = self.seqs.get(&m.job).and_then(|seq| self.rows.get(seq)) else {
            return Ok(None);
        };
        let summary = row.summary(now);
        let latest = AttemptColumns { started_ms: row.started_ms, ran_ms: row.ran_ms, log: None };
        let (errors, attempts) =
            attempt_history(&summary, row.replaced_by, row.errors.clone(), latest);
        Ok(Some(JobRecord {
            summary,
            spec: row.spec.clone(),
            affinity: row.affinity.clone(),
            charges: row.charges,
            progress: row.progress.clone(),
            result: row.result.clone(),
            errors,
            attempts,
            replaced_by: row.replaced_by,
        }))
    }
}

impl TableRow {
    pub(crate) fn summary(&self, now: StoreTime) -> JobSummary {
        let waits = matches!(self.state, JobState::Scheduled | JobState::Failed);
        let until = |due: DueTime| Duration::from_millis(now.until(due));
        JobSummary {
            id: self.spec.id,
            handler: self.spec.handler.clone(),
            tenant: self.spec.tenant.clone(),
            key: self.spec.key.clone(),
            priority: self.spec.priority,
            state: self.state,
            attempts: self.attempts,
            max_attempts: self.spec.max_attempts,
            accepted_ms: self.spec.enqueued_ms,
            due_in: waits.then(|| until(self.due)),
            finished_ms: self.state.is_final().then_some(self.finished_ms),
            owner: self.owner.clone(),
            error: self.failure(),
        }
    }
}

impl Apply<ReadOptions> for JobTable {
    fn apply(&mut self, _: StoreTime, m: &ReadOptions) -> StoreResult<Vec<EnqueueOptions>> {
        let options = |job| {
            let seq = self.seqs.get(job)?;
            let edges = self.edges.of.get(seq).into_iter().flat_map(|waits| waits.edges.values());
            let after = edges.filter_map(|edge| {
                let job = self.rows.get(&edge.job)?.spec.id;
                Some(Prerequisite { job, must_succeed: edge.must_succeed })
            });
            let options = EnqueueOptions::from(&*self.rows.get(seq)?.spec);
            Some(options.with_after(after.take(m.after_max).collect()))
        };
        Ok(m.jobs.iter().map(|job| options(job).unwrap_or_default()).collect())
    }
}
