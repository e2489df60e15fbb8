//! The part of the journal that only a declared flow has.

use std::sync::Arc;

use crate::sorted::SortedSet;

#[derive(Clone, Copy, Debug)]
pub(super) enum FailedWork {
    Step,
    /// A child whose outcome a wait has read.
    Child,
}

/// The state of one attempt of a declared flow.
#[derive(Debug, Default)]
pub(super) struct Declared {
    /// The names that the handler has asked for.
    pub(super) asked: SortedSet<Arc<str>>,
    /// The failures after which the handler has requested no further step.
    pub(super) last_failures: Vec<(Arc<str>, FailedWork)>,
    /// The waits whose signals no node has decoded, each with its answer.
    pub(super) malformed: Vec<(Arc<str>, Arc<str>)>,
    /// The number of notes that have to be stored even if no further step begins.
    pub(super) lasting_notes: usize,
    pub(super) replays_every_step: bool,
}
