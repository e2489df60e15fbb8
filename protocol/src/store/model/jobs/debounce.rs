//! Applies the rules of [debouncing](crate::store::jobs::debounce) in the in-memory table.

use std::collections::BTreeSet;

use crate::id::JobId;
use crate::job::JobState;
use crate::store::clock::StoreTime;
use crate::store::jobs::debounce::{BurstLeader, yields};
use crate::store::model::JobTable;
use crate::store::model::tables::bursts::{Burst, key_of};
use crate::store::model::tables::jobs::{TableRow, UniqueKey};

impl JobTable {
    /// Adds a newly inserted or manually retried job to a burst of its debounce key, if it has such
    /// a key.
    pub(crate) fn debounce(&mut self, now: StoreTime, seq: u64, is_retry: bool) {
        let row = &self.rows[&seq];
        let Some(key) = key_of(row) else { return };
        let max_ms = row.spec.terms.debounce.as_ref().and_then(|it| it.max_ms);
        let deadline_ms = max_ms.filter(|_| !is_retry).map(|ms| now.after(ms).ms);
        let was_replaced = row.replaced_by.is_some();
        let own = Burst { leader: seq, deadline_ms, replaced: BTreeSet::new() };
        self.change(seq, |row| {
            (row.state, row.is_behind, row.replaced_by) = (JobState::Scheduled, true, None);
        });
        let mut bursts = self.bursts.of.remove(&key).unwrap_or_default();
        match bursts.last_mut().filter(|last| self.leader(last).is_replaceable(now.monotonic_ms)) {
            None => bursts.push(own),
            // A manually retried job must not override newer arguments, so the newer job replaces
            // it.
            Some(last) if is_retry && (was_replaced || seq < last.leader) => {
                last.replaced.insert(seq);
                self.replace(seq, last.leader);
            }
            Some(last) => self.merge(last, own),
        }
        self.release_front(key, bursts);
    }

    /// Updates the bursts of the debounced jobs that have finished or stopped running.
    pub(crate) fn settle_bursts(&mut self) {
        for seq in std::mem::take(&mut self.bursts.changed) {
            let Some(key) = self.rows.get(&seq).and_then(|row| key_of(row)) else { continue };
            let Some(mut bursts) = self.bursts.of.remove(&key) else { continue };
            let state = self.rows[&seq].state;
            let nth = bursts.iter().position(|burst| burst.leader == seq);
            match nth {
                Some(nth) if state.is_final() => self.share_outcome(&bursts.remove(nth)),
                Some(0) if yields(state) && bursts.len() > 1 => {
                    let next = bursts.remove(1);
                    self.merge(&mut bursts[0], next);
                }
                _ => {}
            }
            let priority = self.release_front(key, bursts);
            self.edges.released = self.edges.released.max(priority);
        }
        // Discard the changes that this loop has caused. It has finished only replaced jobs, which
        // need no settling.
        self.bursts.changed.clear();
    }

    /// Removes a replaced job that is being manually retried from the burst in which it was
    /// cancelled.
    pub(crate) fn leave_burst(&mut self, seq: u64) {
        let bursts = self
            .rows
            .get(&seq)
            .and_then(|row| key_of(row))
            .and_then(|key| self.bursts.of.get_mut(&key));
        for burst in bursts.into_iter().flatten() {
            burst.replaced.remove(&seq);
        }
    }

    /// Returns `jobs`, followed by each replaced job that shares, or will share, the outcome of a
    /// job in `jobs`.
    pub(crate) fn with_bursts(&self, jobs: &[JobId]) -> Vec<JobId> {
        let mut all = jobs.to_vec();
        for seq in jobs.iter().filter_map(|job| self.seqs.get(job)) {
            let leader = &self.rows[seq];
            let bursts = key_of(leader).and_then(|key| self.bursts.of.get(&key));
            let burst = bursts.into_iter().flatten().find(|burst| burst.leader == *seq);
            let replaced =
                burst.map(|it| &it.replaced).or(self.bursts.finished.get(&leader.spec.id));
            let end = |row: &TableRow| row.state.is_final().then_some((row.state, row.finished_ms));
            let rows = replaced.into_iter().flatten().filter_map(|seq| self.rows.get(seq));
            all.extend(rows.filter(|row| end(row) == end(leader)).map(|row| row.spec.id));
        }
        all
    }

    /// If the job `seq` waits for another job with the same debounce key, returns that other job.
    pub(crate) fn debounced_behind(&self, seq: u64) -> Option<JobId> {
        let row = self.rows.get(&seq).filter(|row| row.is_behind)?;
        let bursts = self.bursts.of.get(&key_of(row)?)?;
        let burst = bursts.iter().find(|burst| burst.replaced.contains(&seq)).or(bursts.first())?;
        Some(self.rows.get(&burst.leader)?.spec.id)
    }

    fn leader(&self, burst: &Burst) -> BurstLeader {
        let row = &self.rows[&burst.leader];
        let has_run = row.attempts > 0 || row.error.is_some();
        BurstLeader { state: row.state, has_run, deadline_ms: burst.deadline_ms }
    }

    /// Makes the leader of `newer` replace the leader of `burst`.
    fn merge(&mut self, burst: &mut Burst, newer: Burst) {
        burst.deadline_ms = self.leader(burst).deadline_of_successor(newer.deadline_ms);
        self.replace(burst.leader, newer.leader);
        burst.replaced.insert(burst.leader);
        burst.replaced.extend(newer.replaced);
        burst.leader = newer.leader;
        if let Some(deadline_ms) = burst.deadline_ms {
            self.change(burst.leader, |row| row.due.ms = row.due.ms.min(deadline_ms));
        }
    }

    fn replace(&mut self, seq: u64, by: u64) {
        let by = self.rows[&by].spec.id;
        self.change(seq, |row| {
            (row.state, row.is_behind, row.replaced_by) = (JobState::Scheduled, true, Some(by));
            (row.owner, row.error, row.is_parked) = (None, None, false);
        });
    }

    fn share_outcome(&mut self, burst: &Burst) {
        let Some(leader) = self.rows.get(&burst.leader).cloned() else { return };
        for &seq in &burst.replaced {
            // A job that was cancelled individually keeps that outcome.
            if self.rows.get(&seq).is_none_or(|row| row.state.is_final()) {
                continue;
            }
            self.change(seq, |row| {
                (row.state, row.cause, row.finished_ms) =
                    (leader.state, leader.cause, leader.finished_ms);
                (row.result, row.error) = (leader.result.clone(), leader.error.clone());
                row.replaced_by = Some(leader.spec.id);
                if leader.state == JobState::Dead {
                    row.attempts = leader.attempts;
                }
            });
        }
    }

    /// Stores the bursts of a debounce key, and lets the first burst's leader become due. Returns
    /// that job's priority if it was held back until now.
    fn release_front(&mut self, key: UniqueKey, bursts: Vec<Burst>) -> Option<i16> {
        let front = bursts.first()?.leader;
        let dead = self.bursts.dead.get(&key).into_iter().flat_map(|dead| dead.range(..front));
        let dead: Vec<u64> = dead.copied().collect();
        self.bursts.of.insert(key, bursts);
        let id =
            self.rows.get(&front).filter(|row| row.is_behind && !row.state.is_final())?.spec.id;
        for seq in dead {
            self.change(seq, |row| row.replaced_by = Some(id));
        }
        self.change(front, |row| {
            row.is_behind = false;
            row.spec.priority
        })
    }
}
