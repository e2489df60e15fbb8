//! Lets a handler detect that its node is shutting down.

use meshwork_protocol::time::Instant;
use tokio::sync::watch;

use super::context::JobContext;
use super::polling;

/// Gives handlers the shutdown deadline, once a shutdown is requested.
pub(crate) struct ShutdownRequested(pub(crate) watch::Receiver<Option<Instant>>);

impl JobContext {
    /// Waits until the node starts to [shut down](crate::Mesh::shutdown).
    ///
    /// The handler can keep running until the shutdown deadline, and is then aborted. A long-running
    /// handler should save its progress and return early.
    ///
    /// # Examples
    ///
    /// ```
    /// use std::time::Duration;
    ///
    /// use meshwork::prelude::*;
    /// # use serde::{Deserialize, Serialize};
    /// # #[derive(Serialize, Deserialize)]
    /// # struct Import;
    /// # impl Job for Import { const NAME: &'static str = "import"; type Output = (); }
    /// # async fn import_next_file() -> Result<bool, std::io::Error> { Ok(false) }
    ///
    /// async fn import(_: Import, cx: JobContext) -> Result<(), JobError> {
    ///     while import_next_file().await? {
    ///         if cx.is_shutting_down() {
    ///             // Another node resumes the job, and this attempt is not counted.
    ///             return Err(JobError::snooze(Duration::ZERO, "node is shutting down"));
    ///         }
    ///     }
    ///     Ok(())
    /// }
    /// # let node = Mesh::builder("worker-1").job(import);
    /// ```
    pub async fn shutting_down(&self) {
        polling::hide_from_probes(async {
            if let Some(requested) = self.0.extensions.get::<ShutdownRequested>()
                && requested.0.clone().wait_for(Option::is_some).await.is_ok()
            {
                return;
            }
            // No handle to the node is left, so a shutdown can never be requested.
            std::future::pending::<()>().await;
        })
        .await;
    }

    /// Returns `true` if the node is shutting down. Blocking handlers and loops can poll this instead of
    /// awaiting [`shutting_down`](Self::shutting_down).
    pub fn is_shutting_down(&self) -> bool {
        let requested = self.0.extensions.get::<ShutdownRequested>();
        requested.is_some_and(|requested| requested.0.borrow().is_some())
    }
}
