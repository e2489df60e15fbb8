//! Checks that jobs with the same serial key start in insertion order, each after the previous one
//! has finished. The exception is the message of a durable actor's fired timer, which goes ahead of
//! the others. `timers.rs` checks the order of those messages.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::id::{JobId, Tenant};
use crate::job::JobState;
use crate::job::encoding::TimerOrigin;
use crate::sim::store::Applied;
use crate::sim::world::Invariant;
use crate::sim::world::World;

#[derive(Debug, Default)]
pub(super) struct SerialJobs {
    /// The jobs of each serial key, in insertion order.
    jobs: BTreeMap<(Tenant, Arc<str>), Vec<JobId>>,
}

impl Invariant for SerialJobs {
    fn name(&self) -> &'static str {
        "jobs of one serial key run one after another"
    }

    fn needs_durable_commits(&self) -> bool {
        true
    }

    fn retried(&mut self, job: JobId) {
        self.jobs.values_mut().for_each(|jobs| jobs.retain(|it| *it != job));
    }

    fn check_store(&mut self, world: &World, applied: &Applied) -> Result<(), String> {
        for spec in applied.inserted() {
            let Some(key) = &spec.terms.serial else { continue };
            let key = (spec.tenant.clone(), key.clone());
            let jobs = self.jobs.entry(key).or_default();
            jobs.insert(
                if TimerOrigin::Fired.matches(&spec.origin) { 0 } else { jobs.len() },
                spec.id,
            );
        }
        for change in &applied.changes {
            // In an actor's turn, the messages after the first go straight to `Succeeded`, without
            // being stored as `Running`.
            let may_follow = change.before.is_some() && !applied.call.turns().is_empty();
            let starts = |of: &crate::store::ClaimStatus| {
                of.state == JobState::Running || (may_follow && of.state == JobState::Succeeded)
            };
            let jobs = self.jobs.values().find(|jobs| jobs.contains(&change.job));
            let Some(jobs) = jobs.filter(|_| change.after.as_ref().is_some_and(starts)) else {
                continue;
            };
            let ahead = jobs.iter().take_while(|job| **job != change.job);
            let is_live =
                |job: &&JobId| world.status_of(job).is_some_and(|status| !status.state.is_final());
            if let Some(first) = ahead.copied().find(|job| is_live(&job)) {
                return Err(format!("{} is started before {first} has ended", change.job));
            }
        }
        Ok(())
    }
}
