//! Opens a pass directory, and joins or leaves it as a client or a worker.
//!
//! Each client and worker has a row in the pass file. A process takes a row's lock before it
//! changes the row. After taking a worker row's lock, it first recovers that row's passes, because
//! the previous holder may have died.

use std::cell::Cell;
use std::io::{self, Write};
use std::path::Path;
use std::sync::atomic::Ordering::{AcqRel, Acquire, Relaxed, Release};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use meshwork_protocol::passes::blame::WorkerDeath;
use meshwork_protocol::passes::board::Recovered;
use meshwork_protocol::passes::bounds::PASS_NAME_BYTES_MAX;
use meshwork_protocol::passes::files::LOCK_NAME;
use meshwork_protocol::passes::layout::{Geometry, Layout};
use meshwork_protocol::passes::recovery::PASS_SCAN_EVERY;
use meshwork_protocol::passes::succession::{Occupant, RangeChoice};
use meshwork_protocol::passes::{ClientIndex, WorkerIndex, losses};
use meshwork_protocol::sort::OrderBy;

use super::local_workers::LocalWorkers;
use super::process::ProcessIdentity;
use super::snapshot::PassSnapshot;
use crate::passes::memory::error::OpenError;
use crate::passes::memory::file::{MappedFile, prepare_directory};
use crate::passes::memory::locks::{ByteLock, LockFile};
use crate::passes::memory::range::SlotRange;
use crate::passes::memory::ring::PassRing;
use crate::passes::memory::rows::{Holder, WorkerRow};
use crate::passes::memory::seat::WorkerSeat;
use crate::runtime::clock::Clock;

/// How long a joining client waits to take over a dead client's row while a watchdog holds the
/// row's lock. A watchdog holds that lock for only microseconds, unless its process is suspended
/// meanwhile.
const PASS_RECOVERY_WAIT: Duration = Duration::from_secs(5);

/// The initial value of a row's heartbeat counter. Any nonzero value would do.
const FIRST_BEAT: u64 = 1;

/// The error returned when a client or worker cannot join a pass directory.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum JoinError {
    /// The directory already has its maximum number of workers or clients. A dead client that asked
    /// to keep its replies for more than 60 seconds still counts until that time is over.
    #[error(
        "the pass directory is full: it allows {rows} {role}, and all are in use; stop its \
         processes, remove it, and raise Geometry::{role} (--max-{role} for a worker program)"
    )]
    Full {
        /// Which limit was reached: `workers` or `clients`.
        role: &'static str,
        /// The maximum number that the directory allows.
        rows: u32,
    },
    /// Locking the directory's lock file failed.
    #[error(
        "cannot register as one of the pass directory's {role}, because locking the directory's \
         lock file failed: {source}"
    )]
    Lock {
        /// The kind of entry that was being locked: `workers` or `clients`.
        role: &'static str,
        /// The underlying I/O error.
        source: io::Error,
    },
    /// The client's name is longer than 48 bytes. Contains its length.
    ///
    /// The name is not truncated, because it could then collide with the name of another client.
    #[error("the client name has {0} bytes, at most {PASS_NAME_BYTES_MAX} are allowed")]
    LongName(usize),
    /// This process was forked from the one that opened the directory, and must open it again.
    #[error(
        "pass handles cannot be used after a fork; open the pass directory again in this process"
    )]
    Forked,
    /// The handler for SIGINT and SIGTERM could not be installed.
    #[error("cannot install a signal handler: {0}")]
    Signal(io::Error),
    /// A worker or collector thread could not be started.
    #[error("cannot start a thread: {0}")]
    Thread(io::Error),
}

impl JoinError {
    /// Returns `true` if joining later may succeed.
    pub fn is_retryable(&self) -> bool {
        matches!(self, Self::Full { .. } | Self::Thread(_))
    }
}

/// An open pass directory, through which this process joins as a client or as workers.
///
/// The directory holds the shared-memory file and a lock file. Each client and worker has a row in
/// the shared file and holds that row's lock while it is alive. Most programs use `Passes::builder`
/// instead of this low-level type.
///
/// # Examples
///
/// ```no_run
/// # use meshwork_actors::passes::client::{ClientOptions, PassClient};
/// # use meshwork_actors::passes::directory::host::PassHost;
/// let host = PassHost::open("/dev/shm/my-passes".as_ref(), None)?;
/// let client = PassClient::join(&host, ClientOptions::default())?;
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Debug)]
pub struct PassHost {
    ring: Arc<PassRing>,
    locks: Arc<LockFile>,
    process: ProcessIdentity,
    local_workers: LocalWorkers,
    /// The error message, set once the pass file is found to be removed.
    removal: OnceLock<String>,
}

impl PassHost {
    /// Opens a pass directory, creating the directory and its files if necessary.
    ///
    /// If `geometry` is given, an existing pass file must match it. With `None`, an existing file
    /// is used as it is, and a new file gets the default geometry.
    ///
    /// # Errors
    ///
    /// Returns an [`OpenError`] if the files cannot be created or opened, are not private to this
    /// user, or do not match `geometry`.
    pub fn open(directory: &Path, geometry: Option<Geometry>) -> Result<Arc<Self>, OpenError> {
        prepare_directory(directory)?;
        let locks = LockFile::open(&directory.join(LOCK_NAME))?;
        let file = MappedFile::open(directory, geometry, &locks)?;
        Ok(Self::over(PassRing::mapped(file), locks))
    }

    /// Creates a host backed by private heap memory instead of a shared file, for tests and memory
    /// checkers.
    #[doc(hidden)]
    pub fn on_heap(layout: Layout, locks: Arc<LockFile>) -> Arc<Self> {
        Self::over(PassRing::on_heap(layout), locks)
    }

    fn over(ring: PassRing, locks: Arc<LockFile>) -> Arc<Self> {
        Arc::new(Self {
            ring: Arc::new(ring),
            locks,
            process: ProcessIdentity::this(),
            local_workers: LocalWorkers::default(),
            removal: OnceLock::new(),
        })
    }

    /// Takes a snapshot of a pass directory without joining it.
    ///
    /// This creates, locks and writes nothing, so it does not disturb running processes.
    ///
    /// # Errors
    ///
    /// Returns [`OpenError::Nothing`] if the directory has no current pass file, or another
    /// [`OpenError`] if its files cannot be read.
    pub fn look(directory: &Path) -> Result<PassSnapshot, OpenError> {
        let path = directory.join(LOCK_NAME);
        let open = || {
            let file = MappedFile::inspect(directory)?;
            let locks = LockFile::inspect(&path)?;
            match locks.is_of(file.header().instance_id) {
                Ok(true) => Ok((file, locks)),
                Ok(false) => Err(OpenError::LocksReplaced { path: path.clone() }),
                Err(source) => Err(OpenError::Io { doing: "read", path: path.clone(), source }),
            }
        };
        // Retry once. If the directory was moved or replaced between opening the pass file and the
        // lock file, the first error wrongly blames the lock file.
        let (file, locks) = open().or_else(|_| open())?;
        let ring = PassRing::mapped(file);
        PassSnapshot::take(&ring, &locks).map_err(|source| OpenError::Io {
            doing: "inspect the locks of",
            path,
            source,
        })
    }

    /// Takes a snapshot of this directory, like [`look`](Self::look).
    ///
    /// # Errors
    ///
    /// Returns an error if the lock file cannot be queried.
    pub fn snapshot(&self) -> io::Result<PassSnapshot> {
        PassSnapshot::take(&self.ring, &self.locks)
    }

    /// Returns a low-level view of the data structures in the directory's shared-memory file.
    #[inline(always)]
    #[doc(hidden)]
    pub fn ring(&self) -> &Arc<PassRing> {
        &self.ring
    }

    /// Returns the identity of this process.
    pub fn process(&self) -> ProcessIdentity {
        self.process
    }

    /// Allows this process to be killed, with its subprocesses, when a pass in one of this host's
    /// worker threads exceeds its deadline.
    ///
    /// Without this call, the process is never killed. An overdue pass finishes as `TimedOut`, and
    /// the worker thread stays occupied until the closure returns.
    #[doc(hidden)]
    pub fn make_disposable(&self) {
        self.local_workers.is_disposable.store(true, Release);
    }

    /// Makes this host's worker threads stop claiming passes as soon as SIGINT or SIGTERM is
    /// delivered. The caller must handle those signals too, and exit.
    ///
    /// # Errors
    ///
    /// Returns [`JoinError::Signal`] if the signal handler cannot be installed.
    #[doc(hidden)]
    pub fn stop_workers_on_signals(&self) -> Result<(), JoinError> {
        self.local_workers.stop.raise_on_signals().map_err(JoinError::Signal)
    }

    #[inline(always)]
    pub(in crate::passes) fn local_workers(&self) -> &LocalWorkers {
        &self.local_workers
    }

    /// Checks whether the pass file was removed or moved, and returns the explanation if so.
    ///
    /// On first detecting the removal, this stops the host's workers and logs the reason.
    /// Concurrent callers block meanwhile, so that they cannot exit the process before the reason
    /// is logged.
    pub(in crate::passes) fn check_removal(&self) -> Option<&str> {
        let file = self.ring.file()?;
        if self.removal.get().is_none() && file.is_removed().unwrap_or(false) {
            let path = file.path().display();
            let reason = format!(
                "the pass file {path} was removed or moved while in use; restart this process"
            );
            self.removal.get_or_init(|| {
                self.local_workers.stop.raise();
                tracing::error!(
                    file = %path,
                    runbook = "docs/runbook/nodes.md#pass-files",
                    "the pass file was removed, so new processes cannot reach the running ones; \
                     restart every process that uses the directory",
                );
                if !tracing::enabled!(tracing::Level::ERROR) {
                    print_warning(&reason);
                }
                reason
            });
        }
        self.removal.get().map(String::as_str)
    }

    /// Tries to lock a row of the worker table. Returns `None` if a live worker holds the lock,
    /// even a worker in this process.
    ///
    /// # Errors
    ///
    /// Returns the operating system's error if locking fails for another reason.
    #[doc(hidden)]
    pub fn lock_worker(&self, worker: WorkerIndex) -> io::Result<Option<ByteLock>> {
        self.locks.try_lock(worker.lock_byte())
    }

    /// Tries to lock a row of the client table. Returns `None` if a live client holds the lock.
    ///
    /// # Errors
    ///
    /// Returns the operating system's error if locking fails for another reason.
    #[doc(hidden)]
    pub fn lock_client(&self, client: ClientIndex) -> io::Result<Option<ByteLock>> {
        self.locks.try_lock(client.lock_byte())
    }

    /// Registers a worker called `name` in a free row of the worker table. Any passes left by the
    /// row's previous worker are recovered first.
    ///
    /// # Errors
    ///
    /// Returns a [`JoinError`] if no row is free, locking fails, or this process was forked.
    #[doc(hidden)]
    pub fn join_worker(&self, name: &str) -> Result<WorkerSeat, JoinError> {
        let role = "workers";
        if !self.ring.is_here() {
            return Err(JoinError::Forked);
        }
        let rows = self.ring.layout().geometry.workers;
        for index in 0..rows as u16 {
            let index = WorkerIndex(index);
            let lock =
                self.lock_worker(index).map_err(|source| JoinError::Lock { role, source })?;
            let Some(lock) = lock else { continue };
            self.reclaim_worker(index, &lock);
            let row = self.ring.worker(index);
            row.name.write(name);
            self.take_row(&row.holder);
            self.ring.beats()[usize::from(index.0)].store(FIRST_BEAT, Release);
            return Ok(WorkerSeat::new(Arc::clone(&self.ring), index, lock));
        }
        Err(JoinError::Full { role, rows })
    }

    fn take_row(&self, holder: &Holder) {
        self.process.write(holder);
        holder.joined_us.store(Clock.now().as_micros(), Relaxed);
        // Advance to the next odd number, so that a row's epoch changes with every new holder.
        let epoch = holder.epoch.load(Relaxed);
        holder.epoch.store(epoch.wrapping_add(1 + epoch % 2), Release);
        self.ring.header().roster.fetch_add(1, AcqRel);
    }

    /// Recovers the passes that a dead worker had claimed, and frees its row in the worker table.
    /// Each pass is requeued, or completes as `Poisoned`, `TimedOut` or `Interrupted`.
    ///
    /// `lock` must be the lock of that row, from [`lock_worker`](Self::lock_worker).
    #[doc(hidden)]
    pub fn reclaim_worker(&self, worker: WorkerIndex, lock: &ByteLock) -> Recovered {
        let row = self.ring.worker(worker);
        let death = WorkerDeath::of(row.deadline(), self.ran_several_passes(worker));
        let recovered = self.ring.recover_worker(worker, death, lock);
        let header = self.ring.header();
        header.requeued.fetch_add(recovered.requeued.len() as u64, AcqRel);
        header.poisoned.fetch_add(recovered.poisoned.len() as u64, AcqRel);
        // Wake all workers: the dead one may have consumed a wake-up, and any worker might be able
        // to run the requeued passes. Wake each worker only once. A worker that finds no pass goes
        // back to sleep, so the loop might otherwise never end.
        let next = Cell::new(0);
        let is_next = |sleeper: WorkerIndex| {
            let is_later = sleeper.0 >= next.get();
            if is_later {
                next.set(sleeper.0 + 1);
            }
            is_later
        };
        while self.ring.wake_worker(is_next) {}
        self.clear_worker(worker, row);
        recovered
    }

    /// Recovers the workers of each process that has killed itself because a pass exceeded its
    /// deadline. This cannot be left to a watchdog, because the directory's only watchdog may have
    /// run in the dead process.
    ///
    /// A worker is skipped until [`PASS_SCAN_EVERY`] after the deadline. The delay lets a watchdog
    /// recover the worker first, which is preferable because a watchdog also publishes events. If a
    /// worker's lock cannot be taken, the next call tries again.
    pub(in crate::passes) fn reclaim_killed(&self) {
        let rows = || (0..).map(WorkerIndex).zip(self.ring.workers());
        let is_due = |row: &WorkerRow| {
            let deadline = row.deadline();
            deadline.is_fatal()
                && deadline.time().is_some_and(|time| time + PASS_SCAN_EVERY <= Clock.now())
        };
        for (killed, row) in rows().filter(|(_, row)| is_due(row)) {
            let Ok(Some(lock)) = self.lock_worker(killed) else { continue };
            let process = ProcessIdentity::of(&row.holder);
            // Recover the overdue worker after its siblings. If the recovery is interrupted, the
            // overdue worker's row is then still flagged, so the recovery is repeated.
            for (sibling, _) in rows().filter(|(other, row)| {
                *other != killed && ProcessIdentity::of(&row.holder) == process
            }) {
                if let Ok(Some(lock)) = self.lock_worker(sibling) {
                    self.reclaim_worker(sibling, &lock);
                }
            }
            self.reclaim_worker(killed, &lock);
        }
    }

    /// Returns `true` if a dead worker's process was running several passes.
    ///
    /// The workers of a dead process are recovered one at a time, possibly by different processes.
    /// The last worker would then seem to have run the only pass. To prevent this, the first
    /// recovery marks the row of every busy worker of the dead process.
    fn ran_several_passes(&self, dead: WorkerIndex) -> bool {
        let row = self.ring.worker(dead);
        let (epoch, process) = (row.holder.epoch.load(Acquire), ProcessIdentity::of(&row.holder));
        if epoch.is_multiple_of(2) {
            return false;
        }
        let mut busy: Vec<WorkerIndex> = self.ring.board().claimants().collect();
        busy.order_by(Ord::cmp);
        busy.dedup();
        let siblings: Vec<(&WorkerRow, u64)> = busy
            .into_iter()
            .filter_map(|worker| self.ring.workers().get(usize::from(worker.0)))
            .map(|row| (row, row.holder.epoch.load(Acquire)))
            .filter(|(row, _)| ProcessIdentity::of(&row.holder) == process)
            .collect();
        if siblings.len() > 1 {
            for (sibling, epoch) in siblings {
                sibling.crowded().fetch_max(epoch, AcqRel);
            }
        }
        row.crowded().load(Acquire) == epoch
    }

    fn clear_worker(&self, worker: WorkerIndex, row: &WorkerRow) {
        row.deadline_us().store(0, Relaxed);
        row.current().store(0, Relaxed);
        row.finished().store(0, Relaxed);
        row.progress.clear();
        for word in &row.runs {
            word.store(0, Relaxed);
        }
        self.ring.beats()[usize::from(worker.0)].store(0, Release);
        free_row(&row.holder);
        self.ring.header().roster.fetch_add(1, AcqRel);
    }

    /// Removes an exiting worker from the worker table. The worker must not have a claimed pass.
    #[doc(hidden)]
    pub fn leave_worker(&self, seat: WorkerSeat) {
        if self.ring.is_here() {
            // This worker may have been woken for a pass that it will not claim, so wake another.
            let leaving = seat.index();
            self.ring.wake_up(leaving);
            self.ring.wake_worker(|other| other != leaving);
            self.clear_worker(seat.index(), seat.row());
        }
        drop(seat);
    }

    /// Registers a client called `name` in a row of the client table, and returns the client's
    /// slots.
    ///
    /// If a dead client had the same name, the new client takes over its row. Otherwise the new
    /// client takes an unused row. If no row is unused, it evicts the dead client whose replies
    /// would expire first. A dead client that asked to keep its replies for more than 60 seconds is
    /// never evicted before that time is over.
    ///
    /// # Errors
    ///
    /// Returns a [`JoinError`] if no row is free, the name is too long, locking fails, or this
    /// process was forked.
    #[doc(hidden)]
    pub fn join_client(&self, name: &str) -> Result<SlotRange, JoinError> {
        let role = "clients";
        if !self.ring.is_here() {
            return Err(JoinError::Forked);
        }
        if name.len() > PASS_NAME_BYTES_MAX {
            return Err(JoinError::LongName(name.len()));
        }
        let rows = self.ring.layout().geometry.clients;
        for choice in RangeChoice::ALL {
            let mut candidates: Vec<ClientIndex> = (0..rows as u16).map(ClientIndex).collect();
            let now = Clock.now();
            if choice.disowns() {
                candidates.order_by_cached_key(|index| self.occupant(*index).eviction_rank(now));
            }
            for index in candidates {
                let row = self.ring.client(index);
                let is_wanted = || {
                    let has_leftovers = row.holder.epoch.load(Acquire) % 2 == 1;
                    choice.takes(name, has_leftovers, || row.name.read())
                        && (!choice.disowns() || self.occupant(index).eviction_rank(now).is_some())
                };
                if !is_wanted() {
                    continue;
                }
                let lock = self
                    .lock_row(index, is_wanted)
                    .map_err(|source| JoinError::Lock { role, source })?;
                let Some(lock) = lock else { continue };
                // Another client may have used the row between the check and the lock.
                if !is_wanted() {
                    continue;
                }
                self.ring.board().rehint(self.ring.range(index));
                if choice.disowns() {
                    // Disown the old passes before writing the new name, so that a later client
                    // with that name cannot adopt them.
                    self.record_loss(&row.name.read(), self.ring.owed(index));
                    self.ring.disown(index);
                }
                if choice != RangeChoice::SameName {
                    row.set_retention(None);
                }
                row.name.write(name);
                row.left_us().store(0, Relaxed);
                row.collected().store(0, Relaxed);
                row.sleeping().store(0, Relaxed);
                self.take_row(&row.holder);
                self.ring.beats()[self.client_beat(index)].store(FIRST_BEAT, Release);
                return Ok(SlotRange::new(Arc::clone(&self.ring), index, lock));
            }
        }
        Err(JoinError::Full { role, rows })
    }

    fn occupant(&self, client: ClientIndex) -> Occupant {
        let row = self.ring.client(client);
        let left_us = Some(row.left_us().load(Relaxed)).filter(|micros| *micros != 0);
        Occupant {
            is_named: !row.name.read().is_empty(),
            left: left_us.map(meshwork_protocol::time::Instant::from_micros),
            retention: row.retention(),
        }
    }

    /// Records that replies to the client called `name` are about to be dropped.
    pub(in crate::passes) fn record_loss(&self, name: &str, replies: usize) {
        losses::record(&self.ring.header().losses, name, replies as u64);
    }

    /// Locks a client's row, or returns `None` if its client is alive.
    ///
    /// If a watchdog holds the lock, this waits until the lock is free. If a joining client skipped
    /// the row instead, it would never inherit the replies of an earlier client with the same name.
    fn lock_row(
        &self,
        client: ClientIndex,
        is_wanted: impl Fn() -> bool,
    ) -> io::Result<Option<ByteLock>> {
        let holder = &self.ring.client(client).holder;
        let begun = Instant::now();
        loop {
            if let Some(lock) = self.lock_client(client)? {
                return Ok(Some(lock));
            }
            // Whether the row's client is gone: its process has exited, or the client has left. A
            // client that has left may have belonged to this process.
            let is_over = || {
                self.ring.client(client).left_us().load(Relaxed) != 0
                    || ProcessIdentity::of(holder).is_gone(&self.process)
            };
            let is_reclaimed = holder.epoch.load(Acquire) % 2 == 1 && is_wanted() && is_over();
            if !is_reclaimed || begun.elapsed() >= PASS_RECOVERY_WAIT {
                return Ok(None);
            }
            std::thread::sleep(Duration::from_millis(1));
        }
    }

    /// Returns the index of `client`'s heartbeat counter in the shared-memory table that holds the
    /// heartbeats of all workers and clients.
    pub(crate) fn client_beat(&self, client: ClientIndex) -> usize {
        self.ring.layout().geometry.workers as usize + usize::from(client.0)
    }

    /// Frees the row of a client that has no passes left. The caller must hold the row's lock.
    pub(in crate::passes) fn clear_client(&self, client: ClientIndex) {
        let row = self.ring.client(client);
        row.name.write("");
        row.left_us().store(0, Relaxed);
        self.ring.beats()[self.client_beat(client)].store(0, Release);
        free_row(&row.holder);
        self.ring.header().roster.fetch_add(1, AcqRel);
    }

    /// Records in a client's row that the client has left, although it still has passes. The caller
    /// must hold the row's lock.
    pub(in crate::passes) fn mark_left(&self, client: ClientIndex) {
        let row = self.ring.client(client);
        if row.left_us().load(Relaxed) == 0 {
            row.left_us().store(Clock.now().as_micros().max(1), Relaxed);
            self.ring.beats()[self.client_beat(client)].store(0, Release);
            self.ring.header().roster.fetch_add(1, AcqRel);
        }
    }
}

/// Prints a message that the operator must see even if the program has no log subscriber.
pub(in crate::passes) fn print_warning(text: &str) {
    // There is nowhere left to report a failure.
    let _ = writeln!(io::stderr(), "meshwork: {text}");
}

fn free_row(holder: &Holder) {
    let epoch = holder.epoch.load(Relaxed);
    holder.epoch.store(epoch.wrapping_add(epoch % 2), Release);
}
