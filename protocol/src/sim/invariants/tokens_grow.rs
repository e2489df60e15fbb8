//! Checks that a job's fencing token never decreases, that it increases at every change of owner,
//! and that a finished job does not change.
//!
//! See invariant 1 in `ARCHITECTURE.md`.

use crate::job::JobState;
use crate::sim::store::{Applied, RowChange};
use crate::sim::world::Invariant;
use crate::sim::world::World;
use crate::store::ClaimStatus;

#[derive(Debug)]
pub(super) struct TokensGrow;

impl Invariant for TokensGrow {
    fn name(&self) -> &'static str {
        "tokens only grow"
    }

    fn check_store(&mut self, _: &World, applied: &Applied) -> Result<(), String> {
        for RowChange { job, before, after } in &applied.changes {
            let (Some(before), Some(after)) = (before, after) else { continue };
            let changes_hands = after.owner.is_some() && before.owner != after.owner;
            if after.token < before.token || (changes_hands && after.token == before.token) {
                return Err(format!("{job} went from {before:?} to {after:?}"));
            }
            // The only exception: a dead or cancelled debounced job may change once, to record the newer job
            // that has replaced it. `DebouncedJobs` checks the timing of that change, and which job
            // is recorded.
            let is_only_replaced = matches!(before.state, JobState::Dead | JobState::Cancelled)
                && before.replaced_by.is_none()
                && *after == ClaimStatus { replaced_by: after.replaced_by, ..before.clone() };
            if before.state.is_final() && !is_only_replaced {
                return Err(format!("{job} was {before:?}, and is {after:?}"));
            }
        }
        Ok(())
    }
}
