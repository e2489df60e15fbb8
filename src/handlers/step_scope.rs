//! Tracks the step of a flow from which a future is polled.

use std::fmt::Display;
use std::sync::Arc;

use tokio::task::futures::TaskLocalFuture;

use super::context::JobContext;
use super::error::JobError;

tokio::task_local!(static SCOPE: StepScope);

/// The step whose work is being polled.
#[derive(Clone)]
pub(crate) struct StepScope {
    /// Identifies the attempt by the address of its journal, because a step may call another
    /// handler with a test context.
    attempt: usize,
    pub(super) step: Arc<str>,
    /// Whether the step commits its own result, in a transaction of the application.
    pub(crate) commits_itself: bool,
}

impl StepScope {
    pub(crate) fn new(cx: &JobContext, step: &str) -> Self {
        Self { attempt: Arc::as_ptr(&cx.0.steps).addr(), step: step.into(), commits_itself: false }
    }

    /// Returns the caller's scope, or `None` if the caller is not in a step of this attempt.
    pub(super) fn current(cx: &JobContext) -> Option<Self> {
        SCOPE.try_with(Self::clone).ok().filter(|it| it.attempt == Arc::as_ptr(&cx.0.steps).addr())
    }

    pub(crate) fn enter<F: Future>(self, work: F) -> TaskLocalFuture<Self, F> {
        SCOPE.scope(self, work)
    }
}

/// Records and returns a flow's mistake. The flow halts, whatever the caller does with the error.
pub(crate) fn refusal(cx: &JobContext, mistake: impl Display) -> JobError {
    let (mistake, scope) = (mistake.to_string(), StepScope::current(cx));
    if let Some(mut flow) = cx.0.steps.get() {
        flow.journal.refuse(scope.as_ref().map(|it| &*it.step), mistake.clone());
    }
    JobError::permanent(mistake)
}
