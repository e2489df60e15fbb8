//! Releases or cancels the dependants of a finished job in the in-memory table.

use crate::job::{FinalCause, JobState};
use crate::store::clock::StoreTime;
use crate::store::error::StoreResult;
use crate::store::jobs::prerequisites::{
    NewDependant, PREREQUISITES_PAGE_MAX, PrerequisitePage, ReadPrerequisites,
};
use crate::store::model::tables::edges::{PrerequisiteEdge, PrerequisiteList};
use crate::store::model::{Apply, JobTable, TableRow};

impl JobTable {
    /// Returns the highest priority of the jobs that became due since the last call because other
    /// jobs finished.
    pub fn take_released(&mut self) -> Option<i16> {
        self.edges.released.take()
    }

    /// Requests a nudge for a job that may have become due.
    pub(crate) fn nudge_for(&mut self, seq: Option<u64>) {
        let priority = seq.and_then(|seq| Some(self.rows.get(&seq)?.spec.priority));
        self.edges.released = self.edges.released.max(priority);
    }

    /// Records the prerequisites of a newly inserted job. Cancels the job if a required one has
    /// already failed.
    pub(crate) fn wait_for(&mut self, now: StoreTime, NewDependant { job, after }: &NewDependant) {
        let Some(&seq) = self.seqs.get(job) else { return };
        let (mut waits, mut has_failed) = (PrerequisiteList::default(), false);
        for (nth, it) in (0..).zip(after) {
            let known = self.seqs.get(&it.job).and_then(|job| Some((*job, self.rows.get(job)?)));
            let known = known.filter(|(other, _)| *other < seq);
            let state = known.map(|(_, row)| row.state);
            let has_ended = state.is_none_or(JobState::is_final);
            has_failed |= it.must_succeed && has_ended && state != Some(JobState::Succeeded);
            waits.has_missing |= it.must_succeed && known.is_none();
            if let Some((job, _)) = known {
                waits.open += usize::from(!has_ended);
                waits.edges.insert(
                    nth,
                    PrerequisiteEdge { job, must_succeed: it.must_succeed, has_ended },
                );
                self.edges.awaited_by.entry(job).or_default().insert((seq, nth));
            }
        }
        let is_open = waits.open > 0;
        self.edges.of.insert(seq, waits);
        self.keep_prerequisites(seq);
        // Stop if the job has already finished. Inserting a later job of the same request may have
        // expired it.
        if self.rows.get(&seq).is_none_or(|row| row.state.is_final()) {
            return;
        }
        if has_failed {
            self.fail(now, seq);
        } else if is_open {
            self.change(seq, |row| {
                row.state = JobState::Scheduled;
                row.is_after = true;
            });
        }
    }

    /// Cancels a job because a required prerequisite did not succeed.
    fn fail(&mut self, now: StoreTime, seq: u64) {
        self.change(seq, |row| {
            row.state = JobState::Cancelled;
            row.cause = Some(FinalCause::DependencyFailed);
            row.finished_ms = now.unix_ms;
        });
    }

    /// Updates the dependency graph after a job has finished or been requeued.
    pub(crate) fn note_end(&mut self, seq: u64) {
        if self.edges.awaited_by.contains_key(&seq) {
            self.edges.ended.push(seq);
        }
        self.keep_prerequisites(seq);
    }

    /// Updates whether the job's prerequisites may be deleted. They are kept until the job has
    /// finished.
    fn keep_prerequisites(&mut self, seq: u64) {
        let waits = self.edges.of.get(&seq);
        let jobs = waits.into_iter().flat_map(|waits| waits.edges.values()).map(|edge| edge.job);
        jobs.collect::<Vec<_>>().into_iter().for_each(|job| self.keep(job));
    }

    /// Adds a finished job to the index of deletable jobs. If a dependant still needs the job,
    /// removes the job from that index instead.
    fn keep(&mut self, seq: u64) {
        let Some(row) = self.rows.get(&seq).filter(|row| row.state.is_final()) else { return };
        let sort_key = (row.finished_ms, seq);
        if self.is_awaited(seq) {
            self.finished.remove(&sort_key);
        } else {
            self.finished.insert(sort_key);
        }
    }

    /// Returns `true` if the job has an unfinished dependant.
    pub(crate) fn is_awaited(&self, seq: u64) -> bool {
        let awaited_by = self.edges.awaited_by.get(&seq).into_iter().flatten();
        let mut rows = awaited_by.filter_map(|(waits, _)| self.rows.get(waits));
        rows.any(|row| !row.state.is_final())
    }

    /// Releases or cancels the dependants of finished jobs, recursively.
    pub(crate) fn settle(&mut self, now: StoreTime) {
        self.settle_bursts();
        self.settle_mail(now);
        while let Some(ended) = self.edges.ended.pop() {
            let Some(state) = self.rows.get(&ended).map(|row| row.state) else { continue };
            if !state.is_final() {
                continue;
            }
            let awaited_by = self.edges.awaited_by.get(&ended).cloned().unwrap_or_default();
            for (waits, nth) in awaited_by {
                let Some((must_succeed, open)) = self.edges.end(waits, nth) else {
                    continue;
                };
                let is_after = |row: &TableRow| row.state == JobState::Scheduled && row.is_after;
                if !self.rows.get(&waits).is_some_and(|row| is_after(row)) {
                    continue;
                }
                if must_succeed && state != JobState::Succeeded {
                    self.fail(now, waits);
                } else if open == 0
                    && !self.unwindings.is_queued_compensation(&self.rows[&waits].spec.id)
                {
                    self.release(now, waits);
                }
            }
            self.settle_mail(now);
        }
        self.forget_excess(now);
    }

    pub(crate) fn release(&mut self, now: StoreTime, seq: u64) {
        let priority = self.change(seq, |row| {
            row.is_after = false;
            // Use the monotonic clock. A wall clock that is ahead and then corrected would delay
            // the job.
            if now.until(row.due) == 0 {
                row.due = now.after(0);
            }
            row.spec.priority
        });
        self.edges.released = self.edges.released.max(priority);
    }
}

impl Apply<ReadPrerequisites> for JobTable {
    fn apply(&mut self, _: StoreTime, m: &ReadPrerequisites) -> StoreResult<PrerequisitePage> {
        let max = m.max.clamp(1, PREREQUISITES_PAGE_MAX);
        let waits = self.seqs.get(&m.job).and_then(|seq| self.edges.of.get(seq));
        let edges = waits.into_iter().flat_map(|waits| waits.edges.range(m.from..)).take(max);
        let edges: Vec<_> = edges.collect();
        let next = edges.last().filter(|_| edges.len() == max).map(|(nth, _)| *nth + 1);
        let rows = edges.iter().filter_map(|(_, edge)| self.rows.get(&edge.job));
        Ok(PrerequisitePage { jobs: rows.map(|row| row.report()).collect(), next })
    }
}
