//! Checks that at most one unfinished job has a given tenant, handler and unique key.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::id::{HandlerName, JobId, Tenant};
use crate::sim::store::Applied;
use crate::sim::world::Invariant;
use crate::sim::world::World;

#[derive(Debug, Default)]
pub(super) struct UniqueJobs {
    /// The most recently inserted job of each unique key. All earlier jobs have finished
    /// permanently.
    newest: BTreeMap<(HandlerName, Tenant, Arc<str>), JobId>,
}

impl Invariant for UniqueJobs {
    fn name(&self) -> &'static str {
        "a unique key has one job"
    }

    fn needs_durable_commits(&self) -> bool {
        true
    }

    fn check_store(&mut self, world: &World, applied: &Applied) -> Result<(), String> {
        for spec in applied.inserted() {
            let Some(key) = &spec.terms.unique else { continue };
            let is_live =
                |job: &JobId| world.status_of(job).is_some_and(|status| !status.state.is_final());
            let (job, handler) = (spec.id, spec.handler.clone());
            let key = (handler, spec.tenant.clone(), key.clone());
            if let Some(other) = self.newest.insert(key, job).filter(is_live) {
                return Err(format!("{job} is inserted, and {other} has its unique key"));
            }
        }
        Ok(())
    }
}
