//! Buffers the progress reports of running handlers until the node writes them to the store.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};

use meshwork_protocol::job::Claim;
use meshwork_protocol::progress::Progress;
use tokio::sync::Notify;

use super::JobContext;

/// The last that each running handler has said and nobody has written yet.
#[derive(Default)]
pub(crate) struct ProgressBoard {
    unwritten: Mutex<BTreeMap<Claim, Progress>>,
    changed: Notify,
}

impl ProgressBoard {
    pub(crate) fn say(&self, claim: Claim, progress: Progress) {
        let mut unwritten = self.unwritten.lock().unwrap_or_else(PoisonError::into_inner);
        unwritten.insert(claim, progress);
        drop(unwritten);
        self.changed.notify_one();
    }

    /// Waits until a handler has said something, and takes all that was said.
    pub(crate) async fn take(&self) -> Vec<(Claim, Progress)> {
        loop {
            self.changed.notified().await;
            let mut unwritten = self.unwritten.lock().unwrap_or_else(PoisonError::into_inner);
            let taken = std::mem::take(&mut *unwritten);
            if !taken.is_empty() {
                return taken.into_iter().collect();
            }
        }
    }
}

impl JobContext {
    /// Reports that the handler has completed `done` of `total` steps, with a note on its current
    /// activity.
    ///
    /// Pass 0 for `total` if the number of steps is unknown. The note is truncated to 256 bytes. You can
    /// read the progress with [`Mesh::lookup`](crate::Mesh::lookup) or `meshwork jobs ID`.
    ///
    /// This call is cheap and does not wait for the store. Once per second, the node writes the latest
    /// report of every handler in one batch. Reporting is best effort: a report is lost if that write
    /// fails, and may be lost if the job finishes right after making it.
    ///
    /// # Examples
    ///
    /// ```
    /// # use meshwork::prelude::*;
    /// # async fn resize(file: &str) {}
    /// # async fn album(files: Vec<String>, cx: JobContext) {
    /// for (done, file) in files.iter().enumerate() {
    ///     cx.progress(done as u64, files.len() as u64, file);
    ///     resize(file).await;
    /// }
    /// # }
    /// ```
    pub fn progress(&self, done: u64, total: u64, note: impl AsRef<str>) {
        if let Some(board) = self.0.extensions.get::<ProgressBoard>() {
            board.say(self.0.job.claim(), Progress::new(done, total, note.as_ref()));
        }
    }
}
