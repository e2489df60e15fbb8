//! Decides which failures stand in every replay, and which an operator's retry runs again.
//!
//! A handler sees only the final result of each step, never the error of a try that will be
//! repeated. A step's failure is *followed* once the handler has requested another step. From then
//! on, every replay returns that failure. When the flow dies or halts, the failures that are not
//! followed are *reopened*: their steps run again if an operator retries the flow.

use std::sync::Arc;

use super::{FailedWork, Journal, JournalEntry, failed_outcomes};
use crate::flow::error::StepError;
use crate::flow::notes::{FailureKind, Note, StepFailure};
use crate::job::Recorded;
use crate::job::encoding::FatalMistake;
use crate::store::flows::mailbox::read_outcome;

impl Journal {
    pub(super) fn push_lasting(&mut self, note: Note) {
        self.lasting_notes += 1;
        self.unsent.push(note);
    }

    /// Returns how many of this attempt's notes have to be stored even if no further step begins.
    /// Those notes record the final failures of steps, and deleted sleeps and waits.
    pub fn lasting_notes(&self) -> usize {
        self.lasting_notes
    }

    pub(super) fn add_last_failure(&mut self, name: &str, work: FailedWork) {
        if !self.history.followers.contains_key(name) {
            self.last_failures.push((name.into(), work));
        }
    }

    /// Returns a step's final failure as the handler gets it. No retry would change it, so it is
    /// permanent.
    pub(super) fn observe_failure(&mut self, name: &str, failure: StepFailure) -> StepFailure {
        self.failures.push((name.into(), failure.message.clone()));
        StepFailure { kind: FailureKind::Permanent, delay_ms: None, ..failure }
    }

    /// Returns the failed step that would make a retry end with `error` again. That is a followed
    /// failure, if it is that error or if the retry would run no step again.
    pub fn standing_failure(&self, error: &str) -> Option<&str> {
        let is_last = |name: &str| self.last_failures.iter().any(|it| *it.0 == *name);
        let mut followed = self.failures.iter().filter(|it| !is_last(&it.0));
        let is_error = |it: &&(Arc<str>, String)| it.1 == error;
        let is_rerun = self.failures.iter().filter(is_error).any(|it| is_last(&it.0));
        let cause = followed.clone().find(is_error).filter(|_| !is_rerun);
        let step = cause.or_else(|| followed.next().filter(|_| self.last_failures.is_empty()))?;
        (!self.has_compensations && self.stop.is_none()).then_some(&*step.0)
    }

    /// Forgets the failures after which the handler requested no further step, so that an
    /// operator's retry runs the failed steps again. Called when the flow dies or halts.
    pub(super) fn reopen_last_failures(&mut self) {
        for (name, work) in std::mem::take(&mut self.last_failures) {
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
        // Accept an outcome that an earlier attempt has already passed to the handler, because a flow
        // that was stored by version 0.1 may have acted on it.
        let is_past = self.is_replayed(name) && self.history.ranks.contains_key(name);
        if let Some(error) = mistake.filter(|_| !is_past) {
            self.reopen(name.into(), None);
            return Err(StepError::ChildMistake { name: name.into(), error });
        }
        if failed_outcomes(answer).next().is_some() {
            self.add_last_failure(name, FailedWork::Child);
            self.failures.push((name.into(), String::new()));
        }
        Ok(())
    }

    /// Notes that the signal in `answer` does not decode. If the flow halts, the signal is discarded,
    /// unless an earlier attempt has accepted it.
    pub fn refuse_signal(&mut self, name: &str, answer: Arc<str>) {
        let is_noted = self.is_replayed(name) && self.history.rejected.contains(name);
        // A stored answer alone proves nothing, because a node can crash before it decodes the
        // answer. An attempt that went on has noted the wait's rank, or stored a step that follows it.
        let is_accepted = self.history.ranks.contains_key(name)
            || (!is_noted && self.unrequested().next().is_some());
        if self.is_replayed(name) && is_accepted {
            return;
        }
        if !is_noted {
            self.unsent.push(Note::Rejected(name.into()));
        }
        self.malformed.push((name.into(), answer));
    }
}
