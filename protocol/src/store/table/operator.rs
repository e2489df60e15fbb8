//! Implements the administrative requests for the in-memory table.

use std::cmp::Reverse;
use std::time::Duration;

use super::{Apply, JobTable, Row};
use crate::job::JobState;
use crate::store::clock::{DueTime, StoreTime};
use crate::store::error::StoreResult;
use crate::store::limits::{LIST_MAX, PRUNE_MAX};
use crate::store::operator::{
    JobFilter, JobPage, JobRecord, JobSummary, ListJobs, ListPlace, Prune, ReadJob, Shrink,
};

impl Row {
    fn summary(&self, now: StoreTime) -> JobSummary {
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

    fn is_listed(&self, by: &JobFilter) -> bool {
        let spec = &self.spec;
        by.has_state(self.state)
            && by.handler.as_ref().is_none_or(|handler| *handler == spec.handler)
            && by.tenant.as_ref().is_none_or(|tenant| *tenant == spec.tenant)
            && by.key.as_deref().is_none_or(|key| Some(key) == spec.key.as_deref())
            && by.accepted_from_ms.is_none_or(|from| spec.enqueued_ms >= from)
            && by.accepted_before_ms.is_none_or(|before| spec.enqueued_ms < before)
    }
}

/// Looks at every job: a model, and a store of at most some hundred thousand.
impl Apply<ListJobs> for JobTable {
    fn apply(&mut self, now: StoreTime, m: &ListJobs) -> StoreResult<JobPage> {
        let max = m.max.clamp(1, LIST_MAX);
        let is_next = |seq: u64| m.before.is_none_or(|ListPlace(before)| seq < before);
        let rows = self.rows.iter().filter(|(seq, row)| is_next(**seq) && row.is_listed(&m.filter));
        let mut seqs: Vec<u64> = rows.map(|(seq, _)| *seq).collect();
        seqs.sort_unstable_by_key(|seq| Reverse(*seq));
        seqs.truncate(max);
        let next = seqs.last().filter(|_| seqs.len() == max).copied().map(ListPlace);
        let rows = seqs.iter().filter_map(|seq| self.rows.get(seq));
        Ok(JobPage { jobs: rows.map(|row| row.summary(now)).collect(), next })
    }
}

impl Apply<ReadJob> for JobTable {
    fn apply(&mut self, now: StoreTime, m: &ReadJob) -> StoreResult<Option<JobRecord>> {
        let row = self.seqs.get(&m.job).and_then(|seq| self.rows.get(seq));
        Ok(row.map(|row| JobRecord {
            summary: row.summary(now),
            spec: row.spec.clone(),
            affinity: row.affinity.clone(),
            charges: row.charges,
            progress: row.progress.clone(),
            result: row.result.clone(),
            errors: row.errors.clone(),
            replaced_by: row.replaced_by,
        }))
    }
}

impl Apply<Prune> for JobTable {
    fn apply(&mut self, now: StoreTime, m: &Prune) -> StoreResult<usize> {
        let Some(until_ms) = now.ended_until(m.age) else { return Ok(0) };
        let old = self.finished.range(..=(until_ms, u64::MAX)).map(|(_, seq)| *seq);
        let old = old.filter(|seq| self.rows.get(seq).is_some_and(|row| row.state == m.state));
        let old: Vec<u64> = old.take(m.max.min(PRUNE_MAX)).collect();
        for seq in &old {
            if let Some(row) = self.take(*seq) {
                self.seqs.remove(&row.spec.id);
                self.edges.forget(*seq, row.state);
            }
        }
        Ok(old.len())
    }
}

/// The table has no file.
impl Apply<Shrink> for JobTable {
    fn apply(&mut self, _: StoreTime, Shrink: &Shrink) -> StoreResult<bool> {
        Ok(false)
    }
}
