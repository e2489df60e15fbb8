//! Tracks whether the current task runs a handler or a singleton. A drain waits for both kinds of
//! task.

use std::sync::Arc;

use meshwork_protocol::job::ClaimedJob;

tokio::task_local! {
    /// The attempt that is being polled, or `None` for a singleton.
    pub static WORK: Option<Arc<ClaimedJob>>;
}

/// Returns the attempt whose handler is being polled.
pub fn current_job() -> Option<Arc<ClaimedJob>> {
    WORK.try_with(Clone::clone).ok().flatten()
}

/// Returns `true` inside a handler or a singleton. meshwork catches and reports the panics there.
pub fn is_in_handler() -> bool {
    WORK.try_with(|_| ()).is_ok()
}
