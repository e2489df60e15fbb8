//! Checks that an expired job is never started, even if the store has not cancelled it yet.
//!
//! A job that first ran before its deadline may be run again at any time.

use std::collections::BTreeMap;

use crate::id::JobId;
use crate::job::JobState;
use crate::sim::store::{Applied, RowChange};
use crate::sim::world::Invariant;
use crate::sim::world::World;
use crate::store::clock::DueTime;

#[derive(Debug, Default)]
pub(super) struct ExpiredJobs {
    /// The expiry time of each job that has never started.
    unstarted: BTreeMap<JobId, DueTime>,
}

impl Invariant for ExpiredJobs {
    fn name(&self) -> &'static str {
        "what has expired is not started"
    }

    fn needs_durable_commits(&self) -> bool {
        true
    }

    fn check_store(&mut self, world: &World, applied: &Applied) -> Result<(), String> {
        let now = world.store_time();
        for spec in applied.inserted() {
            let Some(expires) = spec.terms.expires else { continue };
            self.unstarted.insert(spec.id, now.expiry(expires));
        }
        for RowChange { job, after, .. } in &applied.changes {
            let is_started = after.as_ref().is_some_and(|after| after.state == JobState::Running);
            let expires = if is_started { self.unstarted.remove(job) } else { None };
            if expires.is_some_and(|expires| now.until(expires) == 0) {
                return Err(format!("{job} has expired, and is started"));
            }
        }
        Ok(())
    }
}
