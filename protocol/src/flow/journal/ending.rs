//! Decides how the end of an attempt affects the flow.

use std::sync::Arc;
use std::time::Duration;

use super::{Blame, DEADLINE_STEP, Fault, FlowStop, Journal};
use crate::flow::notes::Note;
use crate::job::Postponement;
use crate::job::{AttemptEnd, ClaimedJob, Disposition, RetryPolicy};
use crate::sort::OrderBy;

impl Journal {
    /// Shortens the delay after an attempt, so that the flow runs again no later than its deadline.
    pub fn meet_deadline(
        &self,
        end: &mut AttemptEnd,
        job: &ClaimedJob,
        policy: RetryPolicy,
        unix_ms: u64,
    ) {
        let Some(deadline_ms) = self.deadline_ms else { return };
        let left = Duration::from_millis(deadline_ms.saturating_sub(unix_ms));
        match (self.disposition(job, policy, end), end) {
            (_, AttemptEnd::Snoozed { delay, .. }) => *delay = left.min(*delay),
            (_, AttemptEnd::NotStarted { delay, kind: Some(Postponement::StepBackoff), .. }) => {
                *delay = left.min(*delay);
            }
            (Disposition::RetryAfter { delay, .. }, AttemptEnd::Retry { after, .. }) => {
                *after = Some(left.min(delay));
            }
            _ => {}
        }
    }

    /// Returns the job's disposition if the attempt ends with `end`.
    pub fn disposition(
        &self,
        job: &ClaimedJob,
        policy: RetryPolicy,
        end: &AttemptEnd,
    ) -> Disposition {
        let end = end.clone().with_final_panic();
        job.disposition(
            policy,
            if self.has_renewed { AttemptEnd::Renewed(end.into()) } else { end },
        )
    }

    /// Finds the causes of the error with which the attempt ends.
    pub fn blame(&self, end: &AttemptEnd) -> Blame {
        let fault = match (&self.stop, end) {
            (Some(FlowStop::Fault(fault, _)), _) => {
                return Blame { fault: Some(*fault), signals: self.malformed.clone() };
            }
            (_, AttemptEnd::BadArguments(_)) => Some(Fault::Undecodable),
            // Only a decision ends a flow, and an error that asks for a retry is none.
            (_, AttemptEnd::Panicked { .. } | AttemptEnd::Retry { .. }) => Some(Fault::Mistake),
            _ => None,
        };
        Blame { fault, signals: Vec::new() }
    }

    /// Returns the undecodable answer that a wait discarded. Corrected code may accept that answer.
    pub fn malformed(&self, name: &str) -> Option<Arc<str>> {
        self.history.malformed.get(name).cloned()
    }

    /// Marks a stored step for deletion, which happens when the next batch of notes is stored.
    pub fn reopen(&mut self, step: Arc<str>, malformed: Option<Arc<str>>) {
        self.steps.swap_remove(&step);
        self.history.ranks.swap_remove(&step);
        self.unsent.push(Note::Reopened { step, malformed });
    }

    /// Records that the job has no attempts left. Returns `true` if the flow halts instead of
    /// becoming dead. It halts if its error is not a business failure.
    ///
    /// After a manual retry, the flow waits for a replacement of each malformed signal. The flow
    /// also gets a new deadline if the old deadline has passed, or could pass during the halt.
    pub fn give_up(&mut self, Blame { fault, signals }: Blame) -> bool {
        signals.into_iter().for_each(|(wait, answer)| self.reopen(wait, Some(answer)));
        self.reopen_last_failures();
        let halts = fault.is_some();
        let has_missed = self.stop == Some(FlowStop::Deadline) && !self.has_compensations;
        if halts || has_missed {
            self.renew_deadline();
        }
        halts
    }

    /// Lets the flow set its deadline again when it is retried.
    pub fn renew_deadline(&mut self) {
        if self.steps.contains_key(DEADLINE_STEP) {
            self.reopen(DEADLINE_STEP.into(), None);
        }
    }

    /// Iterates over the undoable steps whose work began, but whose compensation is not stored.
    pub fn unfinished(&self) -> impl Iterator<Item = &str> {
        let begun = self.history.unfinished.iter().filter(|(_, it)| !it.is_empty());
        let mut names: Vec<&str> = begun.map(|(name, _)| &**name).collect();
        names.order_by(Ord::cmp);
        names.into_iter()
    }
}
