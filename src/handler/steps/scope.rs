//! Tells a step from which part of its handler it is polled.

use std::sync::Arc;

use tokio::task::futures::TaskLocalFuture;

use crate::handler::JobContext;

tokio::task_local!(static SCOPE: Scope);

/// The position of a future in its handler. The default is outside of any handler.
#[derive(Clone, Default)]
pub(super) struct Scope {
    /// The address of the attempt's journal. A handler may call another one with a test context.
    attempt: usize,
    /// The enclosing steps.
    pub(super) steps: Vec<Arc<str>>,
    /// Whether one of them is a race.
    is_racing: bool,
}

impl Scope {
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

    /// Returns the scope of the work of a step that the caller runs.
    pub(super) fn of_step(cx: &JobContext, name: &str) -> Self {
        let mut scope = Self::current(cx).unwrap_or_default();
        scope.steps.push(name.into());
        scope
    }

    /// Returns the scope of the branches of a race that the caller runs.
    pub(super) fn of_race(cx: &JobContext) -> Self {
        Self { is_racing: true, ..Self::current(cx).unwrap_or_default() }
    }

    pub(super) fn enter<F: Future>(self, work: F) -> TaskLocalFuture<Self, F> {
        SCOPE.scope(self, work)
    }
}
