//! Executes the requests that start and finish attempts, and record their progress and errors.

use crate::id::JobId;
use crate::job::Postponement;
use crate::job::{Disposition, FinalCause, JobState};
use crate::store::clock::StoreTime;
use crate::store::error::StoreResult;
use crate::store::jobs::attempts::{
    AttemptDetails, Finish, FinishedAttempt, NoteProgress, Start, Unstart,
};
use crate::store::model::{Apply, JobTable, TableRow};
use crate::time::micros;

impl Apply<NoteProgress> for JobTable {
    fn apply(&mut self, _: StoreTime, m: &NoteProgress) -> StoreResult<usize> {
        let noted = m.progress.iter().filter(|(claim, progress)| {
            let runs = |row: &TableRow| row.state == JobState::Running && row.token == claim.token;
            let note = |row: &mut TableRow| row.progress = Some(progress.clone());
            self.change_if(&claim.job, runs, note).is_some()
        });
        Ok(noted.count())
    }
}

impl Apply<Start> for JobTable {
    fn apply(&mut self, now: StoreTime, m: &Start) -> StoreResult<Vec<bool>> {
        self.check_live(&m.owner)?;
        let started = m.claims.iter().map(|claim| {
            self.starts += 1;
            let nth = self.starts;
            let is_held_back = !self.paused.is_empty() && self.is_in_paused_queue(&claim.job);
            let start = |row: &mut TableRow| {
                if is_held_back {
                    row.release();
                    return false;
                }
                let is_in_time = row.expires().is_none_or(|expires| now.until(expires) > 0);
                if is_in_time {
                    (row.state, row.started_ms) = (JobState::Running, Some(now.unix_ms));
                    row.attempts += 1;
                    row.started = nth;
                }
                is_in_time
            };
            self.change_unstarted(&m.owner, claim, start).unwrap_or(false)
        });
        let started: Vec<bool> = started.collect();
        let claims = m.claims.iter().zip(&started).filter(|(_, is_started)| **is_started);
        self.debit(now, claims.map(|(claim, _)| claim.job), None);
        Ok(started)
    }
}

impl Apply<Unstart> for JobTable {
    fn apply(&mut self, now: StoreTime, m: &Unstart) -> StoreResult<usize> {
        let taken_back = m.claims.iter().filter(|claim| {
            let runs = |row: &TableRow| {
                row.state == JobState::Running
                    && row.token == claim.token
                    && row.owner.as_ref() == Some(&m.owner.node)
            };
            let unstart = |row: &mut TableRow| {
                row.wait(now, JobState::Queued);
                row.token = row.token.next();
                row.attempts -= 1;
            };
            self.change_if(&claim.job, runs, unstart).is_some()
        });
        let jobs: Vec<JobId> = taken_back.map(|claim| claim.job).collect();
        self.debit(now, jobs.iter().copied().filter(|_| m.due_for.is_some()), m.due_for);
        self.settle(now);
        Ok(jobs.len())
    }
}

impl Apply<Finish> for JobTable {
    fn apply(&mut self, now: StoreTime, m: &Finish) -> StoreResult<Vec<bool>> {
        for (claim, node) in &m.reassigned {
            let runs = |row: &TableRow| row.state == JobState::Running && row.token == claim.token;
            self.change_if(&claim.job, runs, |row| row.affinity = node.clone());
        }
        let finished: Vec<bool> = m
            .ended
            .iter()
            .enumerate()
            .map(|(nth, ended)| self.finish_one(now, ended, m.runs.get(nth)))
            .collect();
        let dead = m.deaths(&finished).map(|job| self.seqs[&job]).collect();
        self.report_deaths(now, dead);
        self.settle(now);
        Ok(finished)
    }
}

impl JobTable {
    fn finish_one(
        &mut self,
        now: StoreTime,
        ended: &FinishedAttempt,
        run: Option<&AttemptDetails>,
    ) -> bool {
        let running =
            |row: &TableRow| row.state == JobState::Running && row.token == ended.claim.token;
        let finished = self.change_if(&ended.claim.job, running, |row| match &ended.disposition {
            Disposition::Succeeded(result) => {
                row.state = JobState::Succeeded;
                row.error = None;
                row.result = Some(result.clone());
                (row.started_ms, row.ran_ms) = (row.began_ms(run), run.map(|it| it.ran_ms.into()));
                row.finished_ms = now.unix_ms;
            }
            Disposition::RetryAfter { delay, error } => {
                row.failing_ms.get_or_insert(now.monotonic_ms);
                row.fail(now, error, run);
                row.wait(now, JobState::Failed);
                row.postponement = None;
                row.expires = None;
                row.is_suspect = false;
                row.due = now.after(micros(*delay).div_ceil(1_000));
            }
            Disposition::GivenUp { delay, error, kind } => {
                row.fail(now, error, run);
                row.wait(now, JobState::Failed);
                row.postponement = *kind;
                row.expires = None;
                row.attempts -= 1;
                row.is_suspect = false;
                row.due = now.after(micros(*delay).div_ceil(1_000));
            }
            Disposition::Snoozed { delay, reason, kind } => {
                let replay = (!row.steps.is_empty()).then_some(Postponement::Replay);
                (row.failing_ms, row.postponement) = (None, kind.or(replay));
                row.wait(now, JobState::Scheduled);
                if !row.is_cancelled {
                    row.error = Some(reason.clone());
                }
                row.expires = None;
                row.attempts -= 1;
                row.is_suspect = false;
                row.due = now.after(micros(*delay).div_ceil(1_000));
            }
            Disposition::Dead(error) => {
                row.fail(now, error, run);
                row.state = JobState::Dead;
                row.finished_ms = now.unix_ms;
            }
            Disposition::Interrupted(error) => {
                row.state = JobState::Dead;
                row.fail(now, error, run);
                row.cause = Some(FinalCause::Interrupted);
                row.finished_ms = now.unix_ms;
            }
            Disposition::Cancelled => {
                row.state = JobState::Cancelled;
                row.finished_ms = now.unix_ms;
            }
        });
        finished.is_some()
    }
}
