//! Checks that job queues stay bounded. An executor holds at most one job per credit that it has
//! granted. It runs at most one job per slot, not counting jobs stalled on a blocked arbiter.
//!
//! See `jobs::credit`, `jobs::executor` and invariant 5 in `ARCHITECTURE.md`.

use crate::bounds::JOBS_AHEAD_MAX;
use crate::sim::world::{Invariant, Transition};

#[derive(Debug)]
pub(super) struct JobsBounded;

impl Invariant for JobsBounded {
    fn name(&self) -> &'static str {
        "queues of jobs stay bounded"
    }

    fn check(&mut self, transition: &Transition<'_>) -> Result<(), String> {
        let host = &transition.world.hosts()[transition.host];
        let Some(jobs) = host.machines.as_ref().and_then(|machines| machines.jobs.as_ref()) else {
            return Ok(());
        };
        let slots = jobs.executor.slots();
        let (beside, granted) = (jobs.stalled(), jobs.executor.granted());
        for (what, size, bound) in [
            ("handlers that run", jobs.running(), slots + beside),
            ("jobs in hand", jobs.executor.in_hand(), granted + jobs.executor.held_up()),
            ("credits", granted, slots + slots.max(JOBS_AHEAD_MAX)),
        ] {
            if size > bound {
                return Err(format!("{what}: {size}, the bound is {bound}"));
            }
        }
        Ok(())
    }
}
