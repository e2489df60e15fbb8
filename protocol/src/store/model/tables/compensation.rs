//! The records with which the in-memory table orders the unwinding of flows: holds, undo waits and
//! undoers. [`crate::store::flows::compensation`] defines them and has the rules.

use std::collections::BTreeSet;

use indexmap::IndexMap;

use super::jobs::SerialKey;
use super::sets::remove_from_hashed;
use crate::id::JobId;
use crate::store::flows::compensation::UndoWait;

/// An unwinding flow waits for a list of jobs. All its descendants share this position in the list.
/// The flow's compensations follow, from position 1.
const DESCENDANT: u64 = 0;

#[derive(Clone, Debug, Default)]
pub(crate) struct Unwindings {
    holds: IndexMap<JobId, SerialKey>,
    holders: IndexMap<SerialKey, BTreeSet<JobId>>,
    /// The jobs that each flow waits for, with their positions.
    waits: IndexMap<JobId, BTreeSet<(u64, JobId)>>,
    /// The reverse of `waits`: the flows that wait for each job, with the job's position.
    awaited: IndexMap<JobId, BTreeSet<(u64, JobId)>>,
    undoers: IndexMap<u64, Option<SerialKey>>,
    undoers_by_key: IndexMap<SerialKey, BTreeSet<u64>>,
    /// The seqs of the stored compensations that have ever died.
    pub(crate) died: BTreeSet<u64>,
}

impl Unwindings {
    /// Returns `true` if finishing the job affects a hold, an undo wait or an undoer.
    pub(crate) fn involves(&self, seq: u64, job: &JobId) -> bool {
        self.has_hold(job) || self.awaited.contains_key(job) || self.is_undoer(seq)
    }

    pub(crate) fn hold(&mut self, flow: JobId, key: SerialKey) {
        let key = self.holds.entry(flow).or_insert(key);
        self.holders.entry(key.clone()).or_default().insert(flow);
    }

    pub(crate) fn has_hold(&self, flow: &JobId) -> bool {
        self.holds.contains_key(flow)
    }

    /// Returns the lowest id of the flows that hold `key`.
    pub(crate) fn holder(&self, key: &SerialKey) -> Option<JobId> {
        self.holders.get(key)?.first().copied()
    }

    /// Finds the flow that has a hold on this serial key, and returns the next job that the flow
    /// waits for.
    pub(crate) fn ahead(&self, key: &SerialKey) -> Option<JobId> {
        Some(self.waits.get(&self.holder(key)?)?.first()?.1)
    }

    pub(crate) fn release(&mut self, flow: &JobId) -> Option<SerialKey> {
        let key = self.holds.swap_remove(flow)?;
        remove_from_hashed(&mut self.holders, &key, flow);
        Some(key)
    }

    pub(crate) fn await_descendant(&mut self, flow: JobId, job: JobId) {
        self.add_wait(flow, DESCENDANT, job);
    }

    pub(crate) fn await_compensation(&mut self, flow: JobId, job: JobId) {
        let last = self.waits.get(&flow).and_then(BTreeSet::last);
        self.add_wait(flow, last.map_or(DESCENDANT, |(nth, _)| *nth) + 1, job);
    }

    fn add_wait(&mut self, flow: JobId, nth: u64, job: JobId) {
        self.waits.entry(flow).or_default().insert((nth, job));
        self.awaited.entry(job).or_default().insert((nth, flow));
    }

    /// Iterates over the flows that have undo waits.
    pub(crate) fn flows(&self) -> impl Iterator<Item = &JobId> {
        self.waits.keys()
    }

    pub(crate) fn has_waits(&self, flow: &JobId) -> bool {
        self.waits.contains_key(flow)
    }

    pub(crate) fn first_wait(&self, flow: &JobId) -> Option<UndoWait> {
        let (nth, job) = *self.waits.get(flow)?.first()?;
        Some(if nth == DESCENDANT { UndoWait::Descendant } else { UndoWait::Compensation(job) })
    }

    /// Returns `true` if `job` is a compensation, which stays blocked until it is next in its
    /// flow's unwinding.
    pub(crate) fn is_queued_compensation(&self, job: &JobId) -> bool {
        self.awaited.get(job).and_then(BTreeSet::last).is_some_and(|(nth, _)| *nth != DESCENDANT)
    }

    /// Ends all waits for `job`, and returns the flows that were waiting for it.
    pub(crate) fn end_waits_for(&mut self, job: JobId) -> Vec<JobId> {
        let flows = self.awaited.swap_remove(&job).unwrap_or_default();
        for (nth, flow) in &flows {
            remove_from_hashed(&mut self.waits, flow, &(*nth, job));
        }
        flows.into_iter().map(|(_, flow)| flow).collect()
    }

    pub(crate) fn is_undoer(&self, seq: u64) -> bool {
        self.undoers.contains_key(&seq)
    }

    /// Iterates over the undoers (jobs that run as part of a compensation) with this serial key,
    /// oldest first.
    pub(crate) fn undoers_of(&self, key: &SerialKey) -> impl Iterator<Item = u64> {
        self.undoers_by_key.get(key).into_iter().flatten().copied()
    }

    pub(crate) fn add_undoer(&mut self, seq: u64, key: Option<SerialKey>) {
        if let Some(key) = key.clone() {
            self.undoers_by_key.entry(key).or_default().insert(seq);
        }
        self.undoers.insert(seq, key);
    }

    pub(crate) fn remove_undoer(&mut self, seq: u64) {
        if let Some(key) = self.undoers.swap_remove(&seq).flatten() {
            remove_from_hashed(&mut self.undoers_by_key, &key, &seq);
        }
    }
}
