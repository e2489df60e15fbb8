//! The table's index of debounced jobs.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use super::row::UniqueKey;

/// The unfinished and the dead jobs that have a debounce key.
#[derive(Clone, Debug, Default)]
pub(super) struct Bursts {
    /// The one or two bursts of each key, the front one first.
    pub(super) of: HashMap<UniqueKey, Vec<Burst>>,
    /// The dead leaders of each key that no newer job has replaced.
    pub(super) dead: BTreeMap<UniqueKey, BTreeSet<u64>>,
    /// The jobs that have finished or stopped running since the table was last settled.
    pub(super) changed: Vec<u64>,
}

#[derive(Clone, Debug)]
pub(super) struct Burst {
    pub(super) leader: u64,
    pub(super) deadline_ms: Option<u64>,
    pub(super) replaced: BTreeSet<u64>,
}
