//! Checks that a node's crash is never counted against ("charged to") a job that ran alongside
//! another job.
//!
//! The messages of durable actors are an exception, because they always run concurrently with other
//! work. A crash with several attempts running may therefore be charged too, but only to a job or
//! message that was also running in an earlier crash.

use std::collections::{BTreeMap, BTreeSet};

use crate::id::{JobId, NodeId};
use crate::job::JobState;
use crate::sim::jobs::SimStoreCall;
use crate::sim::store::Applied;
use crate::sim::world::Invariant;
use crate::sim::world::{Transition, World};

#[derive(Debug, Default)]
pub(super) struct ChargedAlone {
    /// The jobs that each node was running at its last check.
    ran: BTreeMap<NodeId, Vec<JobId>>,
    /// The jobs and messages that were running when a lease ended.
    suspects: BTreeSet<JobId>,
}

impl Invariant for ChargedAlone {
    fn name(&self) -> &'static str {
        "a crash is charged to a job that ran alone"
    }

    fn needs_durable_commits(&self) -> bool {
        true
    }

    fn check(&mut self, transition: &Transition<'_>) -> Result<(), String> {
        let host = &transition.world.hosts()[transition.host];
        if let Some(jobs) = host.machines.as_ref().and_then(|machines| machines.jobs.as_ref()) {
            let running = jobs.runs();
            match self.ran.get_mut(&host.id) {
                Some(ran) => {
                    ran.clear();
                    ran.extend(running);
                }
                None => drop(self.ran.insert(host.id.clone(), running.collect())),
            }
        }
        Ok(())
    }

    fn check_store(&mut self, world: &World, applied: &Applied) -> Result<(), String> {
        let started = applied
            .changes
            .iter()
            .filter(|it| it.before.iter().any(|it| it.state == JobState::Running));
        for change in &applied.changes {
            let (Some(before), Some(after)) = (&change.before, &change.after) else { continue };
            let Some(node) = before.owner.as_ref().filter(|_| after.crashes > before.crashes)
            else {
                continue;
            };
            match self.suspects.contains(&change.job) {
                true if world.with_jobs().store.hosted.contains_key(&change.job) => continue,
                false if started.clone().count() > 1 => {
                    return Err(format!("{} is charged, and was not the only start", change.job));
                }
                _ => {}
            }
            let mut ran = self.ran.get(node).into_iter().flatten();
            if let Some(other) = ran.find(|job| **job != change.job) {
                return Err(format!("{} is charged, and {other} ran beside it", change.job));
            }
        }
        if matches!(applied.call, SimStoreCall::Reap(_) | SimStoreCall::Register(_)) {
            self.suspects.extend(started.map(|it| it.job));
        }
        Ok(())
    }
}
