//! Deletes finished jobs from the store when their retention period is over.
//!
//! Only the node that owns the retention key on the hash ring does this. It drives [`Pruner`],
//! which deletes at most 512 jobs per step and uses at most a third of the store's time. After
//! each step it lets the store return the freed disk space, at the same pace.

use std::time::Duration;

use meshwork_actors::runtime::clock::Clock;
use meshwork_actors::store::messages::AskStore;
use meshwork_protocol::id::NodeId;
use meshwork_protocol::store::limits::PRUNE_EVERY;
use meshwork_protocol::store::retention::{PRUNE_KEY, Pruner, Retention};
use meshwork_protocol::store::{Prune, Shrink, StoreError, StoreResult};

use crate::wiring::node::RetentionRecipients;

/// Time from a node's start to the first look: others come first.
const FIRST_AFTER: Duration = Duration::from_secs(1);

/// Runs until the store has stopped, or nothing is ever removed.
pub(crate) async fn prune(retention: Retention, me: NodeId, recipients: RetentionRecipients) {
    let mut pruner = Pruner::new(retention);
    let mut pause = FIRST_AFTER;
    while let Some(step) = pruner.step() {
        actix_rt::time::sleep(pause).await;
        if recipients.ring.load().owner_of(PRUNE_KEY) != Some(&me) {
            pause = PRUNE_EVERY;
            continue;
        }
        pause = match run_step(&mut pruner, step, &recipients).await {
            Ok(pause) => pause,
            Err(StoreError::Stopped | StoreError::Gone(_)) => return,
            Err(error) => {
                tracing::warn!(
                    %error,
                    runbook = "docs/RUNBOOK.md#store-fails",
                    "failed to delete jobs past their retention period; will retry",
                );
                PRUNE_EVERY
            }
        };
    }
}

/// Deletes one batch of jobs and returns their space. Returns the pause before the next step.
async fn run_step(
    pruner: &mut Pruner,
    step: Prune,
    recipients: &RetentionRecipients,
) -> StoreResult<Duration> {
    let mut began = Clock.now();
    let jobs = recipients.prune.call(step).await?;
    if jobs > 0 {
        tracing::debug!(jobs, state = %step.state, "deleted old finished jobs");
    }
    while recipients.shrink.call(Shrink).await? {
        actix_rt::time::sleep(Pruner::pause_after(Clock.now().saturating_since(began))).await;
        began = Clock.now();
    }
    Ok(pruner.removed(jobs, Clock.now().saturating_since(began)))
}
