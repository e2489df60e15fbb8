//! Infers which failures a handler with a `JobContext` has dealt with, and which ended its attempt.
//!
//! The inference can be wrong, because such a handler does not state which failures it has handled.
//! The inference is kept so that the deprecated steps of `JobContext` behave as released. Do not
//! extend it: a [declared](super::declared) flow needs none of it.
//!
//! Each method that adds an observed failure returns the number that identifies that failure.

use std::sync::Arc;

use super::inference_state::{FailureCause, ObservedFailure, Origin};
use super::{Blame, Fault, FlowStop, Journal, JournalEntry, StepKind, failed_outcomes};
use crate::flow::notes::{Note, StepFailure, StoredFailure};
use crate::job::{AttemptEnd, Recorded, truncate_error};
use crate::store::flows::mailbox::read_outcome;

impl Journal {
    /// Notes that the work of a step has failed. This failure replaces any nested failures that
    /// caused it.
    pub fn fail(&mut self, name: &str, mut failure: StepFailure, origin: Origin) -> usize {
        let is_inside = |it: &ObservedFailure| it.within.iter().any(|outer| **outer == *name);
        let is_open = self.is_open();
        let origin = self.inference.observed_failures.restrict(origin, is_inside);
        let is_suspect = |it: &ObservedFailure| is_inside(it) && is_open(it);
        let causes = self.inference.observed_failures.blame(origin, &failure.message, is_suspect);
        let is_mistake = causes.iter().any(|it| it.is_mistake);
        for cause in causes {
            match cause.cause {
                // A malformed signal is discarded only after the job's last attempt.
                FailureCause::Signal(_) => _ = self.inference.observed_failures.add(cause),
                _ => self.forget(cause),
            }
        }
        failure.message = truncate_error(failure.message);
        let observed = ObservedFailure {
            is_mistake,
            ..self.observed_failure(name, &failure.message, FailureCause::Failure)
        };
        *self.inference.failures.entry(name.into()).or_default() += 1;
        self.unsent.push(Note::Failed { step: name.into(), failure, is_mistake, work: None });
        self.inference.observed_failures.add(observed)
    }

    /// Notes that the handler gets an error because it misused a step or exceeded a limit.
    pub fn refuse(&mut self, message: &str, within: Vec<Arc<str>>) -> usize {
        self.inference.observed_failures.add(ObservedFailure {
            within,
            ..self.observed_failure("", message, FailureCause::Mistake)
        })
    }

    /// Notes that the handler gets an error for the signal in `answer`, which does not decode.
    pub fn reject(&mut self, name: &str, answer: Arc<str>, message: &str) -> usize {
        let observed = self.observed_failure(name, message, FailureCause::Signal(answer));
        if self.history.rejected.insert(name.into()) {
            if observed.is_replayed && self.frontier.is_some() {
                self.inference.doubt.get_or_insert_with(|| (name.into(), message.into()));
            } else {
                self.unsent.push(Note::Rejected(name.into()));
            }
        }
        self.inference.observed_failures.add(observed)
    }

    /// Stops a replay that has diverged because a previously accepted signal no longer decodes. Two
    /// things must happen for a replay to count as diverged. First, the signal fails to decode for
    /// the first time. Then the handler returns or starts new work before reaching its last stored
    /// step.
    ///
    /// The decoding error alone does not prove a divergence, because flows of release 0.1.2 have no
    /// notes that would record an earlier decoding error. Such flows also repeat their failed
    /// steps, which looks like new work. If `begins_work` is set, a manual retry therefore
    /// overrides the stop.
    pub fn check_replay(&mut self, begins_work: bool) {
        if let Some((wait, mut error)) =
            self.inference.doubt.take().filter(|_| self.frontier.is_some())
        {
            if begins_work {
                error += "; a retry with unchanged code lets the handler catch this error";
                self.inference.overruled = Some(wait);
            }
            self.stop(FlowStop::Fault(Fault::Undecodable, error));
        }
    }

    /// Records that the handler starts this step after its latest observed failures. This is
    /// recorded up front, because the step's work can have an effect even if its result is never
    /// stored.
    fn follow_observed_failures(&mut self, name: &str, within: &[Arc<str>]) {
        self.inference.unreached.remove(name);
        if self.steps.contains_key(name) {
            return;
        }
        // Record this step only if all of its enclosing steps also enclose the failure. A replay
        // might skip the body of any other enclosing step, and would then never reach this step.
        let is_followed = |it: &&ObservedFailure| {
            it.cause != FailureCause::Mistake && it.within.starts_with(within)
        };
        for ObservedFailure { step: after, .. } in
            self.inference.observed_failures.latest().filter(is_followed)
        {
            if **after != *name && !self.history.followers.contains_key(after) {
                self.history.followers.insert(after.clone(), name.into());
                self.unsent.push(Note::Followed { after: after.clone(), step: name.into() });
            }
        }
    }

    /// Returns a predicate for observed failures that may be unhandled. A failure counts as handled
    /// if an earlier attempt got further than this one.
    fn is_open(&self) -> impl Fn(&ObservedFailure) -> bool + use<> {
        let followers =
            self.history.followers.iter().filter(|it| self.inference.unreached.contains(it.1));
        let passed: Vec<_> = followers.map(|(after, _)| after.clone()).collect();
        let is_at_frontier = self.frontier.is_none();
        move |it| !it.is_replayed || (is_at_frontier && !passed.contains(&it.step))
    }

    /// Adds an observed failure if `answer` has the outcome of a child that did not succeed.
    pub fn review_outcomes(&mut self, name: &str, answer: &str) -> Option<usize> {
        let error = match read_outcome(failed_outcomes(answer).next()?).ok()? {
            Recorded::Dead { error, .. } | Recorded::Interrupted { error, .. } => error,
            _ => String::new(),
        };
        Some(self.inference.observed_failures.add(self.observed_failure(
            name,
            &error,
            FailureCause::Child,
        )))
    }

    fn forget(&mut self, ObservedFailure { step, cause, .. }: ObservedFailure) {
        match cause {
            FailureCause::Failure => {
                if self.inference.failures.remove(&step).unwrap_or(0) > self.unsent.withdraw(&step)
                {
                    self.unsent.push(Note::Retried(step));
                }
            }
            FailureCause::Child => self.reopen(step, None),
            FailureCause::Signal(answer) => self.reopen(step, Some(answer)),
            FailureCause::Mistake => {}
        }
    }

    /// Forgets the failures and children's outcomes that have led to the handler's error, so that the
    /// next attempt tries them again.
    pub(super) fn infer_blame(
        &mut self,
        end: &AttemptEnd,
        fault: Option<Fault>,
        origin: Origin,
        message: &str,
    ) -> Blame {
        let is_open = self.is_open();
        let has_new_outcome = self
            .inference
            .observed_failures
            .iter()
            .any(|it| it.cause == FailureCause::Child && !it.is_stale);
        let causes = self
            .inference
            .observed_failures
            .blame(origin, message, |it| is_open(it) || it.is_mistake);
        let is_stale =
            !has_new_outcome && !causes.is_empty() && causes.iter().all(|it| it.is_stale);
        let mut blame = Blame { fault, is_stale, signals: Vec::new() };
        if matches!(end, AttemptEnd::Panicked(_) | AttemptEnd::TimedOut { .. }) {
            self.failed_steps.blame_interrupted();
        }
        for it in causes {
            self.failed_steps.blame(&it.step);
            let is_signal = matches!(it.cause, FailureCause::Signal(_));
            let fault = if is_signal { Fault::Undecodable } else { Fault::Mistake };
            blame.fault = blame.fault.max(it.is_mistake.then_some(fault));
            let FailureCause::Signal(answer) = it.cause.clone() else {
                self.forget(it);
                continue;
            };
            if self.history.unhandled.get(&it.step).copied() > self.frontier {
                blame.signals.push((it.step, answer));
            } else if is_open(&it) {
                // Record that the signal was not handled, because the next attempt might fail
                // before it has reached the other branches.
                self.unsent.push(Note::Unhandled(it.step.clone()));
                blame.signals.push((it.step, answer));
            }
        }
        let is_fresh =
            |it: &ObservedFailure| !it.is_stale && self.inference.failures.contains_key(&it.step);
        if !is_stale && self.inference.observed_failures.iter().any(is_fresh) {
            self.unsent.push(Note::AttemptFailed);
        }
        blame
    }

    /// Lets a manual retry pass the wait at which [`check_replay`](Self::check_replay) has stopped.
    pub(super) fn overrule_doubt(&mut self) {
        if let Some(wait) = self.inference.overruled.take() {
            self.unsent.push(Note::Rejected(wait));
        }
    }

    /// Notes that the handler has reached a step.
    pub(super) fn observe_step(&mut self, name: &str, kind: StepKind, within: &[Arc<str>]) {
        if matches!(kind, StepKind::Work | StepKind::Undoable) {
            self.follow_observed_failures(name, within);
        }
        self.inference.observed_failures.note_progress(kind == StepKind::Wait);
    }

    /// Notes that the handler gets the failure that an earlier attempt has stored.
    pub(super) fn observe_replayed(&mut self, name: &str, stored: &StoredFailure) -> usize {
        let StoredFailure { is_mistake, is_stale, .. } = *stored;
        let observed = self.observed_failure(name, &stored.failure.message, FailureCause::Failure);
        self.inference.observed_failures.add(ObservedFailure {
            is_replayed: true,
            is_stale,
            is_mistake,
            ..observed
        })
    }

    fn observed_failure(&self, name: &str, message: &str, cause: FailureCause) -> ObservedFailure {
        let is_replayed = matches!(self.steps.get(name), Some(JournalEntry::Stored(..)));
        ObservedFailure {
            step: name.into(),
            message: message.trim_end_matches('…').into(),
            within: self.branches.within(name),
            is_replayed,
            is_stale: is_replayed && cause == FailureCause::Child,
            is_mistake: matches!(cause, FailureCause::Mistake | FailureCause::Signal(_)),
            cause,
        }
    }
}
