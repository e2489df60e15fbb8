//! What an attempt does about encrypted payloads, apart from its requests to the store.

use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use meshwork_actors::jobs::runner::Attempt;
use meshwork_actors::runtime::clock::Clock;
use meshwork_actors::runtime::throttle::Throttle;
use meshwork_protocol::envelope::Locked;
use meshwork_protocol::job::AttemptEnd;

static WARNINGS: Mutex<Throttle> = Mutex::new(Throttle::new(Duration::from_secs(60)));

/// Returns the outcome that moves a job to the next node, because this one cannot decrypt one of its
/// payloads. The attempt does not count, and there is no limit to how long the job waits.
pub(crate) fn leave_to_others(attempt: &Attempt, locked: &impl ToString) -> AttemptEnd {
    let error = locked.to_string();
    let admitted = WARNINGS.lock().unwrap_or_else(PoisonError::into_inner).admit(Clock.now());
    if let Some(untold) = admitted {
        tracing::warn!(
            error,
            untold,
            runbook = "docs/runbook/jobs.md#cannot-decrypt",
            "failed to decrypt a job's payload; leaving the job to other nodes",
        );
    }
    AttemptEnd::NotStarted { error, delay: Locked::delay(attempt.job.token), kind: None }
}

/// Returns the outcome of an attempt whose arguments are still encrypted.
pub(crate) fn without_arguments(attempt: &Attempt) -> Option<AttemptEnd> {
    Locked::find(&attempt.job.spec.arguments).map(|locked| leave_to_others(attempt, &locked))
}

/// Returns `end`, unless the handler has failed after it met a payload that it could not read.
///
/// The handler has begun, so a job that runs only once keeps its failure. A flow only replays.
pub(crate) fn unless_locked(attempt: &Attempt, is_flow: bool, end: AttemptEnd) -> AttemptEnd {
    let Some(locked) = attempt.steps.locked.get() else { return end };
    let job = &attempt.job.spec;
    let may_repeat = if is_flow { !job.terms.at_most_once } else { !job.runs_once() };
    match end {
        AttemptEnd::Retry { .. } | AttemptEnd::Permanent(_) | AttemptEnd::Panicked { .. }
            if may_repeat =>
        {
            leave_to_others(attempt, locked)
        }
        end => end,
    }
}

/// Returns the stored form of a result that a transaction commits, past the node's store handle.
#[cfg(feature = "postgres-no-provider")]
pub(crate) fn for_transaction(
    attempt: &Attempt,
    kind: meshwork_protocol::envelope::PayloadKind,
) -> impl Fn(&str) -> String + use<> {
    use meshwork_actors::platform::entropy::random_salt;

    let node = attempt.extensions.get::<super::enqueuer::Enqueuer>();
    let keys = node.and_then(|node| node.payload_keys.clone());
    let tenant = attempt.job.spec.tenant.clone();
    move |json| match &keys {
        Some(keys) => keys.encrypt(kind, Some(&tenant), &random_salt(), json.as_bytes()),
        None => json.into(),
    }
}
