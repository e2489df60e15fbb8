//! Executes the requests that delete old jobs and free their space.

use std::time::Duration;

use crate::id::{JobId, QueueName};
use crate::job::{FinalCause, JobState};
use crate::store::bounds::PRUNE_MAX;
use crate::store::clock::StoreTime;
use crate::store::error::StoreResult;
use crate::store::jobs::bulk::Delete;
use crate::store::jobs::retention::requests::{ListEnded, Prune, PruneListed, Shrink};
use crate::store::jobs::retention::sweeps::{PruneCandidate, keeps_message};
use crate::store::model::{Apply, JobTable, TableRow};

impl TableRow {
    fn is_kept(&self, now: StoreTime) -> bool {
        self.spec.is_message() && keeps_message(now, self.state, self.finished_ms)
    }
}

impl JobTable {
    /// Returns `true` if a retry may still need the finished job, as [`Prune`] describes.
    fn is_needed_by_retry(&self, seq: u64) -> bool {
        let (row, find) = (&self.rows[&seq], |seq: &u64| self.rows.get(seq));
        let is_named = row.named_by.is_some_and(|(parent, run)| {
            let parent = self.seqs.get(&parent).and_then(find);
            parent.is_some_and(|it| it.state != JobState::Succeeded && it.fresh_run == run)
        });
        let is_child =
            row.parent.and_then(|it| find(&it.0)).is_some_and(|it| it.state == JobState::Dead);
        let has_failed = |it: &TableRow| it.cause == Some(FinalCause::DependencyFailed);
        let edges = self.edges.of.get(&seq).filter(|_| has_failed(row));
        let required =
            edges.into_iter().flat_map(|it| it.edges.values()).filter(|it| it.must_succeed);
        let is_dependant = required
            .filter_map(|edge| find(&edge.job))
            .any(|it| it.state == JobState::Dead || has_failed(it));
        let is_owed = row.state == JobState::Dead && self.unwindings.died.contains(&seq);
        is_named || is_child || is_dependant || is_owed
    }

    /// Deletes a finished job or a timer.
    pub(crate) fn remove(&mut self, seq: u64) {
        if let Some(row) = self.take(seq) {
            self.seqs.remove(&row.spec.id);
            self.unwindings.died.remove(&seq);
            self.edges.forget(seq, row.state);
            self.hand_over(&row);
        }
    }
}

impl JobTable {
    /// Iterates over the old jobs that no unfinished job awaits, oldest first.
    fn old(
        &self,
        now: StoreTime,
        state: JobState,
        age: Duration,
        from_ms: u64,
    ) -> impl Iterator<Item = u64> {
        let times = now.ended_from(from_ms, age).map(|ms| (*ms.start(), 0)..=(*ms.end(), u64::MAX));
        let old = times.flat_map(|times| self.finished.range(times)).map(|(_, seq)| *seq);
        old.filter(move |seq| self.rows.get(seq).is_some_and(|row| row.state == state))
    }
}

impl Apply<ListEnded> for JobTable {
    fn apply(&mut self, now: StoreTime, m: &ListEnded) -> StoreResult<Vec<PruneCandidate>> {
        let mut jobs = Vec::new();
        for seq in self.old(now, m.state, m.age, m.from_ms) {
            let TableRow { spec, finished_ms, .. } = &*self.rows[&seq];
            if m.is_full(&jobs, *finished_ms) {
                break;
            }
            let queue = spec.terms.queue.clone().unwrap_or_else(QueueName::default_queue);
            jobs.push(PruneCandidate {
                finished_ms: *finished_ms,
                id: spec.id,
                handler: spec.handler.clone(),
                queue,
            });
        }
        Ok(jobs)
    }
}

impl Apply<PruneListed> for JobTable {
    fn apply(&mut self, now: StoreTime, m: &PruneListed) -> StoreResult<Vec<JobId>> {
        let is_old = |row: &TableRow| {
            row.state == m.state && row.finished_ms <= m.until_ms && !row.is_kept(now)
        };
        let jobs = m.jobs.iter().filter(|job| {
            self.seqs
                .get(job)
                .is_some_and(|seq| is_old(&self.rows[seq]) && !self.is_needed_by_retry(*seq))
        });
        self.apply(now, &Delete { jobs: jobs.copied().collect() })
    }
}

impl Apply<Prune> for JobTable {
    fn apply(&mut self, now: StoreTime, m: &Prune) -> StoreResult<usize> {
        let old = self
            .old(now, m.state, m.age, 0)
            .filter(|seq| !self.rows[seq].is_kept(now) && !self.is_needed_by_retry(*seq));
        let old: Vec<u64> = old.take(m.max.min(PRUNE_MAX)).collect();
        old.iter().for_each(|seq| self.remove(*seq));
        Ok(old.len())
    }
}

/// There is nothing to shrink, because the table has no file.
impl Apply<Shrink> for JobTable {
    fn apply(&mut self, _: StoreTime, Shrink: &Shrink) -> StoreResult<bool> {
        Ok(false)
    }
}
