//! Implements the administrative requests for the in-memory table.

use std::time::Duration;

use super::{Apply, JobTable, Row};
use crate::job::JobState;
use crate::store::clock::{DueTime, StoreTime};
use crate::store::error::StoreResult;
use crate::store::limits::PRUNE_MAX;
use crate::store::operator::{JobRecord, JobSummary, Prune, ReadJob, Shrink};

impl Row {
    pub(super) fn summary(&self, now: StoreTime) -> JobSummary {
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

impl JobTable {
    /// Deletes a finished job.
    pub(super) fn remove(&mut self, seq: u64) {
        if let Some(row) = self.take(seq) {
            self.seqs.remove(&row.spec.id);
            self.edges.forget(seq, row.state);
        }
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
        let times = now.ended_ago(m.age).map(|ms| (*ms.start(), 0)..=(*ms.end(), u64::MAX));
        let old = times.flat_map(|times| self.finished.range(times)).map(|(_, seq)| *seq);
        let old = old.filter(|seq| self.rows.get(seq).is_some_and(|row| row.state == m.state));
        let old: Vec<u64> = old.take(m.max.min(PRUNE_MAX)).collect();
        old.iter().for_each(|seq| self.remove(*seq));
        Ok(old.len())
    }
}

/// The table has no file.
impl Apply<Shrink> for JobTable {
    fn apply(&mut self, _: StoreTime, Shrink: &Shrink) -> StoreResult<bool> {
        Ok(false)
    }
}
