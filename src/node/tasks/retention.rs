//! Deletes finished jobs from the store when their retention period is over.
//!
//! Only the node that owns `PRUNE_KEY` on the hash ring does this. It drives [`Pruner`], which
//! deletes at most 512 jobs per request and normally keeps the store busy a third of the time.
//! Unless pruning has fallen behind, the freed disk space is released after each batch, throttled
//! in the same way.
//!
//! The stored retention rules are read before each batch. If they have changed, the node first
//! writes its own configured periods again, because the store may have lost them. Every node also
//! rewrites its periods once a minute, which ends the short periods of nodes that have left.

use std::collections::HashSet;
use std::time::Duration;

use meshwork_actors::admin::Admin;
use meshwork_actors::runtime::clock::Clock;
use meshwork_actors::store::messages::StoreHandle;
use meshwork_protocol::id::NodeId;
use meshwork_protocol::store::jobs::retention::periods::Retention;
use meshwork_protocol::store::jobs::retention::policy::{
    DeclaredPeriods, Periods, Policy, RetentionStatus,
};
use meshwork_protocol::store::jobs::retention::{PRUNE_EVERY, PRUNE_KEY, Pruner};
use meshwork_protocol::store::{Prune, Shrink, StoreError, StoreResult};
use tokio::sync::watch;

use crate::stores::store::Store;
use crate::wiring::node::RetentionRecipients;

/// The delay from a node's start to its first pruning, which gives other work priority.
const FIRST_AFTER: Duration = Duration::from_secs(1);

/// Returns the pruner of a node that starts now.
pub(crate) fn pruner(store: &Store) -> Pruner {
    Pruner::new(Retention::default(), Vec::new(), Clock.now() + FIRST_AFTER)
        .begins_small(store.is_sqlite())
}

/// Prunes finished jobs until the store has stopped.
pub(crate) async fn prune(
    pruner: watch::Sender<Pruner>,
    me: NodeId,
    declared: DeclaredPeriods,
    store: StoreHandle,
    recipients: RetentionRecipients,
) {
    let (admin, mut reported) = (Admin::new(&store, None), Vec::new());
    let mut known: Option<Periods> = None;
    let mut declare_at = Clock.now() + FIRST_AFTER;
    loop {
        let step = pruner.borrow().step().filter(|(_, at)| *at < declare_at);
        let at = step.map_or(declare_at, |(_, at)| at);
        actix_rt::time::sleep(at.saturating_since(Clock.now())).await;
        if step.is_some() && recipients.ring.load().owner_of(PRUNE_KEY) != Some(&me) {
            pruner.send_modify(|it| it.end_round(Clock.now()));
            continue;
        }
        let work = async {
            if let Some((step, _)) = step {
                let stored = Some(admin.retention_periods().await?);
                if stored == known {
                    return run_step(step, &pruner, &recipients).await;
                }
            }
            declare_at = Clock.now() + PRUNE_EVERY;
            let policy = admin.declare_retention(&me, &declared).await?;
            reported = report_disagreements(&policy, &me, &reported);
            let periods = policy.periods();
            if known.as_ref() != Some(&periods) {
                if known.is_some() || periods != Periods::default() {
                    tracing::info!(
                        "following the stored retention rules, which `meshwork retention` lists"
                    );
                }
                known = Some(periods.clone());
                pruner.send_modify(|it| it.restart(periods.others, periods.rules, Clock.now()));
            }
            Ok(())
        };
        match work.await {
            Ok(()) => {}
            Err(StoreError::Stopped | StoreError::Gone(_)) => return,
            Err(error) => {
                tracing::warn!(
                    %error,
                    runbook = "docs/runbook/stores.md#store-fails",
                    "failed to delete jobs past their retention period; will retry",
                );
                if step.is_some() {
                    pruner.send_modify(|it| it.failed(Clock.now()));
                }
            }
        }
    }
}

/// Returns the rules on which this node disagrees with another, and logs those that are not yet `reported`.
fn report_disagreements(
    policy: &Policy,
    me: &NodeId,
    reported: &[RetentionStatus],
) -> Vec<RetentionStatus> {
    let mut rules = policy.list();
    rules.retain(|rule| rule.is_default && rule.disagreement.contains_key(me));
    for rule in rules.iter().filter(|rule| reported.iter().all(|it| it.selector != rule.selector)) {
        tracing::warn!(
            rule = rule.selector,
            periods_ms = %serde_json::json!(rule.disagreement),
            runbook = "docs/runbook/stores.md#retention-differs",
            "nodes disagree about a retention period; the longest applies",
        );
    }
    rules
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
