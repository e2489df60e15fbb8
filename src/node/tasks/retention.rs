//! Deletes finished jobs from the store when their retention period is over.
//!
//! Only the node that owns the retention key on the hash ring does this. It drives [`Pruner`],
//! which deletes at most 512 jobs per request and normally uses a third of the store's time. After
//! each step it lets the store return the freed disk space, at the same pace, unless it is behind.

use std::collections::HashSet;
use std::time::Duration;

use meshwork_actors::runtime::clock::Clock;
use meshwork_actors::store::messages::AskStore;
use meshwork_protocol::id::NodeId;
use meshwork_protocol::store::retention::{PRUNE_KEY, Pruner, Retention};
use meshwork_protocol::store::retention_rules::RetentionRule;
use meshwork_protocol::store::{Prune, Shrink, StoreError, StoreResult};
use tokio::sync::watch;

use crate::node::config::store::Store;
use crate::wiring::node::RetentionRecipients;

/// Time from a node's start to the first look: others come first.
const FIRST_AFTER: Duration = Duration::from_secs(1);

/// Returns the pruner of a node that starts now.
pub(crate) fn pruner(retention: Retention, rules: Vec<RetentionRule>, store: &Store) -> Pruner {
    Pruner::new(retention, rules, Clock.now() + FIRST_AFTER).begins_small(store.is_sqlite())
}

/// Runs until the store has stopped, or nothing is ever removed.
pub(crate) async fn prune(
    pruner: watch::Sender<Pruner>,
    me: NodeId,
    recipients: RetentionRecipients,
) {
    loop {
        let Some((step, at)) = pruner.borrow().step() else { return };
        actix_rt::time::sleep(at.saturating_since(Clock.now())).await;
        if recipients.ring.load().owner_of(PRUNE_KEY) != Some(&me) {
            pruner.send_modify(|it| it.end_round(Clock.now()));
            continue;
        }
        match run_step(step, &pruner, &recipients).await {
            Ok(()) => {}
            Err(StoreError::Stopped | StoreError::Gone(_)) => return,
            Err(error) => {
                tracing::warn!(
                    %error,
                    runbook = "docs/RUNBOOK.md#store-fails",
                    "failed to delete jobs past their retention period; will retry",
                );
                pruner.send_modify(|it| it.failed(Clock.now()));
            }
        }
    }
}

/// Deletes one batch of jobs and frees their space.
async fn run_step(
    step: Prune,
    pruner: &watch::Sender<Pruner>,
    recipients: &RetentionRecipients,
) -> StoreResult<()> {
    let (mut began, mut jobs, sweep) = (Clock.now(), 0, pruner.borrow().sweep());
    let listed = if let Some(sweep) = sweep {
        let listed = recipients.list.call(sweep).await?;
        let (requests, mut spared) = (pruner.borrow().expired(&listed), Vec::new());
        for request in requests {
            let deleted: HashSet<_> =
                recipients.delete.call(request.clone()).await?.into_iter().collect();
            spared.extend(request.jobs.into_iter().filter(|job| !deleted.contains(job)));
            jobs += deleted.len();
        }
        Some((listed, spared))
    } else {
        jobs = recipients.prune.call(step).await?;
        None
    };
    if jobs > 0 {
        tracing::debug!(jobs, state = %step.state, "deleted old finished jobs");
    }
    let may_shrink = || pruner.borrow().may_shrink(Clock.now());
    while may_shrink() && recipients.shrink.call(Shrink).await? {
        actix_rt::time::sleep(Pruner::pause_after(Clock.now().saturating_since(began))).await;
        began = Clock.now();
    }
    let took = Clock.now().saturating_since(began);
    pruner.send_modify(|it| match listed {
        Some((listed, spared)) => it.swept(&listed, spared, took, Clock.now()),
        None => it.removed(jobs, took, Clock.now()),
    });
    Ok(())
}
