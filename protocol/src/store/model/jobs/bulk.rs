//! Executes the requests that run jobs early, cancel unstarted jobs and delete finished jobs.

use std::time::Duration;

use crate::id::JobId;
use crate::job::JobState;
use crate::job::encoding::Halted;
use crate::store::clock::StoreTime;
use crate::store::error::StoreResult;
use crate::store::inspect::status::Readiness;
use crate::store::jobs::bulk::{CancelUnstarted, Delete, RunNow};
use crate::store::jobs::cancel::Cancel;
use crate::store::model::{Apply, JobTable, TableRow};

impl JobTable {
    fn run_now(&mut self, now: StoreTime, job: &JobId, only_halted: bool) -> bool {
        let is_early = |row: &TableRow| {
            matches!(row.state, JobState::Scheduled | JobState::Failed)
                && row.readiness(now) == Readiness::Early
                && (!only_halted
                    || Halted::matches(row.state, Duration::from_millis(now.until(row.due))))
        };
        let priority = self.change_if(job, is_early, |row| {
            let snooze_ms = now.until(row.due);
            row.due = now.after(0);
            if row.state == JobState::Scheduled {
                row.steps.end_next_sleeps(now, snooze_ms, row.token);
            }
            row.steps.end_backoffs(now, row.token);
            row.spec.priority
        });
        self.edges.released = self.edges.released.max(priority);
        priority.is_some()
    }

    fn delete(&mut self, job: &JobId) -> bool {
        let is_unneeded = |seq: &u64| {
            self.rows.get(seq).is_some_and(|row| self.finished.contains(&(row.finished_ms, *seq)))
        };
        let Some(seq) = self.seqs.get(job).copied().filter(is_unneeded) else { return false };
        self.remove(seq);
        true
    }
}

impl Apply<RunNow> for JobTable {
    fn apply(&mut self, now: StoreTime, m: &RunNow) -> StoreResult<Vec<JobId>> {
        Ok(m.jobs.iter().copied().filter(|job| self.run_now(now, job, m.only_halted)).collect())
    }
}

impl Apply<CancelUnstarted> for JobTable {
    fn apply(&mut self, now: StoreTime, m: &CancelUnstarted) -> StoreResult<()> {
        let mut jobs = m.jobs.clone();
        jobs.retain(|job| self.status_of(job).is_some_and(|it| it.state != JobState::Running));
        self.apply(now, &Cancel { jobs }).map(drop)
    }
}

impl Apply<Delete> for JobTable {
    fn apply(&mut self, _: StoreTime, m: &Delete) -> StoreResult<Vec<JobId>> {
        Ok(m.jobs.iter().copied().filter(|job| self.delete(job)).collect())
    }
}
