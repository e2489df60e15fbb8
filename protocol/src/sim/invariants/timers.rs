//! Checks that a durable actor's timer never fires early, and that it is ordered by its due time
//! among the actor's other timers and messages.

use std::collections::{BTreeMap, BTreeSet};

use crate::id::JobId;
use crate::job::encoding::TimerOrigin;
use crate::job::{Due, JobSpec, JobState};
use crate::sim::Path;
use crate::sim::store::{Applied, RowChange};
use crate::sim::world::{Invariant, World};

#[derive(Debug, Default)]
pub(super) struct TimersInOrder {
    /// The due times of the unfinished timers and messages, by the store's monotonic clock.
    due_ms: BTreeMap<JobId, u64>,
    /// The messages that lost their claim outside a turn. They may have started, so they stay ahead
    /// of timers.
    attempted: BTreeSet<JobId>,
}

impl TimersInOrder {
    /// Returns the unfinished timers and messages of the same actor that were due before `due_ms`.
    fn ahead<'a>(
        &'a self,
        world: &'a World,
        job: &'a JobSpec,
        due_ms: u64,
    ) -> impl Iterator<Item = &'a JobSpec> {
        let earlier = self.due_ms.iter().filter(move |(_, ms)| **ms < due_ms);
        let earlier = earlier.map(|(id, _)| &*world.with_jobs().store.hosted[id]);
        earlier.filter(|it| (&it.tenant, &it.key) == (&job.tenant, &job.key))
    }
}

impl Invariant for TimersInOrder {
    fn name(&self) -> &'static str {
        "timers fire in the order of their due times"
    }

    fn needs_durable_commits(&self) -> bool {
        true
    }

    fn check_store(&mut self, world: &World, applied: &Applied) -> Result<(), String> {
        let (hosted, now_ms) = (&world.with_jobs().store.hosted, world.store_time().monotonic_ms);
        let changes = || applied.changes.iter().filter_map(|it| Some((it, hosted.get(&it.job)?)));
        for (RowChange { job, before, after }, spec) in changes() {
            let state = after.as_ref().map(|it| it.state);
            // A direct call to an actor can start before it is inserted into the store, so order it
            // by the time it was sent.
            let wanted = world.with_jobs().clients.wanted.get(job);
            let call = wanted.filter(|it| matches!(it.message, Some((Path::Call, _))));
            let called_ms = call
                .map(|it| now_ms - world.now().as_micros() / 1_000 + it.sent.as_micros() / 1_000);
            let due_ms = *self.due_ms.entry(*job).or_insert_with(|| match spec.due {
                Due::After { ms } => now_ms + ms,
                // This is a direct call to an actor, which was inserted only after it had run.
                _ if state == Some(JobState::Succeeded) => {
                    let sent = world.with_jobs().clients.wanted[job].sent;
                    now_ms - world.now().as_micros() / 1_000 + sent.as_micros() / 1_000
                }
                _ => now_ms,
            });
            let has_fired = state.is_none()
                && applied.call.turns().iter().flat_map(|it| &it.fires).any(|it| it.0 == *job);
            if has_fired && now_ms < due_ms {
                return Err(format!("{job} fires {} ms early", due_ms - now_ms));
            }
            let is_in_line = state == Some(JobState::Succeeded)
                && !TimerOrigin::Fired.matches(&spec.origin)
                && !self.attempted.contains(job);
            // An earlier message of the same turn may have removed a timer, so check that the timer
            // is still in the store.
            let waits = |it: &JobSpec| it.is_timer() && world.status_of(&it.id).is_some();
            if let Some(first) = (has_fired || is_in_line)
                .then(|| {
                    self.ahead(world, spec, called_ms.unwrap_or(due_ms))
                        .find(|it| has_fired || waits(it))
                })
                .flatten()
            {
                return Err(format!("{job} has overtaken {first:?}"));
            }
            if before.as_ref().is_some_and(|it| it.state == JobState::Running)
                && applied.call.turns().is_empty()
            {
                self.attempted.insert(*job);
            }
            if state.is_none_or(JobState::is_final) {
                self.due_ms.remove(job);
            }
        }
        Ok(())
    }
}
