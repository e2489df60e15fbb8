//! Matches the attempts of one job kind with its idle workers, and publishes whether any worker is
//! ready.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU16, Ordering};
use std::time::Duration;

use actix_rt::time::timeout;
use tokio::sync::{Mutex, mpsc, oneshot, watch};

use super::process::Worker;
use crate::cli::command::drain::CommandDrain;
use crate::cli::run_settings::RunSpec;
use crate::jobs::HandlerName;

/// A worker that an attempt has borrowed. Dropping the loan kills the worker.
pub(super) struct Loan {
    pub(super) worker: Box<Worker>,
    pub(super) supervisor: oneshot::Sender<Result<Box<Worker>, Loss>>,
}

/// The end of a worker that must be replaced.
pub(super) struct Loss {
    pub(super) reason: String,
    /// Whether the worker has ever read a job. If not, it failed to start.
    pub(super) has_worked: bool,
}

/// The workers of one job kind.
pub(super) struct Pool {
    pub(super) run: RunSpec,
    pub(super) size: u16,
    pub(super) drain: Arc<CommandDrain>,
    /// The node's file of payload keys.
    pub(super) key_file: Option<Arc<Path>>,
    requests: mpsc::Sender<oneshot::Sender<Loan>>,
    borrowers: Mutex<mpsc::Receiver<oneshot::Sender<Loan>>>,
    /// The number of workers that are idle or busy. It changes only while `unready` is locked.
    ready: AtomicU16,
    /// The node's job kinds that have no ready worker.
    unready: watch::Sender<BTreeSet<HandlerName>>,
}

/// Counts a worker as ready until it is dropped.
pub(super) struct Readiness<'a>(&'a Pool);

impl Pool {
    pub(super) fn new(
        run: RunSpec,
        size: u16,
        unready: watch::Sender<BTreeSet<HandlerName>>,
        drain: Arc<CommandDrain>,
        key_file: Option<Arc<Path>>,
    ) -> Self {
        unready.send_modify(|kinds| _ = kinds.insert(run.kind.clone()));
        let (requests, borrowers) = mpsc::channel(size.into());
        Self {
            run,
            size,
            drain,
            key_file,
            requests,
            borrowers: borrowers.into(),
            ready: 0.into(),
            unready,
        }
    }

    /// Waits for an idle worker. Returns `None` once no worker has been ready for `patience`.
    pub(super) async fn borrow(&self, patience: Duration) -> Option<Loan> {
        let (request, loan) = oneshot::channel();
        let borrowed = async {
            self.requests.send(request).await.ok()?;
            loan.await.ok()
        };
        tokio::select! {
            biased;
            loan = borrowed => loan,
            () = self.unready_for(patience) => None,
        }
    }

    async fn unready_for(&self, period: Duration) {
        let (mut unready, kind) = (self.unready.subscribe(), &self.run.kind);
        loop {
            _ = unready.wait_for(|kinds| kinds.contains(kind)).await;
            if timeout(period, unready.wait_for(|kinds| !kinds.contains(kind))).await.is_err() {
                return;
            }
        }
    }

    /// Waits for an attempt that needs a worker. This is cancel safe.
    pub(super) async fn next_borrower(&self) -> oneshot::Sender<Loan> {
        self.borrowers.lock().await.recv().await.expect("the pool has a sender")
    }

    pub(super) fn count_as_ready(&self) -> Readiness<'_> {
        self.unready.send_if_modified(|kinds| {
            self.ready.fetch_add(1, Ordering::Relaxed);
            kinds.remove(&self.run.kind)
        });
        Readiness(self)
    }
}

impl Drop for Readiness<'_> {
    fn drop(&mut self) {
        let Self(Pool { unready, ready, run, .. }) = self;
        unready.send_if_modified(|kinds| {
            ready.fetch_sub(1, Ordering::Relaxed) == 1 && kinds.insert(run.kind.clone())
        });
    }
}
