//! Leaves a job that this node cannot decode to other nodes, which may run another version of its handler.
//!
//! The first such attempt stores a deadline as a step. Until then, an attempt does not count, and the
//! job moves on to the next node.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::LocalBoxFuture;
use meshwork_actors::jobs::runner::{Attempt, Runner};
use meshwork_actors::store::messages::StoreHandle;
use meshwork_protocol::job::{AttemptEnd, Claim};
use meshwork_protocol::jobs::steps::{undecodable_delay, undecodable_patience, undecodable_step};
use meshwork_protocol::store::{Leases, ReadSteps, SaveStep, StepValue, StoreResult};

use super::running::lock;
use super::store::{StepStore, UnderTest};

/// The outermost layer of every handler.
pub(crate) fn layer(
    runner: Arc<dyn Runner>,
    attempt: Attempt,
) -> LocalBoxFuture<'static, AttemptEnd> {
    let (job, steps) = (attempt.job.clone(), attempt.steps.clone());
    let extensions = attempt.extensions.clone();
    Box::pin(async move {
        let end = runner.run(attempt).await;
        let error = match &end {
            AttemptEnd::BadArguments(error) => format!("failed to decode the arguments: {error}"),
            AttemptEnd::Permanent(error)
                if steps.get().is_some_and(|it| lock(it).is_undecodable) =>
            {
                error.clone()
            }
            _ => return end,
        };
        let may_move = !job.spec.terms.at_most_once && extensions.get::<UnderTest>().is_none();
        let store = extensions.get::<StepStore>().filter(|_| may_move);
        let Some(StepStore::Node(store)) = store.as_deref() else { return end };
        let patience = undecodable_patience(&job.spec);
        // If the store fails, the job gets the benefit of the doubt.
        let left = Box::pin(time_left(store, job.claim(), patience)).await.unwrap_or(patience);
        let Some(delay) = undecodable_delay(patience, left) else { return end };
        let (minutes, node) = (left.as_secs().div_ceil(60), "another node may run the job within");
        AttemptEnd::NotStarted { error: format!("{error} ({node} {minutes} min)"), delay }
    })
}

async fn time_left(store: &StoreHandle, claim: Claim, patience: Duration) -> StoreResult<Duration> {
    let steps = store.call(ReadSteps::all(claim.job)).await?;
    let name = undecodable_step(&steps);
    if let Some(deadline) = steps.iter().find(|step| *step.name == name) {
        return Ok(deadline.wakes_in.unwrap_or_default());
    }
    if store.call(Leases).await?.len() < 2 {
        return Ok(Duration::ZERO);
    }
    tracing::warn!(
        runbook = "docs/RUNBOOK.md#undecodable-job",
        "failed to decode a job's arguments or steps; leaving the job to other nodes",
    );
    let deadline = StepValue::SleepMs(patience.as_secs() * 1_000);
    store.call(SaveStep::new(claim, &name, deadline)).await.map(|_| patience)
}
