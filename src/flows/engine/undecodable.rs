//! Hands a job to other nodes if this node cannot decode it. Those nodes may run another version of
//! the job's handler.
//!
//! The first attempt that fails to decode the job stores a deadline as a step. Until that deadline,
//! such attempts are not counted, and the job moves on to the next node.

use std::time::Duration;

use meshwork_actors::store::messages::StoreHandle;
use meshwork_protocol::flow::undecodable::{
    Undecodable, undecodable_delay, undecodable_step, undecodable_timeout,
};
use meshwork_protocol::job::AttemptEnd;
use meshwork_protocol::store::flows::mailbox::MailSource;
use meshwork_protocol::store::flows::signals::PeekSignals;
use meshwork_protocol::store::{Leases, ReadSteps, SaveStep, StepValue, StoreResult};
use serde_json::value::RawValue;

use super::state::{flow, is_under_test};
use crate::handlers::context::JobContext;
use crate::handlers::store::{NodeFlows, StepStore};

/// Returns the outcome that moves the job to the next node, or `None` if no other node is likely to
/// run it. `malformed` has the mailbox sources of the signals that did not decode.
pub(super) async fn pass_on(
    cx: &JobContext,
    malformed: &[MailSource],
    error: &str,
) -> Option<AttemptEnd> {
    let job = &cx.0.job;
    let may_move = !job.spec.terms.at_most_once && !is_under_test(cx);
    let store = cx.0.extensions.get::<StepStore>().filter(|_| may_move)?;
    let StepStore::Node(store) = &*store else { return None };
    let what = if malformed.is_empty() {
        Undecodable::Job
    } else if has_correction(cx, store, malformed).await {
        Undecodable::FollowedSignal
    } else {
        Undecodable::Signal
    };
    let timeout = undecodable_timeout(&job.spec, what);
    // If the store fails, assume that the full timeout remains.
    let left = time_left(cx, store, what, timeout).await.unwrap_or(timeout);
    let delay = undecodable_delay(what, timeout, left)?;
    let (minutes, node) = (left.as_secs().div_ceil(60), "another node may run the job within");
    Some(AttemptEnd::NotStarted {
        error: format!("{error} ({node} {minutes} min)"),
        delay,
        kind: None,
    })
}

/// Returns `true` if a rejected signal from one of these sources is followed by an unread signal
/// that decodes.
async fn has_correction(cx: &JobContext, store: &StoreHandle, malformed: &[MailSource]) -> bool {
    for source in malformed {
        let check = flow(cx).rejected.iter().rfind(|it| it.0 == *source).map(|it| it.1);
        let Some(check) = check else { continue };
        let peek = PeekSignals { job: cx.id(), source: source.clone() };
        let unread = store.call(peek).await.unwrap_or_default();
        let mut values = unread.iter().filter_map(|it| serde_json::from_str::<&RawValue>(it).ok());
        if values.any(|value| check(&[value]).is_ok()) {
            return true;
        }
    }
    false
}

async fn time_left(
    cx: &JobContext,
    store: &StoreHandle,
    what: Undecodable,
    timeout: Duration,
) -> StoreResult<Duration> {
    let claim = cx.0.job.claim();
    let steps = store.call(ReadSteps::all(claim.job)).await?;
    let name = undecodable_step(&steps, what);
    if let Some(deadline) = steps.iter().find(|step| *step.name == name) {
        return Ok(deadline.wakes_in.unwrap_or_default());
    }
    // A former peer may be restarting, as in a rolling deployment.
    let had_peer = cx.0.extensions.get::<NodeFlows>().is_some_and(|it| it.identity.has_had_peer());
    if !had_peer && store.call(Leases).await?.len() < 2 {
        return Ok(Duration::ZERO);
    }
    tracing::warn!(
        runbook = "docs/runbook/jobs.md#undecodable-job",
        "failed to decode a job's arguments or steps; leaving the job to other nodes",
    );
    let deadline = StepValue::SleepMs(timeout.as_secs() * 1_000);
    store.call(SaveStep::new(claim, &name, deadline)).await.map(|_| timeout)
}
