//! The state that the worker threads of one process share.
//!
//! A busy worker reads only [`LocalWorkers::changes`] between two passes. Everything that needs its
//! attention increments that counter: a request to stop, a queued pass that must run alone, or a
//! change in another worker's status.

use std::collections::BTreeMap;
use std::io;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::{Acquire, SeqCst};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use meshwork_protocol::passes::WorkerIndex;
use meshwork_protocol::passes::exclusive_runs::{ClaimPause, ExclusiveRunStatus, next_status};

use crate::passes::memory::Alarm;
use crate::passes::memory::parking::wake;
use crate::passes::memory::ring::PassRing;
use crate::runtime::clock::Clock;

/// The worker threads that one process has in a pass directory.
#[derive(Debug, Default)]
pub(in crate::passes) struct LocalWorkers {
    /// Raised when all workers must stop after their current pass.
    pub(in crate::passes) stop: Arc<Alarm>,
    /// Whether the process may be killed to enforce a deadline.
    pub(in crate::passes) is_disposable: AtomicBool,
    /// Whether the process is killing itself.
    pub(in crate::passes) is_dying: AtomicBool,
    members: Mutex<WorkerStatuses>,
}

#[derive(Debug, Default)]
struct WorkerStatuses {
    statuses: BTreeMap<WorkerIndex, ExclusiveRunStatus>,
    pause: Option<ClaimPause>,
    has_timekeeper: bool,
}

impl LocalWorkers {
    fn members(&self) -> MutexGuard<'_, WorkerStatuses> {
        self.members.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns a counter that changes whenever the workers must look at the shared state again.
    pub(in crate::passes) fn changes(&self) -> u64 {
        self.stop.changes.load(Acquire)
    }

    /// Makes every worker look at the shared state before its next pass.
    #[cold]
    pub(in crate::passes) fn alert(&self) {
        self.stop.changes.fetch_add(1, SeqCst);
    }

    /// Adds a worker. Calls `start_timekeeper` if the timekeeper thread, which enforces deadlines,
    /// is not running.
    ///
    /// The worker must call [`decide`](Self::decide) before it claims a pass.
    pub(in crate::passes) fn join(
        &self,
        worker: WorkerIndex,
        start_timekeeper: impl FnOnce() -> io::Result<()>,
    ) -> io::Result<()> {
        let mut members = self.members();
        if !members.has_timekeeper {
            start_timekeeper()?;
            members.has_timekeeper = true;
        }
        members.statuses.insert(worker, ExclusiveRunStatus::Free);
        Ok(())
    }

    /// Removes a worker. Call this before the worker gives up its row.
    pub(in crate::passes) fn leave(&self, ring: &PassRing, worker: WorkerIndex) {
        let mut members = self.members();
        members.statuses.remove(&worker);
        let paused =
            members.statuses.iter().filter(|(_, status)| **status != ExclusiveRunStatus::Free);
        paused.for_each(|(other, _)| wake(ring.worker(*other).wake_word()));
    }

    /// Decides and records a worker's status with respect to exclusive runs. The worker must be
    /// between two passes.
    pub(in crate::passes) fn decide(
        &self,
        ring: &PassRing,
        worker: WorkerIndex,
        has_suspect: bool,
    ) -> ExclusiveRunStatus {
        let mut members = self.members();
        // Ignore workers whose pass was abandoned at its deadline, because it may never finish.
        let counts = |other| other != worker && !ring.worker(other).deadline().is_abandoned();
        let others = members.statuses.iter().filter(|(other, _)| counts(**other));
        let others: Vec<ExclusiveRunStatus> = others.map(|(_, status)| *status).collect();
        let status = next_status(has_suspect, &others);
        let previous = members.statuses.insert(worker, status);
        if status == ExclusiveRunStatus::Free {
            members.pause = None;
        } else if members.pause.is_none() || previous == Some(ExclusiveRunStatus::Alone) {
            members.pause = Some(ClaimPause { since: Clock.now(), attempt: 0 });
        }
        if previous != Some(status) {
            self.alert();
            members.statuses.keys().for_each(|other| wake(ring.worker(*other).wake_word()));
        }
        status
    }

    /// Records that a worker has claimed a pass despite the pause in claiming, and so is not
    /// waiting to start an exclusive run. Applies to workers whose status was not
    /// [`ExclusiveRunStatus::Free`].
    ///
    /// `is_lifted` means that the claim was allowed because the pause was lifted. In that case, the
    /// next exclusive run waits for the claimed pass to finish.
    pub(in crate::passes) fn record_exempt_claim(&self, worker: WorkerIndex, is_lifted: bool) {
        let status = if is_lifted { ExclusiveRunStatus::Free } else { ExclusiveRunStatus::Paused };
        self.members().statuses.insert(worker, status);
    }

    /// Restarts the period during which the other workers do not claim passes. Called when an
    /// exclusive run starts.
    pub(in crate::passes) fn restart_pause(&self, attempt: u8) {
        self.members().pause = Some(ClaimPause { since: Clock.now(), attempt });
    }

    /// Returns `true` if the workers that are paused for an exclusive run are currently allowed to
    /// claim other passes.
    pub(in crate::passes) fn is_pause_lifted(&self) -> bool {
        self.members().pause.is_some_and(|pause| pause.is_lifted(Clock.now()))
    }

    /// Calls `check` for each worker. No worker can leave until this returns. Returns `false` if
    /// there are no workers, in which case the calling timekeeper thread must exit.
    pub(in crate::passes) fn check_deadlines(&self, check: impl FnMut(WorkerIndex)) -> bool {
        let mut members = self.members();
        members.statuses.keys().copied().for_each(check);
        members.has_timekeeper = !members.statuses.is_empty();
        members.has_timekeeper
    }
}
