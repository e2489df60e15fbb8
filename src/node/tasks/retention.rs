//! Deletes finished jobs from the store when their retention period is over.
//!
//! Only the node that owns the retention key on the hash ring does this. It drives [`Pruner`],
//! which deletes at most 512 jobs per step and uses at most a third of the store's time.

use std::time::Duration;

use meshwork_actors::runtime::clock::Clock;
use meshwork_actors::store::messages::AskStore;
use meshwork_protocol::id::NodeId;
use meshwork_protocol::store::StoreError;
use meshwork_protocol::store::limits::PRUNE_EVERY;
use meshwork_protocol::store::retention::{PRUNE_KEY, Pruner, Retention};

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
        let began = Clock.now();
        pause = match recipients.prune.call(step).await {
            Ok(jobs) => {
                if jobs > 0 {
                    tracing::debug!(jobs, state = %step.state, "deleted old finished jobs");
                }
                pruner.removed(jobs, Clock.now().saturating_since(began))
            }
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
