//! Writes the progress reports of running handlers to the store.
//!
//! `JobContext::progress` puts a report into a table that all handlers of the node share, and
//! returns. The first report wakes this task, which writes all pending reports in one request and
//! then sleeps for a second. Frequent reports therefore cause one write per second, unless a job
//! needs its report written before it snoozes. The task is idle while there are no reports.

use std::sync::Arc;
use std::time::Duration;

use meshwork_actors::jobs::messages::JobEvent;
use meshwork_protocol::job::Claim;
use meshwork_protocol::store::{NoteProgress, StoreError};

use crate::handlers::progress::ProgressBoard;
use crate::wiring::node::ProgressRecipients;

/// The minimum interval between writes. Within it, a job's newer report replaces its older one.
const EVERY: Duration = Duration::from_secs(1);

/// Writes progress reports until the store has stopped. Reports whose write fails are dropped,
/// because a handler's next report supersedes them.
pub(crate) async fn write(board: Arc<ProgressBoard>, recipients: ProgressRecipients) {
    loop {
        let progress = board.take().await;
        match recipients.note.call(NoteProgress { progress: progress.clone() }).await {
            Ok(_) => {
                for (Claim { job, .. }, progress) in progress {
                    recipients.events.do_send(JobEvent::Progressed { job, progress });
                }
            }
            Err(StoreError::Stopped | StoreError::Gone(_)) => return,
            Err(error) => {
                tracing::debug!(%error, "failed to store job progress; dropping these reports");
            }
        }
        board.finish_write_and_wait(EVERY).await;
    }
}
