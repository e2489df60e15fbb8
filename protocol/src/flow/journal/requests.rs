//! Tracks the steps that the handler requests and drops, and compares them with the stored ones.

use std::collections::VecDeque;
use std::sync::Arc;

use super::{FailedWork, Journal, JournalEntry};
use crate::flow::children::StartedChildren;
use crate::flow::error::StepError;
use crate::flow::notes::Note;

impl Journal {
    /// Records that the handler has requested a step. The step is [entered](Self::enter) later,
    /// unless the handler drops it first.
    ///
    /// # Errors
    /// Returns a [`StepError`] if the name is already used, even by a failed or dropped step.
    pub fn ask(&mut self, name: &Arc<str>) -> Result<(), StepError> {
        if !self.asked.insert(name.clone()) {
            return Err(StepError::Duplicate(name.to_string()));
        }
        self.account_for(name);
        for (after, _) in self.last_failures.drain(..) {
            self.unsent.push(Note::Followed { after, step: name.clone() });
        }
        Ok(())
    }

    /// Iterates over the steps with a stored result, failure or backoff that the handler has not
    /// requested yet, in no particular order.
    pub(super) fn unrequested(&self) -> impl Iterator<Item = &Arc<str>> {
        let backoffs = self.history.backoffs.iter().filter(|(_, it)| it.is_current).map(|it| it.0);
        let stored = self.steps.keys().chain(self.history.failures.keys()).chain(backoffs);
        stored.filter(|name| !self.asked.contains(*name))
    }

    /// Records that the handler has dropped a step, so that other steps no longer wait for that
    /// step to be replayed.
    pub fn abandon(&mut self, name: &str) {
        // Store the order of the results so far. Every replay then delivers the result that caused
        // the drop first, and drops the same step.
        self.unsent.mark_urgent();
        self.branches.rivals.swap_remove(name);
        let failure = self.history.failures.get_mut(name).and_then(VecDeque::pop_front);
        let (rank, position) = match (failure, self.steps.get(name)) {
            (Some(failure), _) => {
                self.add_last_failure(name, FailedWork::Step);
                (Some(failure.rank), failure.position)
            }
            (_, Some(JournalEntry::Stored(step, position))) => {
                (self.rank(step, *position), *position)
            }
            _ => return,
        };
        if let Some(rank) = rank {
            self.unreplayed.remove(&rank);
        }
        self.frontier.take_if(|last| *last == position);
    }

    /// Deletes an [abandoned](Self::abandon) sleep or wait, which must have no write in flight. If
    /// the wait has received a signal, the signal returns to the mailbox before another step
    /// begins.
    pub fn withdraw(&mut self, name: &Arc<str>) {
        if self.steps.swap_remove(name).is_some() {
            self.push_lasting(Note::Withdrawn(name.clone()));
            self.branches.times.forget();
        }
    }

    /// Compares the children that a replay has `asked` for with those that the step has `started`.
    /// Their arguments may differ, because a deployment can add a field.
    ///
    /// # Errors
    /// Returns a [`StepError`] if the handler would pair the outcomes with the wrong requests.
    pub fn check_children(
        &self,
        name: &str,
        started: StartedChildren,
        asked: StartedChildren,
    ) -> Result<(), StepError> {
        let has_started_them = |(_, entry): &(_, &JournalEntry)| {
            let JournalEntry::Stored(step, _) = entry else { return false };
            let other = step.result.as_deref().and_then(StartedChildren::read);
            other.is_some_and(|it| it.digest == asked.digest)
        };
        let difference = match started.digest.zip(asked.digest).filter(|(old, new)| old != new) {
            _ if started.children != asked.children => {
                format!("{} children instead of {}", asked.children, started.children)
            }
            Some((old, new)) if old.set == new.set => "the same children in another order".into(),
            Some(_)
                if let Some((other, _)) =
                    self.steps.iter().filter(has_started_them).min_by_key(|it| it.0) =>
            {
                format!("the children that `{other}` has started")
            }
            Some(_) if self.replays_every_step => "children with other arguments".into(),
            _ => return Ok(()),
        };
        Err(StepError::OtherChildren { name: name.into(), difference })
    }
}
