//! Simulates the scheduler's task by routing the effects of its state machine.

use std::sync::Arc;

use super::periodic::Scripts;
use super::{Jobs, Output};
use crate::machine::Machine;
use crate::schedule::messages::{Effect, Input};
use crate::schedule::{ScheduleDefinition, Scheduler};
use crate::time::Instant;

impl Jobs {
    /// Replaces the node's declarations, and starts its scheduler if it has none.
    pub(in crate::sim) fn declare(
        &mut self,
        now: Instant,
        declared: Vec<ScheduleDefinition>,
        seed: u64,
    ) {
        let me = self.me.clone();
        self.scheduler.get_or_insert_with(|| Scheduler::new(me, Scripts, Vec::new(), seed));
        self.handle_schedules(now, Input::Reload(declared));
    }

    pub(super) fn handle_schedules(&mut self, now: Instant, input: Input) {
        let Some(scheduler) = &mut self.scheduler else { return };
        let members = self.table.keys().cloned().collect();
        scheduler.handle(now, Input::Members(members, Arc::new(self.ring.clone())));
        scheduler.handle(now, input);
    }

    pub(super) fn drive_schedules(&mut self) {
        while let Some(effect) = self.scheduler.as_mut().and_then(Scheduler::poll_effect) {
            if let Effect::Store(call) = effect {
                self.outputs.push_back(Output::AskOfSchedules(call));
            }
        }
    }
}
