//! Callbacks that run before and after each job attempt, for tracing and metrics.

use std::time::Duration;

use meshwork_actors::jobs::hooks::{AttemptResult, Hook};
use meshwork_actors::jobs::runner::Attempt;

use super::context::JobContext;

/// Callbacks that a node runs before and after each job attempt, for tracing and metrics.
///
/// Register a hook with [`MeshBuilder::hook`](crate::MeshBuilder::hook). The callbacks run synchronously
/// on the handler's thread, so keep them short. They run inside the `tracing` span named `attempt`,
/// which lets `before` set that span's parent from [`JobContext::trace_context`]. A panic in a callback
/// is logged and affects neither the attempt nor the node.
///
/// # Examples
///
/// ```
/// use std::time::Duration;
///
/// use meshwork::handlers::{AttemptHook, AttemptResult};
/// use meshwork::JobContext;
///
/// /// Logs each attempt. A real hook might update a gauge and a histogram instead.
/// struct Measured;
///
/// impl AttemptHook for Measured {
///     fn before(&self, cx: &JobContext) {
///         eprintln!("{} started after waiting {:?}", cx.handler(), cx.waited());
///     }
///
///     fn after(&self, cx: &JobContext, result: AttemptResult<'_>, ran: Duration) {
///         eprintln!("{}: {} after {ran:?}", cx.handler(), result.name());
///     }
/// }
///
/// let node = meshwork::Mesh::builder("worker-1").hook(Measured);
/// ```
pub trait AttemptHook: Send + Sync + 'static {
    /// Runs when an attempt starts, just before the handler is called.
    fn before(&self, cx: &JobContext) {
        let _ = cx;
    }

    /// Runs when an attempt finishes. `ran` is the time since the attempt started.
    ///
    /// This is called exactly once for each started attempt, even if the handler was aborted. It runs
    /// before the result is persisted, and the store may still reject that result.
    fn after(&self, cx: &JobContext, result: AttemptResult<'_>, ran: Duration) {
        let _ = (cx, result, ran);
    }
}

/// Adapts a user's [`AttemptHook`] to the trait that the node's actors call.
pub(crate) struct UserHook<H>(pub(crate) H);

impl<H: AttemptHook> Hook for UserHook<H> {
    fn before(&self, attempt: &Attempt) {
        self.0.before(&JobContext(attempt.clone()));
    }

    fn after(&self, attempt: &Attempt, result: AttemptResult<'_>, ran: Duration) {
        self.0.after(&JobContext(attempt.clone()), result, ran);
    }
}
