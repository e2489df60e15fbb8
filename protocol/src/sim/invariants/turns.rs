//! Checks that a durable actor has one turn at a time on a node, and that turns respect limits and
//! paused queues.
//!
//! A message with a claim is also subject to the job invariants. Direct calls have no claim, and
//! neither do the messages after the first in a turn.

use std::collections::BTreeSet;

use crate::job::{JobSpec, JobState};
use crate::sim::store::{Applied, RowChange};
use crate::sim::world::{Invariant, Transition, World};

#[derive(Debug)]
pub(super) struct LimitedTurns;

impl Invariant for LimitedTurns {
    fn name(&self) -> &'static str {
        "turns obey limits and pauses"
    }

    fn check(&mut self, transition: &Transition<'_>) -> Result<(), String> {
        let Some(actors) = transition.world.actors(transition.host) else { return Ok(()) };
        let (sharing, mut keys) = (&transition.world.with_jobs().config.sharing, BTreeSet::new());
        let exceeds = |max: Option<u32>, counts: &dyn Fn(&&JobSpec) -> bool| {
            max.is_some_and(|max| actors.running().filter(counts).count() > max as usize)
        };
        for JobSpec { id, tenant, handler, terms, .. } in actors.running() {
            if !keys.insert((tenant, &terms.serial)) {
                return Err(format!("{id} runs beside another message of its actor"));
            }
            if exceeds(sharing.tenants.of(tenant).limits().concurrency, &|it| it.tenant == *tenant)
                || exceeds(sharing.handlers.get(handler).and_then(|it| it.concurrency), &|it| {
                    it.handler == *handler
                })
                || exceeds(sharing.queues.get(&terms.queue).copied(), &|it| {
                    it.terms.queue == terms.queue
                })
            {
                return Err(format!("{id} exceeds a limit of its node"));
            }
        }
        Ok(())
    }

    fn check_store(&mut self, world: &World, applied: &Applied) -> Result<(), String> {
        for RowChange { job, before, after } in &applied.changes {
            let Some(spec) = world.with_jobs().store.hosted.get(job) else { continue };
            let is_unclaimed = after.as_ref().is_some_and(|it| it.state == JobState::Succeeded)
                && before.as_ref().is_none_or(|it| it.state != JobState::Running);
            // Check only direct calls. A stored message counts as started when the first message of
            // its turn starts. The queue may have been paused after that start.
            let is_paused = before.is_none() && world.is_held_back(job);
            if is_unclaimed && (is_paused || world.limit_rules().restricts(spec)) {
                return Err(format!("{job} has bypassed a pause or a mesh-wide limit"));
            }
        }
        Ok(())
    }
}
