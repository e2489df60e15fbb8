//! Checks that a job has at most one owner. Each fencing token is issued to one generation of one
//! node, and that node's lease is valid at the time. A job has an owner if and only if the job is
//! claimed or running.
//!
//! See invariant 1 in `ARCHITECTURE.md`.

use std::collections::BTreeMap;

use crate::id::{FencingToken, JobId, NodeId, Owner};
use crate::job::JobState;
use crate::sim::store::{Applied, RowChange};
use crate::sim::world::Invariant;
use crate::sim::world::World;
use crate::store::LeaseRow;

#[derive(Debug, Default)]
pub(super) struct OneOwner {
    given: BTreeMap<(JobId, FencingToken), Owner>,
}

impl Invariant for OneOwner {
    fn name(&self) -> &'static str {
        "a job has one owner"
    }

    fn check_store(&mut self, _: &World, applied: &Applied) -> Result<(), String> {
        for RowChange { job, before: _, after } in &applied.changes {
            let Some(after) = after else { continue };
            let held = matches!(after.state, JobState::Claimed | JobState::Running);
            if held != after.owner.is_some() {
                return Err(format!("{job} is {:?} and held by {:?}", after.state, after.owner));
            }
            let Some(node) = &after.owner else { continue };
            let owner = generation_of(&applied.leases, node)
                .ok_or_else(|| format!("{job} is given to {node}, which has no lease"))?;
            let given = self.given.entry((*job, after.token)).or_insert_with(|| owner.clone());
            if *given != owner {
                return Err(format!("{job} has {given:?} and {owner:?} by {:?}", after.token));
            }
        }
        Ok(())
    }
}

fn generation_of(leases: &[LeaseRow], node: &NodeId) -> Option<Owner> {
    leases.iter().find(|lease| lease.owner.node == *node).map(|lease| lease.owner.clone())
}
