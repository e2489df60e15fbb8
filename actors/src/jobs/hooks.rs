//! Hooks that are called when an attempt starts and finishes, for tracing and metrics.
//!
//! A hook that panics affects neither the attempt nor the node.

use std::sync::Arc;
use std::time::Duration;

use meshwork_protocol::job::Postponement;
use meshwork_protocol::job::{AttemptEnd, CONTINUING};
use meshwork_protocol::time::Instant;

use crate::jobs::runner::Attempt;
use crate::runtime::clock::Clock;
use crate::runtime::guard::guarded;

/// The result of one attempt of a job, as seen by the node that ran it.
///
/// This is not the job's final outcome: after a failed attempt, the job may be retried.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum AttemptResult<'a> {
    /// The handler returned successfully.
    Succeeded,
    /// The handler returned a retryable error. Contains the error message.
    Failed(&'a str),
    /// The handler returned a permanent error, or the arguments could not be deserialized. Contains
    /// the error message.
    FailedForGood(&'a str),
    /// The handler postponed the job, which will run again later. Contains the reason.
    Snoozed(&'a str),
    /// The handler panicked. Contains the panic message.
    Panicked(&'a str),
    /// The handler exceeded its timeout and was dropped.
    TimedOut,
    /// The job was cancelled, and its handler was dropped.
    Cancelled,
    /// The handler was aborted because its node lost its lease or is stopping.
    #[doc(alias = "Aborted")]
    CutOff,
}

impl<'a> AttemptResult<'a> {
    /// Converts the result of an attempt. `None` means that the attempt was aborted.
    pub(crate) fn of(end: Option<&'a AttemptEnd>) -> Self {
        match end {
            Some(AttemptEnd::Succeeded(_) | AttemptEnd::Recorded(_) | AttemptEnd::Led { .. }) => {
                Self::Succeeded
            }
            Some(AttemptEnd::Retry { error, .. }) => Self::Failed(error),
            Some(AttemptEnd::NotStarted {
                error, kind: Some(Postponement::StepBackoff), ..
            }) => Self::Failed(error),
            Some(
                AttemptEnd::Permanent(error)
                | AttemptEnd::BadArguments(error)
                | AttemptEnd::Halted(error),
            ) => Self::FailedForGood(error),
            Some(
                AttemptEnd::Snoozed { reason, .. } | AttemptEnd::NotStarted { error: reason, .. },
            ) => Self::Snoozed(reason),
            Some(AttemptEnd::Continued) => Self::Snoozed(CONTINUING),
            Some(AttemptEnd::Panicked { message: text, .. }) => Self::Panicked(text),
            Some(AttemptEnd::TimedOut { .. }) => Self::TimedOut,
            Some(AttemptEnd::Cancelled) => Self::Cancelled,
            Some(AttemptEnd::Renewed(end)) => Self::of(Some(end)),
            _ => Self::CutOff,
        }
    }

    /// Returns the error message if the attempt failed, panicked or timed out.
    pub const fn error(self) -> Option<&'a str> {
        match self {
            Self::Failed(error) | Self::FailedForGood(error) | Self::Panicked(error) => Some(error),
            Self::TimedOut => Some(self.name()),
            Self::Succeeded | Self::Snoozed(_) | Self::Cancelled | Self::CutOff => None,
        }
    }

    /// Returns a short lowercase name for the variant, such as `timed out`, for use as a metric
    /// label.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Succeeded => "succeeded",
            Self::Failed(_) => "failed",
            Self::FailedForGood(_) => "failed for good",
            Self::Snoozed(_) => "snoozed",
            Self::Panicked(_) => "panicked",
            Self::TimedOut => "timed out",
            Self::Cancelled => "cancelled",
            Self::CutOff => "cut off",
        }
    }
}

/// Callbacks around each attempt. They run on the handler's arbiter, inside its span.
pub trait Hook: Send + Sync {
    /// Called when the attempt starts.
    fn before(&self, attempt: &Attempt);
    /// Called when the attempt has finished, after running for `ran`.
    fn after(&self, attempt: &Attempt, result: AttemptResult<'_>, ran: Duration);
}

/// The hooks of a node.
pub type Hooks = Arc<[Box<dyn Hook>]>;

/// A guard for an attempt whose `before` hooks have run. It calls the `after` hooks even if it is
/// dropped.
pub(super) struct HookGuard {
    hooks: Hooks,
    attempt: Attempt,
    since: Instant,
    has_ended: bool,
}

/// Runs an attempt between the `before` and `after` hooks. Used for attempts that are not started
/// by a shard.
pub async fn hooked(
    hooks: &Hooks,
    attempt: Attempt,
    run: impl Future<Output = AttemptEnd>,
) -> AttemptEnd {
    let hooked = HookGuard::begin(hooks.clone(), attempt);
    let end = run.await;
    hooked.end(AttemptResult::of(Some(&end)));
    end
}

impl HookGuard {
    pub(super) fn begin(hooks: Hooks, attempt: Attempt) -> Self {
        for hook in hooks.iter() {
            call(&attempt, || hook.before(&attempt));
        }
        Self { hooks, attempt, since: Clock.now(), has_ended: false }
    }

    pub(super) fn end(mut self, result: AttemptResult<'_>) {
        self.call_after_hooks(result);
    }

    /// Calls the `after` hooks in reverse order, so that the hooks nest.
    fn call_after_hooks(&mut self, result: AttemptResult<'_>) {
        self.has_ended = true;
        let ran = Clock.now().saturating_since(self.since);
        for hook in self.hooks.iter().rev() {
            call(&self.attempt, || hook.after(&self.attempt, result, ran));
        }
    }
}

impl Drop for HookGuard {
    fn drop(&mut self) {
        if !self.has_ended {
            self.call_after_hooks(AttemptResult::CutOff);
        }
    }
}

fn call(attempt: &Attempt, hook: impl FnOnce()) {
    if let Err(panic) = guarded(hook) {
        tracing::error!(
            panic,
            job = %attempt.job.spec.id,
            runbook = "docs/runbook/jobs.md#panic",
            "an attempt hook panicked; the job is not affected",
        );
    }
}
