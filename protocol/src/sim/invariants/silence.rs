//! Checks that a mesh sends no steal requests once it has been idle for a while.
//!
//! The allowed time covers the backoff after a failed steal request. When that backoff ends, a
//! thief sends its peers one more request, to register itself as their lifeline. See `jobs::steal`.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::dispatch::bounds::{ASK_TIMEOUT, STEAL_BACKOFF_MAX};
use crate::sim::host::HostIx;
use crate::sim::jobs::Output as JobsOutput;
use crate::sim::machines::Output;
use crate::sim::store::Applied;
use crate::sim::world::{Invariant, Transition, World};
use crate::time::Instant;

#[derive(Debug, Default)]
pub(super) struct IdleMeshSilent {
    last_change: Instant,
    processes: BTreeMap<HostIx, u64>,
}

/// The idle time after which no node may send a steal request.
const QUIET_AFTER: Duration =
    Duration::from_millis((STEAL_BACKOFF_MAX.as_millis() * 5 / 4 + ASK_TIMEOUT.as_millis()) as u64);

impl Invariant for IdleMeshSilent {
    fn name(&self) -> &'static str {
        "an idle mesh is silent"
    }

    fn check(&mut self, transition: &Transition<'_>) -> Result<(), String> {
        // A restart or a store outage resets the idle time. A new process sends steal requests to
        // register as a lifeline, and during an outage jobs may be waiting although the store does
        // not change.
        let process = transition.world.hosts()[transition.host].process;
        let has_restarted =
            self.processes.insert(transition.host, process).is_some_and(|it| it != process);
        if has_restarted || !transition.world.with_jobs().store.unreachable.is_empty() {
            self.last_change = transition.world.now();
        }
        let asks = |output: &Output| matches!(output, Output::Jobs(JobsOutput::Steal(..)));
        let idle = transition.world.now().saturating_since(self.last_change);
        if idle > QUIET_AFTER && transition.outputs.iter().any(asks) {
            return Err(format!("a request after {idle:?} in which no job changed"));
        }
        Ok(())
    }

    fn check_store(&mut self, world: &World, applied: &Applied) -> Result<(), String> {
        if !applied.changes.is_empty() {
            self.last_change = world.now();
        }
        Ok(())
    }
}
