//! The dependency graph of the in-memory table, which records the prerequisites of each job.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use crate::job::JobState;

#[derive(Clone, Debug, Default)]
pub(crate) struct DependencyGraph {
    /// The prerequisites of each dependant, by the dependant's seq.
    pub(crate) of: HashMap<u64, PrerequisiteList>,
    /// The dependants of each job, each with the job's position in that dependant's list.
    pub(crate) awaited_by: HashMap<u64, BTreeSet<(u64, u32)>>,
    /// The finished jobs whose dependants have not been updated yet.
    pub(crate) ended: Vec<u64>,
    /// The highest priority of the jobs that became due since the last `take_released`.
    pub(crate) released: Option<i16>,
}

/// A job's prerequisites, in the order in which the job lists them.
#[derive(Clone, Debug, Default)]
pub(crate) struct PrerequisiteList {
    pub(crate) edges: BTreeMap<u32, PrerequisiteEdge>,
    /// The number of unfinished prerequisites.
    pub(crate) open: usize,
    /// Whether a required prerequisite was never stored, or was deleted without having succeeded.
    pub(crate) has_missing: bool,
}

#[derive(Clone, Debug)]
pub(crate) struct PrerequisiteEdge {
    pub(crate) job: u64,
    pub(crate) must_succeed: bool,
    pub(crate) has_ended: bool,
}

impl DependencyGraph {
    /// Makes a retried job wait only for the prerequisites at the positions `open`, which must be
    /// sorted.
    pub(crate) fn reopen(&mut self, seq: u64, open: &[u32]) {
        let Some(waits) = self.of.get_mut(&seq) else { return };
        waits.open = open.len();
        for (nth, edge) in &mut waits.edges {
            edge.has_ended = open.binary_search(nth).is_err();
        }
    }

    /// Removes a job that had finished in `state`.
    pub(crate) fn forget(&mut self, seq: u64, state: JobState) {
        for (nth, edge) in self.of.remove(&seq).unwrap_or_default().edges {
            if let Some(awaited_by) = self.awaited_by.get_mut(&edge.job) {
                awaited_by.remove(&(seq, nth));
                if awaited_by.is_empty() {
                    self.awaited_by.remove(&edge.job);
                }
            }
        }
        for (waits, nth) in self.awaited_by.remove(&seq).into_iter().flatten() {
            if let Some(waits) = self.of.get_mut(&waits)
                && let Some(edge) = waits.edges.remove(&nth)
            {
                waits.has_missing |= edge.must_succeed && state != JobState::Succeeded;
            }
        }
    }

    /// Marks the `nth` prerequisite of job `waits` as finished. Returns whether that prerequisite
    /// must succeed, and how many remain unfinished. Returns `None` if it was already marked.
    pub(crate) fn end(&mut self, waits: u64, nth: u32) -> Option<(bool, usize)> {
        let PrerequisiteList { edges, open, .. } = self.of.get_mut(&waits)?;
        let edge = edges.get_mut(&nth).filter(|edge| !edge.has_ended)?;
        edge.has_ended = true;
        *open -= 1;
        Some((edge.must_succeed, *open))
    }
}
