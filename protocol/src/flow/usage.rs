//! Measures how close a run is to its limits.

use std::sync::Arc;

use indexmap::IndexMap;

use super::bounds::STEP_RESULTS_BYTES_MAX;
use crate::store::flows::mailbox::CHILDREN_MAX;

/// How much of the limits on a run the steps have used whose results the handler has got. It depends
/// only on the order of those results, so it is the same at the same point of every replay.
#[derive(Debug, Default)]
pub(super) struct Usage {
    passed: StepUsage,
    pending: IndexMap<Arc<str>, StepUsage>,
}

#[derive(Debug, Default)]
struct StepUsage {
    bytes: usize,
    children: usize,
}

impl Usage {
    pub(super) fn note_result(&mut self, name: &str, bytes: usize) {
        self.pending.entry(name.into()).or_default().bytes = bytes;
    }

    pub(super) fn note_children(&mut self, name: &str, count: usize) {
        self.pending.entry(name.into()).or_default().children = count;
    }

    pub(super) fn pass(&mut self, name: &str) {
        let StepUsage { bytes, children } = self.pending.swap_remove(name).unwrap_or_default();
        self.passed.bytes += bytes;
        self.passed.children += children;
    }

    /// Returns `true` if half of the room for results, or half of the children, are used.
    pub(super) fn is_half(&self) -> bool {
        self.passed.bytes >= STEP_RESULTS_BYTES_MAX / 2 || self.passed.children >= CHILDREN_MAX / 2
    }
}
