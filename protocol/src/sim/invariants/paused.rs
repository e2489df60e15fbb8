//! Checks that no job is claimed or started while its queue is paused.

use crate::job::JobState;
use crate::sim::store::Applied;
use crate::sim::world::Invariant;
use crate::sim::world::World;

#[derive(Debug)]
pub(super) struct PausedQueues;

impl Invariant for PausedQueues {
    fn name(&self) -> &'static str {
        "a paused queue stands still"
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
        }
        Ok(())
    }
}
