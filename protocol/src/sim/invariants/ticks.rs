//! Checks that no tick of a schedule is lost or enqueued twice.
//!
//! When a write advances a schedule past a tick, the same write must insert one new job for that
//! tick, or record the tick as skipped or as a duplicate. The write inserts no other jobs, except
//! for the job of a manual trigger.

use crate::schedule::ticks::is_rewound;
use crate::schedule::{ScheduleDefinition, Timetable};
use crate::sim::jobs::periodic::Periodic;
use crate::sim::world::{Invariant, Swap, World};

#[derive(Debug)]
pub(super) struct TicksOnce;

impl Invariant for TicksOnce {
    fn name(&self) -> &'static str {
        "each tick is enqueued once"
    }

    fn check_swap(&mut self, world: &World, swap: &Swap) -> Result<(), String> {
        let Swap { before: Some(before), after, jobs } = swap else { return Ok(()) };
        let ScheduleDefinition { name, cron, .. } = &after.definition;
        if let Some((job, _)) = jobs.iter().find(|(_, is_created)| !is_created) {
            return Err(format!("{job} of {name} is enqueued again"));
        }
        let mut runs = after.last_run.iter().chain(&after.duplicate);
        if let Some(run) = runs.find(|run| world.status_of(&run.job).is_none()) {
            return Err(format!("{name} lists {run:?}, which has no job"));
        }
        let (from_ms, to_ms) = (before.cursor_ms, after.cursor_ms);
        if to_ms < from_ms && !is_rewound(from_ms, to_ms) {
            return Err(format!("the cursor of {name} returns from {from_ms} to {to_ms}"));
        }
        // If the cron expression has changed, the schedule starts from the current time, so no past
        // ticks are expected.
        let timetable = Periodic::of(&after.definition).filter(|_| before.definition.cron == *cron);
        let next = |ms: &u64| timetable?.after(*ms).filter(|tick| *tick <= to_ms);
        let ticks = std::iter::successors(next(&from_ms), next);
        let ticks = ticks.filter(|tick| Some(*tick) > after.last_skipped_ms);
        let ticks = ticks.map(|tick| (tick, after.tick_job(tick)));
        let trigger = before.trigger.filter(|_| after.trigger.is_none());
        let mut runs: Vec<_> = ticks.chain(trigger.map(|run| (run.at_ms, run.job))).collect();
        if before.paused_ms.is_some() && runs.len() > usize::from(trigger.is_some()) {
            return Err(format!("{name} ticks while it is paused"));
        }
        let duplicate = after.duplicate.filter(|_| jobs.is_empty());
        runs.pop_if(|(at_ms, _)| duplicate.is_some_and(|run| run.at_ms == *at_ms));
        if !runs.iter().map(|(_, job)| job).eq(jobs.iter().map(|(job, _)| job)) {
            return Err(format!("{name} passes the runs {runs:?}, but enqueues {jobs:?}"));
        }
        Ok(())
    }
}
