//! Keeps a replay from beginning a new step while it has not requested a stored one.
//!
//! The new step may be the stored one under another name, and would then repeat its effect. It is
//! held while the handler's other branches can still make progress. Then the flow halts.

use std::sync::Arc;

use super::{DEADLINE_STEP, Fault, FlowStop, Journal, JournalEntry, StepKind};
use crate::flow::bounds::REPLY_SUFFIX;
use crate::flow::branches::BranchState;
use crate::flow::error::StepError;
use crate::flow::notes::Note;

impl Journal {
    pub(super) fn account_for(&mut self, name: &str) {
        self.unaccounted.swap_remove(name);
        self.branches.is_accounted = self.unaccounted.is_empty();
    }

    /// Notes that the handler no longer has this step, or the call of this name.
    pub fn drop_step(&mut self, name: &str) {
        self.account_for(name);
        self.account_for(&format!("{name}{REPLY_SUFFIX}"));
    }

    /// Returns `true` if this run has left any record of the step.
    pub fn knows(&self, name: &str) -> bool {
        let history = &self.history;
        self.steps.contains_key(name)
            || history.failures.contains_key(name)
            || history.backoffs.contains_key(name)
            || history.unfinished.contains_key(name)
            || history.reopened_steps.contains(name)
    }

    /// Parks a step that is about to begin, if it is new and a stored step is unaccounted for. A
    /// reopened step is not new, and the stored steps may follow it.
    pub fn hold_if_unaccounted(&mut self, name: &str, kind: StepKind) {
        let is_new = matches!(self.steps.get(name), Some(JournalEntry::Running(_)))
            && !self.history.reopened_steps.contains(name)
            && name != DEADLINE_STEP;
        if (is_new || kind == StepKind::Continue)
            && !self.unaccounted.is_empty()
            && let Some(branch) = self.branches.all.get_mut(name)
        {
            (branch.state, self.branches.is_accounted) = (BranchState::Held, false);
        }
    }

    /// Stops an idle flow if one of its steps is held. Returns `true` if it has.
    pub fn stop_if_held(&mut self) -> bool {
        let held = self.branches.all.iter().find(|(_, it)| it.state == BranchState::Held);
        let Some((new, _)) = held else { return false };
        let stored: Vec<Arc<str>> = self.unaccounted.keys().cloned().collect();
        let Some((first, _)) = self.unaccounted.iter().min_by_key(|it| it.1) else { return false };
        let error = StepError::Unaccounted { new: new.to_string(), stored: first.to_string() };
        self.failed_steps.blame(new);
        if self.history.unrequested != stored {
            self.unsent.push(Note::Unrequested(stored));
        }
        // Another node may still have the code that stored the step.
        self.stop(FlowStop::Fault(Fault::Undecodable, error.to_string()));
        true
    }
}
