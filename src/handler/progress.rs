//! What handlers say of how far they are, until it is written.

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
    /// Says how far the handler is: `done` of `total` steps (0 where their number is not known), and what it does,
    /// of which 256 bytes are kept. [`Mesh::lookup`](crate::Mesh::lookup) and `meshwork jobs ID` show it.
    ///
    /// It costs little, and waits for nothing: once a second the node writes what was said last, of all its
    /// handlers together. What the store does not take is lost, and so may be what is said right before the end.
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
