//! The watchdog's state machine. It recovers the passes of dead workers and clients, and reports
//! workers that joined, were lost or overran a deadline.
//!
//! Each worker and client has a row in the pass file, and holds a file lock for that row. The
//! watchdog *probes* the row by trying to take the lock. It does so when the row's heartbeat stalls
//! ([`HeartbeatMonitor`]), when its process exits, and at every full scan. Only a free lock proves
//! that a process is dead.
//!
//! Each effect is idempotent, and is performed while holding the row's lock. It is therefore safe
//! to run several watchdogs on one directory, and for a watchdog to stop between two effects.
//!
//! The state machine reads the directory's rows directly ([`DirectoryRows`]), from shared memory that any
//! process may write at any time. It emits effects in this order:
//!
//! 1. Recover dead workers, so that their passes are requeued before anything else is examined.
//! 2. Add any waiting passes that are missing from the hint rings, in one walk over the rings.
//! 3. Recover dead clients, whose waiting passes are all in the hint rings by now.
//! 4. Once those effects have been performed, report the workers that joined, died or left,
//!    according to the current worker table.
//! 5. Report workers that keep running a pass past its deadline, once per run.

use std::collections::VecDeque;
use std::time::Duration;

use super::atomic::AtomicWord;
use super::beats::HeartbeatMonitor;
use super::bounds::PASS_WATCH_EVERY;
use super::deadline::Deadline;
use super::ids::{ClientIndex, WorkerIndex};
use crate::machine::Machine;
use crate::time::Instant;

/// The interval at which a watchdog scans every lock and slot.
pub const PASS_SCAN_EVERY: Duration = Duration::from_secs(1);

/// Read access to the worker and client rows of a pass directory.
pub trait DirectoryRows {
    /// A word of the heartbeat table.
    type Word: AtomicWord;
    /// A value that uniquely identifies a process.
    type Process: Copy + Eq;
    /// The description of a worker that is read from its row.
    type Worker: Clone;

    /// Returns the heartbeat counters of all workers, followed by those of all clients.
    fn beats(&self) -> &[Self::Word];
    /// Returns the number of worker rows.
    fn workers(&self) -> u16;
    /// Returns the number of client rows.
    fn clients(&self) -> u16;
    /// Returns a counter that increases whenever a worker or client joins or leaves.
    fn rows_version(&self) -> u64;
    /// Returns the epoch of a worker's row, which is odd while the row is held.
    fn worker_epoch(&self, worker: WorkerIndex) -> u64;
    /// Returns the epoch of a client's row, which is odd while the row is held.
    fn client_epoch(&self, client: ClientIndex) -> u64;
    /// Returns the process that holds, or last held, a worker's row.
    fn worker_process(&self, worker: WorkerIndex) -> Self::Process;
    /// Returns the process that holds, or last held, a client's row.
    fn client_process(&self, client: ClientIndex) -> Self::Process;
    /// Returns the deadline of a worker's running pass.
    fn deadline(&self, worker: WorkerIndex) -> Deadline;
    /// Returns how long a client's replies are kept after its death, or `None` if the client has
    /// not chosen a time.
    fn retention(&self, client: ClientIndex) -> Option<Duration>;
    /// Reads a worker's description from its row.
    fn worker(&self, worker: WorkerIndex) -> Self::Worker;
}

/// An input to [`Recovery`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Input<P> {
    /// Check the heartbeats and deadlines. This costs one atomic load per worker or client row, and
    /// no system call unless a heartbeat has stalled.
    CheckHeartbeats,
    /// Test the file lock of every current worker and client, and look for waiting passes that are
    /// missing from the hint rings.
    FullScan,
    /// A process has exited, so test the file locks of its workers and clients.
    ProcessEnded(P),
}

/// An action that [`Recovery`] requests.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Effect<W> {
    /// Check that the pass file is still in its directory. Otherwise new processes would open a
    /// different file.
    CheckFile,
    /// Try to lock this worker's row. If that succeeds, the worker is dead: requeue or poison its
    /// passes, and free the row.
    ProbeWorker(WorkerIndex),
    /// Add these clients' waiting passes to the hint rings, if they are missing there.
    Rehint(Vec<ClientIndex>),
    /// Try to lock this client's row. If that succeeds, the client is gone: mark it as left, and
    /// free the row if its slots are empty.
    ReclaimClient {
        /// The client's row.
        client: ClientIndex,
        /// If the client left at or before this time, its replies have been kept long enough, and
        /// must be dropped first.
        left_by: Instant,
    },
    /// A worker has joined since the last check.
    Joined(W),
    /// A worker has died or left since the last check.
    Lost(W),
    /// A worker keeps running a pass past its deadline, because its process is not disposable.
    Hung(W),
}

/// The [`Machine`] of one watchdog. [`workers`](Self::workers) can be queried at any time.
#[derive(Debug)]
pub struct Recovery<R: DirectoryRows> {
    rows: R,
    beats: HeartbeatMonitor,
    orphans_after: Duration,
    check_at: Instant,
    scan_at: Instant,
    rows_version: Option<u64>,
    known: Vec<KnownWorker<R::Worker>>,
    /// For each worker, the deadline that was last reported as exceeded.
    overdue: Vec<Deadline>,
    effects: VecDeque<Effect<R::Worker>>,
    /// Whether the worker rows and deadlines must be read once `effects` have been executed.
    is_unread: bool,
}

/// A worker's row as of the last check.
#[derive(Clone, Debug)]
struct KnownWorker<W> {
    epoch: u64,
    worker: Option<W>,
}

impl<R: DirectoryRows> Recovery<R> {
    /// Creates the state machine. It tests the file lock of a worker or client whose heartbeat has
    /// stalled for `grace`. A dead client's replies are kept for `orphans_after`, unless the client
    /// has set its own retention. That time starts when the death is detected.
    pub fn new(rows: R, grace: Duration, orphans_after: Duration) -> Self {
        let workers = usize::from(rows.workers());
        Self {
            beats: HeartbeatMonitor::new(workers + usize::from(rows.clients()), grace),
            rows,
            orphans_after,
            check_at: Instant::ZERO,
            scan_at: Instant::ZERO,
            rows_version: None,
            known: vec![KnownWorker { epoch: 0, worker: None }; workers],
            overdue: vec![Deadline::NONE; workers],
            effects: VecDeque::new(),
            is_unread: false,
        }
    }

    /// Returns the directory's rows.
    pub fn rows(&self) -> &R {
        &self.rows
    }

    /// Returns the workers that were present at the last check.
    pub fn workers(&self) -> impl Iterator<Item = &R::Worker> {
        self.known.iter().filter_map(|known| known.worker.as_ref())
    }

    fn worker_rows(&self) -> impl Iterator<Item = WorkerIndex> + use<R> {
        (0..self.rows.workers()).map(WorkerIndex)
    }

    fn client_rows(&self) -> impl Iterator<Item = ClientIndex> + use<R> {
        (0..self.rows.clients()).map(ClientIndex)
    }

    fn check_heartbeats(&mut self, now: Instant) {
        self.check_at = now + PASS_WATCH_EVERY;
        let workers_end = self.known.len();
        let (mut workers, mut clients) = (Vec::new(), Vec::new());
        self.beats.scan(now, self.rows.beats(), |row| match row.checked_sub(workers_end) {
            None => workers.push(WorkerIndex(row as u16)),
            Some(client) => clients.push(ClientIndex(client as u16)),
        });
        self.probe(now, workers, clients);
    }

    fn full_scan(&mut self, now: Instant) {
        self.scan_at = now + PASS_SCAN_EVERY;
        self.effects.push_back(Effect::CheckFile);
        let is_held = |epoch: u64| epoch % 2 == 1;
        let workers = self.worker_rows().filter(|row| is_held(self.rows.worker_epoch(*row)));
        let clients = self.client_rows().filter(|row| is_held(self.rows.client_epoch(*row)));
        let (workers, clients) = (workers.collect(), clients.collect());
        self.probe(now, workers, clients);
    }

    fn process_ended(&mut self, now: Instant, process: R::Process) {
        // Probe the process's worker rows even if their epoch says that they are free, because a
        // worker may have been killed while joining or leaving.
        let workers = self.worker_rows().filter(|row| self.rows.worker_process(*row) == process);
        let clients = self.client_rows().filter(|row| {
            self.rows.client_process(*row) == process && self.rows.client_epoch(*row) % 2 == 1
        });
        let (workers, clients) = (workers.collect(), clients.collect());
        self.probe(now, workers, clients);
    }

    fn probe(&mut self, now: Instant, workers: Vec<WorkerIndex>, clients: Vec<ClientIndex>) {
        self.effects.extend(workers.into_iter().map(Effect::ProbeWorker));
        if !clients.is_empty() {
            self.effects.push_back(Effect::Rehint(clients.clone()));
            let reclaim = |client| {
                let retention = self.rows.retention(client).unwrap_or(self.orphans_after);
                Effect::ReclaimClient { client, left_by: now - retention }
            };
            self.effects.extend(clients.into_iter().map(reclaim));
        }
        self.is_unread = true;
    }

    /// Reports the workers that joined or were lost since the last check.
    fn report_joins_and_losses(&mut self) {
        let roster = self.rows.rows_version();
        if self.rows_version.replace(roster) == Some(roster) {
            return;
        }
        for (row, known) in (0..).map(WorkerIndex).zip(&mut self.known) {
            let epoch = self.rows.worker_epoch(row);
            if known.epoch == epoch {
                continue;
            }
            known.epoch = epoch;
            self.effects.extend(known.worker.take().map(Effect::Lost));
            if epoch % 2 == 1 {
                let worker = self.rows.worker(row);
                known.worker = Some(worker.clone());
                self.effects.push_back(Effect::Joined(worker));
            }
        }
    }

    fn report_hung(&mut self) {
        for (worker, reported) in (0..).map(WorkerIndex).zip(&mut self.overdue) {
            let deadline = self.rows.deadline(worker);
            if deadline.is_abandoned() && std::mem::replace(reported, deadline) != deadline {
                self.effects.push_back(Effect::Hung(self.rows.worker(worker)));
            }
        }
    }
}

impl<R: DirectoryRows> Machine for Recovery<R> {
    type Input = Input<R::Process>;
    type Effect = Effect<R::Worker>;

    fn handle(&mut self, now: Instant, input: Self::Input) {
        match input {
            Input::CheckHeartbeats => self.check_heartbeats(now),
            Input::FullScan => self.full_scan(now),
            Input::ProcessEnded(process) => self.process_ended(now, process),
        }
    }

    fn handle_timeout(&mut self, now: Instant) {
        if now >= self.check_at {
            self.check_heartbeats(now);
        }
        if now >= self.scan_at {
            self.full_scan(now);
        }
    }

    fn poll_effect(&mut self) -> Option<Self::Effect> {
        if self.effects.is_empty() && std::mem::take(&mut self.is_unread) {
            self.report_joins_and_losses();
            self.report_hung();
        }
        self.effects.pop_front()
    }

    fn poll_timeout(&self) -> Option<Instant> {
        Some(self.check_at.min(self.scan_at))
    }
}

#[cfg(test)]
mod tests {
    use std::cell::{Cell, RefCell};
    use std::rc::Rc;
    use std::sync::atomic::AtomicU64;
    use std::sync::atomic::Ordering::Relaxed;

    use super::*;
    use crate::passes::deadline::RunClock;

    const GRACE: Duration = Duration::from_millis(300);
    const ORPHANS_AFTER: Duration = Duration::from_secs(60);
    const NONE: [Effect<&str>; 0] = [];

    /// A fake directory with two worker rows and two client rows.
    #[derive(Debug, Default)]
    struct Directory {
        beats: [AtomicU64; 4],
        roster: Cell<u64>,
        epochs: RefCell<[u64; 4]>,
        processes: RefCell<[u32; 4]>,
        names: RefCell<[&'static str; 2]>,
        deadlines: RefCell<[Deadline; 2]>,
        retentions: RefCell<[Option<Duration>; 2]>,
    }

    impl Directory {
        fn join(&self, row: usize, process: u32) {
            self.epochs.borrow_mut()[row] += 1;
            self.processes.borrow_mut()[row] = process;
            self.beats[row].store(1, Relaxed);
            self.roster.set(self.roster.get() + 1);
        }

        fn join_worker(&self, row: usize, process: u32, name: &'static str) {
            self.names.borrow_mut()[row] = name;
            self.join(row, process);
        }

        fn leave(&self, row: usize) {
            self.epochs.borrow_mut()[row] += 1;
            self.beats[row].store(0, Relaxed);
            self.roster.set(self.roster.get() + 1);
        }
    }

    impl DirectoryRows for Rc<Directory> {
        type Word = AtomicU64;
        type Process = u32;
        type Worker = &'static str;

        fn beats(&self) -> &[AtomicU64] {
            &self.beats
        }
        fn workers(&self) -> u16 {
            2
        }
        fn clients(&self) -> u16 {
            2
        }
        fn rows_version(&self) -> u64 {
            self.roster.get()
        }
        fn worker_epoch(&self, worker: WorkerIndex) -> u64 {
            self.epochs.borrow()[usize::from(worker.0)]
        }
        fn client_epoch(&self, client: ClientIndex) -> u64 {
            self.epochs.borrow()[2 + usize::from(client.0)]
        }
        fn worker_process(&self, worker: WorkerIndex) -> u32 {
            self.processes.borrow()[usize::from(worker.0)]
        }
        fn client_process(&self, client: ClientIndex) -> u32 {
            self.processes.borrow()[2 + usize::from(client.0)]
        }
        fn deadline(&self, worker: WorkerIndex) -> Deadline {
            self.deadlines.borrow()[usize::from(worker.0)]
        }
        fn retention(&self, client: ClientIndex) -> Option<Duration> {
            self.retentions.borrow()[usize::from(client.0)]
        }
        fn worker(&self, worker: WorkerIndex) -> &'static str {
            self.names.borrow()[usize::from(worker.0)]
        }
    }

    fn observer() -> (Rc<Directory>, Recovery<Rc<Directory>>) {
        let directory = Rc::new(Directory::default());
        let recovery = Recovery::new(Rc::clone(&directory), GRACE, ORPHANS_AFTER);
        (directory, recovery)
    }

    fn at(ms: u64) -> Instant {
        Instant::from_micros(ms * 1_000)
    }

    fn effects(recovery: &mut Recovery<Rc<Directory>>) -> Vec<Effect<&'static str>> {
        std::iter::from_fn(|| recovery.poll_effect()).collect()
    }

    fn handle(
        recovery: &mut Recovery<Rc<Directory>>,
        ms: u64,
        input: Input<u32>,
    ) -> Vec<Effect<&'static str>> {
        recovery.handle(at(ms), input);
        effects(recovery)
    }

    const WORKER_0: Effect<&str> = Effect::ProbeWorker(WorkerIndex(0));
    const WORKER_1: Effect<&str> = Effect::ProbeWorker(WorkerIndex(1));

    fn reclaim(client: u16, left_by_ms: u64) -> Effect<&'static str> {
        Effect::ReclaimClient { client: ClientIndex(client), left_by: at(left_by_ms) }
    }

    #[test]
    fn full_scan_checks_workers_then_repairs_the_hint_rings_then_checks_clients() {
        let (directory, mut recovery) = observer();
        assert_eq!(handle(&mut recovery, 0, Input::FullScan), [Effect::CheckFile]);
        directory.join_worker(1, 10, "w");
        directory.join(2, 11);
        directory.join(3, 12);
        let expected = [
            Effect::CheckFile,
            WORKER_1,
            Effect::Rehint(vec![ClientIndex(0), ClientIndex(1)]),
            reclaim(0, 10_000),
            reclaim(1, 10_000),
            Effect::Joined("w"),
        ];
        assert_eq!(handle(&mut recovery, 70_000, Input::FullScan), expected);
    }

    #[test]
    fn heartbeat_check_tests_only_the_locks_of_stalled_workers_and_clients() {
        let (directory, mut recovery) = observer();
        directory.join_worker(0, 10, "still");
        directory.join_worker(1, 10, "beats");
        directory.join(3, 12);
        let joined = [Effect::Joined("still"), Effect::Joined("beats")];
        assert_eq!(handle(&mut recovery, 0, Input::CheckHeartbeats), joined);
        directory.beats[1].store(2, Relaxed);
        let expected = [WORKER_0, Effect::Rehint(vec![ClientIndex(1)]), reclaim(1, 0)];
        assert_eq!(handle(&mut recovery, 300, Input::CheckHeartbeats), expected);
        assert_eq!(handle(&mut recovery, 301, Input::CheckHeartbeats), NONE);
    }

    #[test]
    fn when_a_process_exits_only_its_own_workers_and_clients_are_checked() {
        let (directory, mut recovery) = observer();
        directory.join_worker(0, 10, "a");
        directory.join_worker(1, 11, "b");
        directory.join(2, 10);
        let expected = [
            WORKER_0,
            Effect::Rehint(vec![ClientIndex(0)]),
            reclaim(0, 0),
            Effect::Joined("a"),
            Effect::Joined("b"),
        ];
        assert_eq!(handle(&mut recovery, 5, Input::ProcessEnded(10)), expected);
        // The process may have been killed while freeing its rows. Only the worker's row can then
        // need recovery.
        directory.leave(0);
        directory.leave(2);
        let expected = [WORKER_0, Effect::Lost("a")];
        assert_eq!(handle(&mut recovery, 6, Input::ProcessEnded(10)), expected);
        assert_eq!(handle(&mut recovery, 7, Input::ProcessEnded(12)), NONE);
    }

    #[test]
    fn dead_worker_is_reported_as_lost_after_its_passes_are_reclaimed() {
        let (directory, mut recovery) = observer();
        directory.join_worker(0, 10, "a");
        assert_eq!(handle(&mut recovery, 0, Input::CheckHeartbeats), [Effect::Joined("a")]);
        recovery.handle(at(1), Input::ProcessEnded(10));
        assert_eq!(recovery.poll_effect(), Some(WORKER_0));
        directory.leave(0);
        assert_eq!(effects(&mut recovery), [Effect::Lost("a")]);
        assert_eq!(recovery.workers().count(), 0);
    }

    #[test]
    fn replacing_a_worker_between_two_checks_reports_one_loss_and_one_join() {
        let (directory, mut recovery) = observer();
        directory.join_worker(0, 10, "a");
        assert_eq!(handle(&mut recovery, 0, Input::CheckHeartbeats), [Effect::Joined("a")]);
        directory.leave(0);
        directory.join_worker(0, 11, "b");
        let expected = [Effect::Lost("a"), Effect::Joined("b")];
        assert_eq!(handle(&mut recovery, 1, Input::CheckHeartbeats), expected);
        assert_eq!(recovery.workers().copied().collect::<Vec<_>>(), ["b"]);
    }

    #[test]
    fn pass_that_keeps_running_past_its_deadline_is_reported_once() {
        let (directory, mut recovery) = observer();
        directory.names.borrow_mut()[1] = "slow";
        let expire = |ms, is_disposable| {
            let mut clock = RunClock::new(at(ms));
            clock.tick(at(ms + 1));
            directory.deadlines.borrow_mut()[1] =
                clock.check(WorkerIndex(1), Deadline::at(at(ms)), Duration::ZERO, is_disposable);
        };
        // Only the worker's own process decides that a deadline has expired.
        directory.deadlines.borrow_mut()[1] = Deadline::at(at(100));
        assert_eq!(handle(&mut recovery, 30_000, Input::CheckHeartbeats), NONE);
        expire(100, false);
        assert_eq!(handle(&mut recovery, 30_001, Input::CheckHeartbeats), [Effect::Hung("slow")]);
        assert_eq!(handle(&mut recovery, 30_002, Input::CheckHeartbeats), NONE);
        expire(200, false);
        assert_eq!(handle(&mut recovery, 30_003, Input::CheckHeartbeats), [Effect::Hung("slow")]);
        expire(300, true);
        assert_eq!(handle(&mut recovery, 30_004, Input::CheckHeartbeats), NONE);
    }

    #[test]
    fn reply_retention_set_by_a_client_overrides_the_watchdog_default() {
        let (directory, mut recovery) = observer();
        directory.join(2, 11);
        directory.join(3, 12);
        *directory.retentions.borrow_mut() = [3_600, 1].map(|s| Some(Duration::from_secs(s)));
        let effects = handle(&mut recovery, 4_000_000, Input::FullScan);
        assert_eq!(effects[2..], [reclaim(0, 400_000), reclaim(1, 3_999_000)]);
    }

    #[test]
    fn heartbeat_checks_and_full_scans_have_separate_timers() {
        let (directory, mut recovery) = observer();
        directory.join_worker(0, 10, "a");
        assert_eq!(recovery.poll_timeout(), Some(Instant::ZERO));
        recovery.handle_timeout(at(0));
        assert_eq!(effects(&mut recovery), [Effect::CheckFile, WORKER_0, Effect::Joined("a")]);
        assert_eq!(recovery.poll_timeout(), Some(at(50)));
        recovery.handle_timeout(at(49));
        assert_eq!(recovery.poll_timeout(), Some(at(50)));
        let mut scans = Vec::new();
        for ms in (50..=2_000).step_by(50) {
            directory.beats[0].fetch_add(1, Relaxed);
            recovery.handle_timeout(at(ms));
            scans.extend(effects(&mut recovery).into_iter().map(|effect| (ms, effect)));
        }
        let expected = [1_000, 2_000].map(|ms| [(ms, Effect::CheckFile), (ms, WORKER_0)]);
        assert_eq!(scans, expected.concat());
    }
}
