//! Buffers the progress reports of running handlers until the node writes them to the store.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use actix_rt::time::timeout;
use indexmap::{IndexMap, IndexSet};
use meshwork_actors::live::handle::Live;
use meshwork_actors::output::announcement::JobAnnouncement;
use meshwork_protocol::job::Claim;
use meshwork_protocol::job::progress::Progress;
use meshwork_protocol::output::bounds::ANNOUNCED_REPORTS_MAX;
use tokio::sync::Notify;

use super::context::JobContext;

/// How long a job that is about to snooze waits for its last progress report to be written, if the
/// store is unavailable.
const FLUSH_WAIT_MAX: Duration = Duration::from_secs(5);

/// The latest report of each running handler, until it is written.
#[derive(Default)]
pub(crate) struct ProgressBoard {
    reports: Mutex<ProgressReports>,
    changed: Notify,
    flush_requested: Notify,
    written: Notify,
}

#[derive(Default)]
struct ProgressReports {
    unwritten: IndexMap<Claim, Progress>,
    in_flight: IndexSet<Claim>,
    /// The number of progress reports that each attempt has tried to announce since the last write.
    announced: IndexMap<Claim, usize>,
    /// The attempts whose latest report exceeded the announcement limit. That report is announced
    /// with the next write, or when the attempt finishes.
    withheld: IndexMap<Claim, Live>,
}

impl ProgressBoard {
    pub(crate) fn report(&self, claim: Claim, progress: Progress) {
        self.reports().unwritten.insert(claim, progress);
        self.changed.notify_one();
    }

    fn report_and_announce(&self, claim: Claim, progress: Progress, live: &Live) {
        let mut reports = self.reports();
        let count = reports.announced.entry(claim).or_default();
        *count += 1;
        if *count <= ANNOUNCED_REPORTS_MAX {
            JobAnnouncement::Progress(&progress.to_string()).announce(live, claim.job);
        } else {
            reports.withheld.entry(claim).or_insert_with(|| live.clone());
        }
        reports.unwritten.insert(claim, progress);
        self.changed.notify_one();
    }

    /// Announces the last progress report of an attempt that has ended, if the announcement limit
    /// held it back.
    pub(crate) fn announce_last(&self, claim: Claim) {
        let mut reports = self.reports();
        if let Some(live) = reports.withheld.swap_remove(&claim)
            && let Some(progress) = reports.unwritten.get(&claim)
        {
            JobAnnouncement::Progress(&progress.to_string()).announce(&live, claim.job);
        }
    }

    /// Waits until there is an unwritten report, and takes all of them. Call [`finish_write_and_wait`](Self::finish_write_and_wait)
    /// after writing them.
    pub(crate) async fn take(&self) -> Vec<(Claim, Progress)> {
        loop {
            self.changed.notified().await;
            let mut reports = self.reports();
            reports.announced.clear();
            let taken = std::mem::take(&mut reports.unwritten);
            // Announce the withheld reports, because callers that follow a job show the last
            // announced progress instead of the stored progress.
            for (claim, live) in std::mem::take(&mut reports.withheld) {
                if let Some(progress) = taken.get(&claim) {
                    JobAnnouncement::Progress(&progress.to_string()).announce(&live, claim.job);
                }
            }
            if !taken.is_empty() {
                reports.in_flight = taken.keys().copied().collect();
                return taken.into_iter().collect();
            }
        }
    }

    /// Marks the write as complete, and waits for `pause` or until a handler needs a flush.
    pub(crate) async fn finish_write_and_wait(&self, pause: Duration) {
        self.reports().in_flight.clear();
        self.written.notify_waiters();
        let _ = timeout(pause, self.flush_requested.notified()).await;
    }

    /// Waits until the last report under `claim` has been written.
    pub(crate) async fn flush(&self, claim: Claim) {
        loop {
            let written = self.written.notified();
            if !self.request_flush(claim) || timeout(FLUSH_WAIT_MAX, written).await.is_err() {
                return;
            }
        }
    }

    /// Requests an early write if `claim` needs one. Returns whether it has a pending report.
    fn request_flush(&self, claim: Claim) -> bool {
        let reports = self.reports();
        let is_unwritten = reports.unwritten.contains_key(&claim);
        if is_unwritten {
            self.flush_requested.notify_one();
        }
        is_unwritten || reports.in_flight.contains(&claim)
    }

    fn reports(&self) -> MutexGuard<'_, ProgressReports> {
        self.reports.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl JobContext {
    /// Reports that the handler has completed `done` of `total` steps, with a note on its current
    /// activity.
    ///
    /// Pass 0 for `total` if the number of steps is unknown. The note is truncated to 256 bytes. You can
    /// read the progress with [`Mesh::lookup`](crate::MeshHandle::lookup) or `meshwork jobs ID`.
    ///
    /// This call is cheap and does not wait for the store. Once per second, the node writes the latest
    /// report of every handler in one batch. An attempt's last report is written before the
    /// attempt ends. A report is lost if its write fails.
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
            let (claim, progress) = (self.0.job.claim(), Progress::new(done, total, note.as_ref()));
            let _ = self.0.steps.has_reported.set(());
            if let Some(live) = self.0.extensions.get::<Live>()
                && !live.is_idle()
            {
                board.report_and_announce(claim, progress, &live);
            } else {
                board.report(claim, progress);
            }
        }
    }
}
