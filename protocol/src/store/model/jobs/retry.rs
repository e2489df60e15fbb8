//! Requeues dead and cancelled jobs in the in-memory table.

use std::collections::BTreeSet;

use crate::id::JobId;
use crate::job::encoding::TimerOrigin;
use crate::job::{FinalCause, JobState};
use crate::sort::{CollectOrdered, OrderBy};
use crate::store::clock::StoreTime;
use crate::store::error::StoreResult;
use crate::store::jobs::retry::{
    CancelledDependants, CheckRetry, DependencyEdge, ReadBursts, RequeuedJob, RetryCandidate,
    RetryJobs, RetryPlan, RetryRefusal, plan,
};
use crate::store::model::{Apply, JobTable, TableRow};
use crate::store::nodes::recovery::Charges;

impl JobTable {
    fn plan_retry(&self, jobs: &[JobId]) -> RetryPlan {
        plan(self.with_bursts(jobs).into_iter().filter_map(|job| self.candidate(job)).collect())
    }

    fn candidate(&self, id: JobId) -> Option<RetryCandidate> {
        let seq = *self.seqs.get(&id)?;
        let row = self.rows.get(&seq)?;
        if !matches!(row.state, JobState::Dead | JobState::Cancelled) {
            return None;
        }
        let (spec, waits) = (&row.spec, self.edges.of.get(&seq));
        let after = waits.into_iter().flat_map(|waits| &waits.edges).filter_map(|(nth, edge)| {
            let other = self.rows.get(&edge.job)?;
            let (job, state) = (other.spec.id, other.state);
            Some(DependencyEdge { nth: *nth, job, state, must_succeed: edge.must_succeed })
        });
        let newer = row.replaced_by.and_then(|job| self.status_of(&job));
        let unique = spec.terms.unique.as_ref();
        Some(RetryCandidate {
            id,
            seq,
            unique: unique.map(|key| format!("{} {} {key}", spec.handler, spec.tenant)),
            holder: self.holder(spec).map(|holder| holder.spec.id),
            is_covered: newer.is_some_and(|newer| newer.state == JobState::Succeeded),
            is_compensated: row.is_undone || row.mail.has_compensations(),
            is_settling: false,
            replaced_by: row.replaced_by,
            has_missing_prerequisite: waits.is_some_and(|waits| waits.has_missing),
            after: after.collect(),
        })
    }

    /// Gives a replaced job the result of the job `by`.
    fn cover(&mut self, job: JobId, by: JobId) {
        let TableRow { result, finished_ms, .. } = *self.rows[&self.seqs[&by]].clone();
        self.change(self.seqs[&job], |row| {
            (row.state, row.result, row.finished_ms) = (JobState::Succeeded, result, finished_ms);
            (row.cause, row.error, row.replaced_by) = (None, None, Some(by));
        });
    }

    fn requeue(&mut self, now: StoreTime, RequeuedJob { seq, open, .. }: &RequeuedJob) {
        self.edges.reopen(*seq, open);
        self.leave_burst(*seq);
        let serial = self.change(*seq, |row| {
            row.is_after = !open.is_empty();
            row.is_behind = row.spec.terms.serial.is_some();
            // A timer, or a job that was cancelled only because of its prerequisite, keeps its
            // start time if that is still in the future.
            let is_early = (row.cause == Some(FinalCause::DependencyFailed)
                || TimerOrigin::Timer.matches(&row.spec.origin))
                && row.due.ms > now.by(row.due.clock);
            let waits = row.is_after || row.is_behind || is_early;
            row.state = if waits { JobState::Scheduled } else { JobState::Queued };
            row.is_cancelled = false;
            row.cause = None;
            row.expires = None;
            row.due = if is_early { row.due } else { now.after(0) };
            row.owner = None;
            row.token = row.token.next();
            (row.attempts, row.failing_ms, row.postponement) = (0, None, None);
            row.charges = Charges::default();
            row.is_suspect = false;
            row.error = None;
            row.progress = None;
            row.serial_key()
        });
        self.reopen_entry(now, *seq);
        if let Some(key) = serial.flatten() {
            self.follow(&key);
        }
    }
}

impl Apply<RetryJobs> for JobTable {
    fn apply(&mut self, now: StoreTime, m: &RetryJobs) -> StoreResult<Vec<JobId>> {
        self.expire(now);
        let plan = self.plan_retry(&m.jobs);
        plan.covered.iter().for_each(|&(job, by)| self.cover(job, by));
        plan.requeued.iter().for_each(|job| self.requeue(now, job));
        let mut seqs: Vec<u64> = plan.requeued.iter().map(|job| job.seq).collect();
        seqs.order_by_key(|seq| self.rows[seq].replaced_by.is_some());
        seqs.into_iter().for_each(|seq| self.debounce(now, seq, true));
        self.edges.released = self.edges.released.max(plan.requeued.first().map(|_| i16::MIN));
        Ok(plan.response(m))
    }
}

impl Apply<CheckRetry> for JobTable {
    fn apply(&mut self, _: StoreTime, m: &CheckRetry) -> StoreResult<Vec<(JobId, RetryRefusal)>> {
        Ok(self.plan_retry(&m.jobs).refusals(m))
    }
}

impl Apply<CancelledDependants> for JobTable {
    fn apply(&mut self, _: StoreTime, m: &CancelledDependants) -> StoreResult<Vec<(u64, JobId)>> {
        let jobs = self.with_bursts(&m.jobs);
        let dependants =
            jobs.iter().filter_map(|job| self.edges.awaited_by.get(self.seqs.get(job)?));
        let cancelled = dependants.flatten().filter_map(|(seq, nth)| {
            let (row, edge) = (self.rows.get(seq)?, self.edges.of.get(seq)?.edges.get(nth)?);
            let has_failed = edge.must_succeed && row.cause == Some(FinalCause::DependencyFailed);
            has_failed.then_some((*seq, row.spec.id))
        });
        Ok(cancelled.collect_ordered::<BTreeSet<_>>().into_iter().take(m.max).collect())
    }
}

impl Apply<ReadBursts> for JobTable {
    fn apply(&mut self, _: StoreTime, m: &ReadBursts) -> StoreResult<Vec<JobId>> {
        Ok(self.with_bursts(&m.jobs))
    }
}
