//! A worker's locked row in the pass file, through which it claims passes.

use std::sync::Arc;
use std::sync::atomic::Ordering::Acquire;

use meshwork_protocol::passes::board::Walker;
use meshwork_protocol::passes::ring::WaitingPass;
use meshwork_protocol::passes::{ClientIndex, ClosureId, WorkerIndex};

use super::bytes::{ClaimedCall, OwnedWorker};
use super::locks::ByteLock;
use super::ring::PassRing;
use super::rows::WorkerRow;

/// A worker's row in the worker table, together with the lock on that row.
#[derive(Debug)]
pub struct WorkerSeat {
    worker: OwnedWorker,
    walker: Walker,
}

impl WorkerSeat {
    /// Creates the handle for a locked worker row. The row's previous worker must have been
    /// recovered.
    pub(in crate::passes) fn new(ring: Arc<PassRing>, index: WorkerIndex, lock: ByteLock) -> Self {
        Self { worker: OwnedWorker::new(ring, index, lock), walker: Walker::default() }
    }

    /// Returns the shared memory that contains the row.
    #[inline(always)]
    pub fn ring(&self) -> &PassRing {
        self.worker.ring()
    }

    /// Returns the worker's index in the worker table.
    #[inline(always)]
    pub fn index(&self) -> WorkerIndex {
        self.worker.index()
    }

    /// Returns the worker's row in the worker table.
    #[inline(always)]
    pub fn row(&self) -> &WorkerRow {
        self.ring().worker(self.index())
    }

    /// Restarts the search for waiting calls. Call this after the worker has gained a closure.
    pub fn rewind(&mut self) {
        self.walker.rewind();
    }

    /// Claims the next queued call whose closure `can_run` accepts.
    #[inline(always)]
    pub fn claim(&mut self, can_run: impl Fn(ClosureId) -> bool + Copy) -> Option<ClaimedCall<'_>> {
        self.claim_if(move |pass| can_run(pass.closure))
    }

    /// Claims the next queued call that `accepts` returns `true` for.
    #[inline(always)]
    pub fn claim_if(
        &mut self,
        accepts: impl Fn(WaitingPass) -> bool + Copy,
    ) -> Option<ClaimedCall<'_>> {
        self.worker.claim(&mut self.walker, accepts)
    }

    /// Scans all slots and claims a call whose closure `can_run` accepts, even if the call is
    /// missing from the queue.
    pub fn scan(&mut self, can_run: impl Fn(ClosureId) -> bool + Copy) -> Option<ClaimedCall<'_>> {
        self.scan_if(move |pass| can_run(pass.closure))
    }

    /// Scans like [`scan`](Self::scan), and claims a call for which `accepts` returns `true`.
    pub fn scan_if(
        &mut self,
        accepts: impl Fn(WaitingPass) -> bool + Copy,
    ) -> Option<ClaimedCall<'_>> {
        let Self { worker, walker } = self;
        let clients = (0..).map(ClientIndex).zip(worker.ring().clients());
        // Skip the slots of client rows that have never been used.
        clients
            .filter(|(_, row)| row.holder.epoch.load(Acquire) != 0)
            .find_map(|(client, _)| worker.scan(client, walker, accepts))
    }
}
