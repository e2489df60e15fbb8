//! Checks that a node holds only jobs of the queues that it serves. Also checks that no queue uses
//! more slots than the queue's cap.

use crate::sim::store::Applied;
use crate::sim::world::{Invariant, Transition, World};

#[derive(Debug)]
pub(super) struct ServedQueues;

impl Invariant for ServedQueues {
    fn name(&self) -> &'static str {
        "a node keeps to its queues"
    }

    fn check(&mut self, transition: &Transition<'_>) -> Result<(), String> {
        let machines = transition.world.hosts()[transition.host].machines.as_ref();
        let Some(jobs) = machines.and_then(|machines| machines.jobs.as_ref()) else {
            return Ok(());
        };
        for (queue, cap) in &jobs.sharing().queues {
            let running = jobs
                .running_jobs()
                .filter(|(job, has_slot)| *has_slot && job.terms.queue == *queue)
                .count();
            if running > *cap as usize {
                return Err(format!("{running} jobs of queue {queue:?} run, {cap} may"));
            }
        }
        Ok(())
    }

    fn check_store(&mut self, world: &World, applied: &Applied) -> Result<(), String> {
        for host in world.hosts().iter().filter(|host| !host.queues.is_empty()) {
            let Some(jobs) = host.machines.as_ref().and_then(|it| it.jobs.as_ref()) else {
                continue;
            };
            for change in &applied.changes {
                let owner = change.after.as_ref().and_then(|after| after.owner.as_ref());
                if owner == Some(&host.id)
                    && let Some(terms) = world.terms_of(&change.job)
                    && !jobs.handlers().serves(terms.queue.as_ref())
                {
                    let job = change.job;
                    return Err(format!("{} holds {job}, whose queue it does not serve", host.id));
                }
            }
        }
        Ok(())
    }
}
