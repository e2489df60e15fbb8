//! The table's index of debounced jobs.

use std::collections::{BTreeSet, HashMap};

use indexmap::IndexMap;

use super::jobs::{TableRow, UniqueKey};
use super::sets::remove_from_hashed;
use crate::id::JobId;
use crate::job::JobState;

/// The jobs that have a debounce key.
#[derive(Clone, Debug, Default)]
pub(crate) struct Bursts {
    /// The one or two unfinished bursts of each debounce key, in the order in which they run.
    pub(crate) of: HashMap<UniqueKey, Vec<Burst>>,
    /// For each debounce key, the dead jobs that led a burst and that no newer job has replaced.
    pub(crate) dead: IndexMap<UniqueKey, BTreeSet<u64>>,
    /// The finished jobs that each job has replaced.
    pub(crate) finished: IndexMap<JobId, BTreeSet<u64>>,
    /// The jobs that have finished or stopped running since the table was last settled.
    pub(crate) changed: Vec<u64>,
}

#[derive(Clone, Debug)]
pub(crate) struct Burst {
    pub(crate) leader: u64,
    pub(crate) deadline_ms: Option<u64>,
    pub(crate) replaced: BTreeSet<u64>,
}

pub(crate) fn key_of(row: &TableRow) -> Option<UniqueKey> {
    let key = row.spec.terms.debounce.as_ref()?.key.clone();
    Some((row.spec.handler.clone(), row.spec.tenant.clone(), key))
}

fn key_of_dead_leader(row: &TableRow) -> Option<UniqueKey> {
    if matches!(row.state, JobState::Dead | JobState::Cancelled) && row.replaced_by.is_none() {
        key_of(row)
    } else {
        None
    }
}

impl Bursts {
    /// Indexes a row that is added to the table.
    pub(crate) fn add(&mut self, seq: u64, row: &TableRow) {
        if let Some(key) = key_of_dead_leader(row) {
            self.dead.entry(key).or_default().insert(seq);
        } else if let Some(by) = row.replaced_by.filter(|_| row.state.is_final()) {
            self.finished.entry(by).or_default().insert(seq);
        }
    }

    /// Removes a row from the index when it leaves the table.
    pub(crate) fn remove(&mut self, seq: u64, row: &TableRow) {
        if let Some(key) = key_of_dead_leader(row) {
            remove_from_hashed(&mut self.dead, &key, &seq);
        } else if let Some(by) = row.replaced_by {
            remove_from_hashed(&mut self.finished, &by, &seq);
        }
    }
}
