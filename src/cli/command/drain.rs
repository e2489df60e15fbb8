//! Notifies a node's commands that the node's drain is over.

use std::sync::atomic::{AtomicBool, Ordering};

use meshwork_protocol::job::encoding::phrases::COMMAND_STOPPED;
use tokio::sync::watch;

/// The state that a node's shutdown shares with the attempts and the workers.
#[derive(Default)]
pub(super) struct CommandDrain {
    is_over: watch::Sender<bool>,
    has_stopped_any: AtomicBool,
}

impl CommandDrain {
    /// Ends the drain, because all jobs have finished or its limit has passed.
    pub(super) fn end(&self) {
        self.is_over.send_replace(true);
    }

    /// Waits until the drain is over.
    pub(super) async fn ended(&self) {
        _ = self.is_over.subscribe().wait_for(|is_over| *is_over).await;
    }

    /// Waits until the drain is over, and records that it has interrupted an attempt.
    pub(super) async fn interruption(&self) {
        self.ended().await;
        self.has_stopped_any.store(true, Ordering::Relaxed);
    }

    pub(super) fn has_stopped_any(&self) -> bool {
        self.has_stopped_any.load(Ordering::Relaxed)
    }
}

/// Returns the error message of an attempt that the drain has interrupted.
pub(super) fn stopped() -> String {
    format!("{COMMAND_STOPPED}because its node shut down")
}
