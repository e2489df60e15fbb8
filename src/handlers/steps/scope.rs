//! Tracks the handler and the enclosing steps from which a future is polled.

use std::sync::Arc;

use tokio::task::futures::TaskLocalFuture;

use crate::handlers::context::JobContext;

tokio::task_local!(static SCOPE: StepScope);

/// The position of a future in its handler. The default is outside of any handler.
#[derive(Clone, Default)]
pub(super) struct StepScope {
    /// Identifies the attempt by the address of its journal, because a handler may call another
    /// handler with a test context.
    attempt: usize,
    /// The enclosing steps.
    pub(super) steps: Vec<Arc<str>>,
    /// Whether an enclosing step is a race.
    is_racing: bool,
    /// Whether an enclosing step commits its own result, in a transaction of the application.
    commits_itself: bool,
}

impl StepScope {
    pub(super) fn of_handler(cx: &JobContext) -> Self {
        Self { attempt: Arc::as_ptr(&cx.0.steps).addr(), ..Self::default() }
    }

    /// Returns the caller's scope, or `None` if the caller is not part of the attempt's handler.
    pub(super) fn current(cx: &JobContext) -> Option<Self> {
        SCOPE.try_with(Self::clone).ok().filter(|it| it.attempt == Self::of_handler(cx).attempt)
    }

    pub(super) fn is_racing(cx: &JobContext) -> bool {
        Self::current(cx).is_some_and(|scope| scope.is_racing)
    }

    /// Returns the scope for the work of the step `name`, nested in the current scope.
    pub(super) fn of_step(cx: &JobContext, name: &str) -> Self {
        let mut scope = Self::current(cx).unwrap_or_default();
        scope.steps.push(name.into());
        scope
    }

    /// Returns the scope for the branches of a race, nested in the current scope.
    pub(super) fn of_race(cx: &JobContext) -> Self {
        Self { is_racing: true, ..Self::current(cx).unwrap_or_default() }
    }

    /// Returns the scope for work that commits its own step.
    #[cfg(feature = "postgres-no-provider")]
    pub(super) fn of_own_transaction() -> Self {
        Self { commits_itself: true, ..SCOPE.try_with(Self::clone).unwrap_or_default() }
    }

    /// Returns the innermost enclosing step and `commits_itself`. This also works outside the
    /// handler's task.
    pub(super) fn innermost(cx: &JobContext) -> (Option<Arc<str>>, bool) {
        let own = SCOPE.try_with(|it| {
            let is_own = it.attempt == 0 || it.attempt == Self::of_handler(cx).attempt;
            is_own.then(|| (it.steps.last().cloned(), it.commits_itself))
        });
        own.ok().flatten().unwrap_or_default()
    }

    pub(super) fn enter<F: Future>(self, work: F) -> TaskLocalFuture<Self, F> {
        SCOPE.scope(self, work)
    }
}
