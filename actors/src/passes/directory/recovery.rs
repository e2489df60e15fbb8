//! Reclaims the passes and rows of dead workers and clients.
//!
//! [`Recovery`] decides what to do, and this module does it. Several processes may reclaim at the
//! same time, because each step holds the row's lock and is idempotent.

use std::io;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::{AcqRel, Acquire, Relaxed};
use std::time::Duration;

use meshwork_protocol::machine::Machine;
use meshwork_protocol::passes::bounds::PASS_GRACE;
use meshwork_protocol::passes::deadline::Deadline;
use meshwork_protocol::passes::recovery::{DirectoryRows, Effect, Input, Recovery};
use meshwork_protocol::passes::succession::PASS_ORPHANS_AFTER;
use meshwork_protocol::passes::{ClientIndex, PassId, WorkerIndex};
use meshwork_protocol::time::Instant;

use super::host::PassHost;
use super::process::ProcessIdentity;
use crate::passes::memory::range::{CollectScope, SlotRange};
use crate::runtime::driver::Driver;

/// Options for the watchdog that reclaims the passes of dead workers and clients.
#[derive(Clone, Copy, Debug)]
pub struct ReclaimerOptions {
    /// How long a worker or client may go without a heartbeat before the watchdog checks for its
    /// death. The watchdog tests whether the worker or client still holds its file lock. Defaults
    /// to 300 ms.
    pub grace: Duration,
    /// How long the replies of a dead client are kept for a new client with the same name, if the
    /// dead client had not set its own retention. Defaults to 60 seconds.
    pub orphans_after: Duration,
}

impl Default for ReclaimerOptions {
    fn default() -> Self {
        Self { grace: PASS_GRACE, orphans_after: PASS_ORPHANS_AFTER }
    }
}

/// A worker as observed by a watchdog.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WorkerSeen {
    /// The worker's index in the directory's table of workers.
    pub worker: WorkerIndex,
    /// The worker's name.
    pub name: String,
    /// The process that the worker runs in.
    pub process: ProcessIdentity,
}

/// What a watchdog found and did during one or more scans of a pass directory.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ReclaimReport {
    /// The workers that joined since the previous scan.
    pub joined: Vec<WorkerSeen>,
    /// The workers that died or left since the previous scan.
    pub lost: Vec<WorkerSeen>,
    /// The number of workers and clients whose file locks were tested to find out whether they are
    /// still alive.
    pub probed: u32,
    /// The passes that were requeued because their worker died.
    pub requeued: Vec<PassId>,
    /// The passes that failed permanently because their worker died during their last attempt,
    /// excluding those that finished as `Interrupted`.
    pub poisoned: Vec<PassId>,
    /// The number of submitted passes that the watchdog restored to the workers' queue after
    /// finding them missing from it.
    pub rehinted: u32,
    /// The number of clients that were found dead.
    pub clients_lost: u32,
    /// The number of replies that were dropped because their client had died and no new client
    /// collected them.
    pub orphaned: u32,
    /// The workers whose process was killed because a pass exceeded its deadline.
    pub killed: Vec<WorkerSeen>,
    /// The workers that exceeded a pass's deadline, and keep running because their process is not
    /// disposable.
    pub hung: Vec<WorkerSeen>,
}

/// Gives the recovery state machine access to a directory's worker and client tables in shared
/// memory.
#[derive(Debug)]
pub struct HostRows(Arc<PassHost>);

impl DirectoryRows for HostRows {
    type Word = AtomicU64;
    type Process = ProcessIdentity;
    type Worker = WorkerSeen;

    fn beats(&self) -> &[AtomicU64] {
        self.0.ring().beats()
    }

    fn workers(&self) -> u16 {
        self.0.ring().layout().geometry.workers as u16
    }

    fn clients(&self) -> u16 {
        self.0.ring().layout().geometry.clients as u16
    }

    fn rows_version(&self) -> u64 {
        self.0.ring().header().roster.load(Acquire)
    }

    fn worker_epoch(&self, worker: WorkerIndex) -> u64 {
        self.0.ring().worker(worker).holder.epoch.load(Acquire)
    }

    fn client_epoch(&self, client: ClientIndex) -> u64 {
        self.0.ring().client(client).holder.epoch.load(Acquire)
    }

    fn worker_process(&self, worker: WorkerIndex) -> ProcessIdentity {
        ProcessIdentity::of(&self.0.ring().worker(worker).holder)
    }

    fn client_process(&self, client: ClientIndex) -> ProcessIdentity {
        ProcessIdentity::of(&self.0.ring().client(client).holder)
    }

    fn deadline(&self, worker: WorkerIndex) -> Deadline {
        self.0.ring().worker(worker).deadline()
    }

    fn retention(&self, client: ClientIndex) -> Option<Duration> {
        self.0.ring().client(client).retention()
    }

    fn worker(&self, worker: WorkerIndex) -> WorkerSeen {
        let row = self.0.ring().worker(worker);
        WorkerSeen { worker, name: row.name.read(), process: ProcessIdentity::of(&row.holder) }
    }
}

/// Monitors a directory by driving [`Recovery`] and executing its effects.
#[derive(Debug)]
pub struct Reclaimer {
    host: Arc<PassHost>,
    driver: Driver<Recovery<HostRows>>,
}

impl Reclaimer {
    /// Creates a reclaimer that has not scanned the directory yet.
    pub fn new(host: &Arc<PassHost>, options: ReclaimerOptions) -> Self {
        let rows = HostRows(Arc::clone(host));
        let recovery = Recovery::new(rows, options.grace, options.orphans_after);
        Self { host: Arc::clone(host), driver: Driver::new(recovery) }
    }

    /// Returns the workers that were present at the last scan.
    pub fn workers(&self) -> impl Iterator<Item = &WorkerSeen> {
        self.driver.machine().workers()
    }

    pub(in crate::passes) fn driver(&mut self) -> &mut Driver<Recovery<HostRows>> {
        &mut self.driver
    }

    /// Handles an input and executes all resulting effects. Adds the findings to `report`. This is
    /// for processes that run no actors.
    ///
    /// # Errors
    ///
    /// Returns the first error from the lock file, after attempting every effect.
    pub fn handle(
        &mut self,
        now: Instant,
        input: Input<ProcessIdentity>,
        report: &mut ReclaimReport,
    ) -> io::Result<()> {
        self.driver.machine_mut().handle(now, input);
        let mut all = Ok(());
        while let Some(effect) = self.driver.machine_mut().poll_effect() {
            all = all.and(self.execute(effect, report));
        }
        all
    }

    /// Executes one effect, and adds the findings to `report`.
    ///
    /// # Errors
    ///
    /// Returns an error if the lock file cannot be used.
    pub fn execute(
        &self,
        effect: Effect<WorkerSeen>,
        report: &mut ReclaimReport,
    ) -> io::Result<()> {
        match effect {
            Effect::CheckFile => {}
            Effect::ProbeWorker(worker) => self.probe_worker(worker, report)?,
            Effect::Rehint(clients) => {
                let ring = self.host.ring();
                let slots = clients.into_iter().flat_map(|client| ring.range(client));
                report.rehinted += ring.board().rehint(slots);
            }
            Effect::ReclaimClient { client, left_by } => {
                self.reclaim_client(client, left_by, report)?;
            }
            Effect::Joined(worker) => report.joined.push(worker),
            Effect::Lost(worker) => report.lost.push(worker),
            Effect::Hung(worker) => report.hung.push(worker),
        }
        Ok(())
    }

    /// Tests a worker's lock, and reclaims its passes if the worker is dead.
    ///
    /// # Errors
    ///
    /// Returns an error if the lock file cannot be used.
    pub fn probe_worker(&self, worker: WorkerIndex, report: &mut ReclaimReport) -> io::Result<()> {
        report.probed += 1;
        let Some(lock) = self.host.lock_worker(worker)? else { return Ok(()) };
        let rows = self.driver.machine().rows();
        if rows.deadline(worker).is_fatal() {
            report.killed.push(rows.worker(worker));
        }
        let recovered = self.host.reclaim_worker(worker, &lock);
        report.requeued.extend(recovered.requeued);
        report.poisoned.extend(recovered.poisoned);
        Ok(())
    }

    fn reclaim_client(
        &self,
        client: ClientIndex,
        left_by: Instant,
        report: &mut ReclaimReport,
    ) -> io::Result<()> {
        report.probed += 1;
        let Some(lock) = self.host.lock_client(client)? else { return Ok(()) };
        let ring = self.host.ring();
        report.clients_lost += u32::from(ring.client(client).left_us().load(Relaxed) == 0);
        self.host.mark_left(client);
        let left = Instant::from_micros(ring.client(client).left_us().load(Relaxed));
        let range = SlotRange::new(Arc::clone(ring), client, lock);
        if left <= left_by
            && let Some(mut drain) = range.drain()
        {
            let name = ring.client(client).name.read();
            let orphaned = drain.collect(CollectScope::All, |_| {
                self.host.record_loss(&name, 1);
                true
            });
            ring.header().orphaned.fetch_add(orphaned as u64, AcqRel);
            report.orphaned += orphaned as u32;
        }
        range.release_free();
        if range.is_all_free() {
            self.host.clear_client(client);
        }
        Ok(())
    }
}
