//! Replays a flow after every step, so that a test finds code which a replay would change.

use std::sync::Arc;

use super::{Fault, FlowStop, Journal};
use crate::flow::error::StepError;

impl Journal {
    /// Suspends the flow after each new result, and requires its replays to be exact. This
    /// is for tests, in which the code does not change.
    pub fn replay_every_step(&mut self) {
        self.replays_every_step = true;
    }

    /// Stops the flow and returns `true`, if it has to be replayed before it goes on.
    pub fn stop_for_replay(&mut self) -> bool {
        let is_due = self.branches.has_advanced
            && self.replays_every_step
            && self.stop <= Some(FlowStop::Replay);
        if is_due {
            self.stop(FlowStop::Replay);
        }
        is_due
    }

    /// Stops the flow if its replay had to be exact, but the handler has skipped a stored step.
    pub fn check_exact_replay(&mut self) {
        if !self.replays_every_step {
            return;
        }
        let is_skipped = |it: &&Arc<str>| !self.asked.contains(*it);
        let skipped = self.steps.keys().filter(is_skipped).min();
        let skipped = skipped.or_else(|| self.history.failures.keys().find(is_skipped)).cloned();
        if let Some(name) = skipped.filter(|_| self.stop <= Some(FlowStop::Replay)) {
            self.stop(FlowStop::Fault(
                Fault::Mistake,
                StepError::Skipped(name.to_string()).to_string(),
            ));
        }
    }
}
