//! Checks that a flow that succeeds passes its unread signals to a successor. This applies only if
//! the flow has received a signal, and only to signals that can start a successor.

use crate::sim::store::Applied;
use crate::sim::world::{Invariant, World};

#[derive(Debug)]
pub(super) struct SignalsPassed;

impl Invariant for SignalsPassed {
    fn name(&self) -> &'static str {
        "unread signals pass to a successor"
    }

    fn check_store(&mut self, world: &World, applied: &Applied) -> Result<(), String> {
        let table = &world.with_jobs().store.table;
        match applied.changes.iter().find(|it| table.has_stranded_signal(&it.job)) {
            Some(change) => Err(format!("{} has succeeded with a signal to pass on", change.job)),
            None => Ok(()),
        }
    }
}
