//! The rules that apply only to a *declared* flow, whose handler takes a `FlowContext`.
//!
//! Such a handler sees only the final result of each step, never the error of a try that will be
//! repeated. A step's failure is *followed* once the handler has requested another step. From then
//! on, every replay returns that failure. When the flow dies or halts, the failures that are not
//! followed are *reopened*: their steps run again if an operator retries the flow.

use std::collections::VecDeque;
use std::sync::Arc;

use super::declared_state::{Declared, FailedWork};
use super::{Fault, FlowStop, Journal, JournalEntry, failed_outcomes};
use crate::flow::children::StartedChildren;
use crate::flow::error::StepError;
use crate::flow::notes::Note;
use crate::job::Recorded;
use crate::job::encoding::FatalMistake;
use crate::store::flows::mailbox::read_outcome;

impl Journal {
    /// Makes this the journal of a declared flow. Call it before the handler runs.
    pub fn declare(&mut self) {
        self.declared = Some(Declared::default());
        self.unsent.owes_declaration = !self.history.is_declared;
    }

    /// Returns `true` if the flow is declared.
    pub fn is_declared(&self) -> bool {
        self.declared.is_some()
    }

    /// Records that the handler has requested a step. The step is [entered](Self::enter) later,
    /// unless the handler drops it first.
    ///
    /// # Errors
    /// Returns a [`StepError`] if the name is already used, even by a failed or dropped step.
    pub fn ask(&mut self, name: &Arc<str>) -> Result<(), StepError> {
        let Some(declared) = &mut self.declared else { return Ok(()) };
        if !declared.asked.insert(name.clone()) {
            return Err(StepError::Duplicate(name.to_string()));
        }
        for (after, _) in declared.last_failures.drain(..) {
            self.unsent.push(Note::Followed { after, step: name.clone() });
        }
        Ok(())
    }

    /// Records that the handler has dropped a step, so that other steps no longer wait for that
    /// step to be replayed.
    pub fn abandon(&mut self, name: &str) {
        // Store the order of the results so far. Every replay then delivers the result that caused
        // the drop first, and drops the same step.
        self.unsent.mark_urgent();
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
        if self.steps.remove(name).is_some() {
            self.push_lasting(Note::Withdrawn(name.clone()));
        }
    }

    pub(super) fn push_lasting(&mut self, note: Note) {
        self.declared.iter_mut().for_each(|it| it.lasting_notes += 1);
        self.unsent.push(note);
    }

    /// Returns how many of this attempt's notes have to be stored even if no further step begins.
    /// Those notes record the final failures of steps, and deleted sleeps and waits.
    pub fn lasting_notes(&self) -> usize {
        self.declared.as_ref().map_or(0, |it| it.lasting_notes)
    }

    pub(super) fn add_last_failure(&mut self, name: &str, work: FailedWork) {
        if let Some(declared) = &mut self.declared
            && !self.history.followers.contains_key(name)
        {
            declared.last_failures.push((name.into(), work));
        }
    }

    /// Forgets the failures after which the handler requested no further step, so that an
    /// operator's retry runs the failed steps again. Called when the flow dies or halts.
    pub(super) fn reopen_last_failures(&mut self) {
        let Some(declared) = &mut self.declared else { return };
        for (name, work) in std::mem::take(&mut declared.last_failures) {
            self.failed_steps.blame(&name);
            match work {
                FailedWork::Step => self.unsent.push(Note::Retried(name)),
                FailedWork::Child => self.reopen(name, None),
            }
        }
    }

    fn is_replayed(&self, name: &str) -> bool {
        matches!(self.steps.get(name), Some(JournalEntry::Stored(..)))
    }

    /// Checks the children's outcomes in the answer of a wait, before the handler gets it.
    ///
    /// # Errors
    /// Returns a [`StepError`] if a child has died of a mistake. The answer is then discarded.
    pub fn check_outcomes(&mut self, name: &str, answer: &str) -> Result<(), StepError> {
        let mistake = failed_outcomes(answer).find_map(|it| match read_outcome(it) {
            Ok(Recorded::Dead { error, .. }) if FatalMistake::matches(&error) => Some(error),
            _ => None,
        });
        // Accept an outcome that an earlier attempt has already passed to the handler. The flow may
        // have acted on it before the flow was converted to a declared one.
        let is_past = self.is_replayed(name) && self.history.ranks.contains_key(name);
        if let Some(error) = mistake.filter(|_| !is_past) {
            self.reopen(name.into(), None);
            return Err(StepError::ChildMistake { name: name.into(), error });
        }
        if failed_outcomes(answer).next().is_some() {
            self.add_last_failure(name, FailedWork::Child);
        }
        Ok(())
    }

    /// Notes that the signal in `answer` does not decode. If the flow halts, the signal is discarded,
    /// unless an earlier attempt has accepted it.
    pub fn refuse_signal(&mut self, name: &str, answer: Arc<str>) {
        if !self.is_replayed(name) {
            self.unsent.push(Note::Rejected(name.into()));
        } else if !self.history.rejected.contains(name) || self.history.ranks.contains_key(name) {
            return;
        }
        if let Some(declared) = &mut self.declared {
            declared.malformed.push((name.into(), answer));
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
        let Some(declared) = &self.declared else { return Ok(()) };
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
            Some(_) if let Some((other, _)) = self.steps.iter().find(has_started_them) => {
                format!("the children that `{other}` has started")
            }
            Some(_) if declared.replays_every_step => "children with other arguments".into(),
            _ => return Ok(()),
        };
        Err(StepError::OtherChildren { name: name.into(), difference })
    }

    // Replays in tests.

    /// Suspends a declared flow after each new result, and requires its replays to be exact. This
    /// is for tests, in which the code does not change.
    pub fn replay_every_step(&mut self) {
        self.declared.iter_mut().for_each(|it| it.replays_every_step = true);
    }

    /// Stops the flow and returns `true`, if it has to be replayed before it goes on.
    pub fn stop_for_replay(&mut self) -> bool {
        let is_due = self.branches.has_advanced
            && self.declared.as_ref().is_some_and(|it| it.replays_every_step)
            && self.stop <= Some(FlowStop::Replay);
        if is_due {
            self.stop(FlowStop::Replay);
        }
        is_due
    }

    /// Stops the flow if its replay had to be exact, but the handler has skipped a stored step.
    pub fn check_exact_replay(&mut self) {
        let Some(declared) = self.declared.as_ref().filter(|it| it.replays_every_step) else {
            return;
        };
        let skipped = self
            .steps
            .keys()
            .chain(self.history.failures.keys())
            .find(|it| !declared.asked.contains(*it))
            .cloned();
        if let Some(name) = skipped.filter(|_| self.stop <= Some(FlowStop::Replay)) {
            self.stop(FlowStop::Fault(
                Fault::Mistake,
                StepError::Skipped(name.to_string()).to_string(),
            ));
        }
    }
}
