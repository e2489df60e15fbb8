//! Counts the tries of a flow's steps, and decides whether a failed step is tried again.

use std::time::Duration;

use super::{FailedWork, Journal};
use crate::flow::notes::{FailureKind, Note, StepFailure};
use crate::flow::retries::{RetryState, StoredBackoff};
use crate::job::encoding::StepBackoff;
use crate::job::{AttemptEnd, Claim, Disposition, RetryPolicy, retries};
use crate::store::SaveStep;
use crate::time::Instant;

/// How often and when a step is tried again.
#[derive(Clone, Copy, Debug)]
pub struct RetryRule {
    /// The maximum number of tries, not counting those that snooze.
    pub max_attempts: u32,
    /// How long the step is retried if `max_attempts` is no count.
    pub period: Duration,
    /// The backoff after an error that requests no delay of its own.
    pub policy: RetryPolicy,
}

/// The next action for a step whose try has returned an error.
#[derive(Debug)]
pub enum AfterTry {
    /// Store the pending notes and then this backoff, and try again after the delay.
    BackOff(Box<SaveStep>, Duration),
    /// Pass this final failure to the handler.
    Fail(StepFailure),
}

impl Journal {
    fn current_backoff(&self, name: &str) -> Option<&StoredBackoff> {
        self.history.backoffs.get(name).filter(|it| it.is_current && it.state.run == self.run)
    }

    /// Returns the number of the step's running or next try, starting at 1.
    pub fn try_number(&self, name: &str) -> u32 {
        self.current_backoff(name).map_or(0, |it| it.state.failures) + 1
    }

    /// Returns the rest of the backoff that an earlier attempt has begun for this step.
    pub fn backoff_left(&self, now: Instant, name: &str) -> Option<Duration> {
        let stored = self.current_backoff(name)?;
        let left = stored.left.saturating_sub(now.saturating_since(Instant::ZERO));
        (!left.is_zero()).then_some(left)
    }

    /// Returns `true` if a crash has interrupted a try of this undoable step. The try may have had
    /// an effect, and the compensation needs the step's result. The try is therefore repeated even
    /// if the handler drops the step.
    pub fn owes_try(&self, name: &str) -> bool {
        self.history.interrupted.contains(name) && !self.has_fault()
    }

    /// Handles the error of a try, by the same rules as the error of a job's attempt.
    pub fn end_try(
        &mut self,
        claim: Claim,
        name: &str,
        rule: RetryRule,
        mut failure: StepFailure,
        unix_ms: u64,
    ) -> AfterTry {
        self.history.interrupted.swap_remove(name);
        let (error, after) =
            (std::mem::take(&mut failure.message), failure.delay_ms.map(Duration::from_millis));
        let end = match failure.kind {
            FailureKind::Retry => AttemptEnd::Retry { error, after },
            FailureKind::Permanent => AttemptEnd::Permanent(error),
            FailureKind::Snoozed | FailureKind::NotStarted => {
                AttemptEnd::Snoozed { reason: error, delay: after.unwrap_or_default(), kind: None }
            }
        };
        let since_ms =
            self.current_backoff(name).and_then(|it| it.state.since_ms).unwrap_or(unix_ms);
        let (number, failing_for) =
            (self.try_number(name), Duration::from_millis(unix_ms.saturating_sub(since_ms)));
        let max = retries::limit(rule.max_attempts, Some(rule.period), number, failing_for);
        // The derived id gives each step its own jitter.
        let (failures, delay, error) =
            match rule.policy.decide(&claim.job.child(name), number, max, end) {
                Disposition::RetryAfter { delay, error } => {
                    (number, delay, StepBackoff::error(name, number, max, &error))
                }
                Disposition::Snoozed { delay, reason, .. } => (number - 1, delay, reason),
                dead => {
                    let failure =
                        StepFailure { message: dead.text().into(), delay_ms: None, ..failure };
                    self.fail_finally(name, failure.clone());
                    return AfterTry::Fail(self.observe_failure(name, failure));
                }
            };
        if let Some(branch) = self.branches.all.get_mut(name) {
            branch.failed_try = (failures == number).then(|| error.clone());
        }
        let serial = self.history.backoffs.get(name).map_or(0, |it| it.state.serial + 1);
        let since_ms = (failures == number).then_some(since_ms);
        let state =
            RetryState { step: name.into(), serial, run: self.run, failures, since_ms, error };
        let mut request = state.request(claim, delay);
        // This node can decode the flow, so delete the deadlines stored by nodes that could not.
        // The next such node then gets a new deadline for passing the flow on.
        request.forgets.append(&mut self.undecodable_deadlines);
        let stored = StoredBackoff { state, left: Duration::ZERO, position: 0, is_current: true };
        self.history.backoffs.insert(name.into(), stored);
        AfterTry::BackOff(request.into(), delay)
    }

    /// Returns the error of the step's latest try, unless that try has snoozed.
    pub fn failed_try(&self, name: &str) -> Option<String> {
        self.branches.all.get(name)?.failed_try.clone()
    }

    fn fail_finally(&mut self, name: &str, failure: StepFailure) {
        self.branches.has_advanced = true;
        self.add_last_failure(name, FailedWork::Step);
        self.push_lasting(Note::Failed { step: name.into(), failure, work: None });
    }
}
