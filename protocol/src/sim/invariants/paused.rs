//! Checks that no job is claimed or started while its queue, limit key or tenant is paused.

use crate::job::JobState;
use crate::sim::store::Applied;
use crate::sim::world::Invariant;
use crate::sim::world::World;

#[derive(Debug)]
pub(super) struct PausedQueues;

impl Invariant for PausedQueues {
    fn name(&self) -> &'static str {
        "no job of a paused queue, limit key or tenant starts"
    }

    fn check_store(&mut self, world: &World, applied: &Applied) -> Result<(), String> {
        for change in &applied.changes {
            let Some(after) = &change.after else { continue };
            let before = change.before.as_ref();
            let was_held = before.is_some_and(|before| before.owner.is_some());
            let is_given = after.state == JobState::Claimed && !was_held;
            // Marking a running job as cancelled changes its row, but is not a start.
            let ran = before.is_some_and(|before| before.state == JobState::Running);
            let is_started = after.state == JobState::Running && !ran;
            if (is_started || is_given) && world.is_held_back(&change.job) {
                return Err(format!("{} is {after:?}, and its queue is paused", change.job));
            }
            let table = &world.with_jobs().store.table;
            if (is_started || is_given) && table.has_paused_gate(world.store_time(), &change.job) {
                return Err(format!("{} is {after:?}, and its gate is paused", change.job));
            }
        }
        Ok(())
    }
}
