//! Read-only snapshots of a pass directory.
//!
//! Each value is read separately while other processes keep writing, so the counts in a snapshot
//! may be slightly inconsistent. Liveness is checked by querying each row's lock, without taking
//! it.

use std::io;
use std::sync::atomic::Ordering::{Acquire, Relaxed};

use meshwork_protocol::job::progress::Progress;
use meshwork_protocol::passes::layout::Geometry;
use meshwork_protocol::passes::slot::{SlotState, SlotWord};
use meshwork_protocol::passes::{ClientIndex, ClosureId, PassId, WorkerIndex};
use meshwork_protocol::sort::OrderBy;
use meshwork_protocol::time::Instant;
use serde::Serialize;

use crate::passes::memory::locks::LockFile;
use crate::passes::memory::ring::PassRing;
use crate::passes::memory::rows::{ClosureRow, Holder};
use crate::runtime::clock::Clock;

/// A snapshot of the workers, clients and passes in a pass directory.
///
/// Other processes keep running while it is taken, so its counts may be slightly inconsistent.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct PassSnapshot {
    /// When the snapshot was taken, in microseconds since boot.
    pub taken_us: u64,
    /// The capacities that the pass file was created with.
    pub geometry: Geometry,
    /// The live workers, and dead workers that have not been reclaimed yet.
    pub workers: Vec<WorkerSnapshot>,
    /// The live clients, and clients that exited with passes still in flight.
    pub clients: Vec<ClientSnapshot>,
    /// The number of passes in flight across all clients.
    pub in_flight: InFlight,
    /// The directory's counters since the pass file was created.
    pub counters: PassCounters,
}

/// Whether a worker or client is alive.
#[doc(alias = "liveness")]
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Presence {
    /// The worker or client is alive. It still holds the file lock that it took when it joined.
    Alive,
    /// The worker or client has died, which released its file lock. A watchdog will recover its
    /// passes.
    Dead,
    /// The client has exited. Its passes keep running, and the next client with the same name
    /// inherits them.
    Left,
}

impl Presence {
    /// Returns `alive`, `dead` or `left`.
    pub fn name(self) -> &'static str {
        match self {
            Self::Alive => "alive",
            Self::Dead => "dead",
            Self::Left => "left",
        }
    }
}

/// The state of one worker in a [`PassSnapshot`].
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct WorkerSnapshot {
    /// The worker's index in the directory's table of workers.
    pub worker: WorkerIndex,
    /// A number that tells this worker apart from others that used the same worker index at a
    /// different time. An index is reused after its worker exits.
    pub epoch: u64,
    /// The worker's name.
    pub name: String,
    /// The worker's process id, as seen in its own PID namespace.
    pub pid: u32,
    /// Whether the worker is alive.
    pub state: Presence,
    /// The time since the worker joined, in microseconds.
    pub up_us: u64,
    /// The worker's heartbeat counter, which keeps increasing while its process runs.
    pub beat: u64,
    /// The number of passes that the worker has finished.
    pub finished: u64,
    /// The closures that the worker can run, by name, or by id if they have no name.
    pub runs: Vec<String>,
    /// The pass that the worker is running, if any.
    pub running: Option<RunningPass>,
}

/// A pass that a worker is currently running.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct RunningPass {
    /// The id of the pass.
    pub pass: PassId,
    /// The name of the closure, or its id if it has no name.
    pub closure: String,
    /// The attempt number, counted from 0.
    pub attempt: u8,
    /// The time left until the deadline, in microseconds. Negative if the deadline has passed, and
    /// `None` if there is no deadline.
    pub left_us: Option<i64>,
    /// The closure's latest progress report, if any.
    pub progress: Option<Progress>,
}

/// The state of one client in a [`PassSnapshot`].
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct ClientSnapshot {
    /// The client's index in the directory's table of clients.
    pub client: ClientIndex,
    /// A number that tells this client apart from others that used the same client index at a
    /// different time. An index is reused after its client exits.
    pub epoch: u64,
    /// The client's name.
    pub name: String,
    /// The client's process id, as seen in its own PID namespace.
    pub pid: u32,
    /// Whether the client is alive.
    pub state: Presence,
    /// The time since the client joined, in microseconds.
    pub up_us: u64,
    /// The index of the client's first slot.
    pub first_slot: u32,
    /// The number of slots that the client has. Each holds one pass in flight.
    pub slots: u32,
    /// The number of the client's passes in flight, by state.
    pub in_flight: InFlight,
    /// The number of replies that the client has collected.
    pub collected: u64,
}

/// The number of passes in flight, by state.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct InFlight {
    /// The number of passes waiting for a worker.
    pub ready: u32,
    /// The number of passes that workers are running.
    pub claimed: u32,
    /// The number of finished passes whose reply has not been collected.
    pub done: u32,
}

impl InFlight {
    /// Returns the total number of passes in flight.
    pub fn total(self) -> u32 {
        self.ready + self.claimed + self.done
    }

    fn add(&mut self, other: Self) {
        self.ready += other.ready;
        self.claimed += other.claimed;
        self.done += other.done;
    }
}

/// The counters of a pass directory since its pass file was created.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct PassCounters {
    /// The number of passes that were queued again after their worker died.
    pub requeued: u64,
    /// The number of passes whose worker died on every allowed attempt, excluding those that
    /// finished as `Interrupted`.
    pub poisoned: u64,
    /// The number of uncollected replies that clients inherited from earlier clients with the same
    /// name.
    pub adopted: u64,
    /// The number of replies that were dropped because no client collected them.
    pub orphaned: u64,
}

/// The throughput of a pass directory between two snapshots.
#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
pub struct PassRates {
    /// Passes finished per second. Workers that left between the snapshots are not counted.
    pub finished_per_s: f64,
    /// Replies collected per second. Clients that left between the snapshots are not counted.
    pub collected_per_s: f64,
}

impl PassRates {
    /// Computes the throughput between two snapshots of the same directory.
    pub fn between(earlier: &PassSnapshot, later: &PassSnapshot) -> Self {
        let finished = |all: &PassSnapshot| -> Vec<(u16, u64, u64)> {
            all.workers.iter().map(|w| (w.worker.0, w.epoch, w.finished)).collect()
        };
        let collected = |all: &PassSnapshot| -> Vec<(u16, u64, u64)> {
            all.clients.iter().map(|c| (c.client.0, c.epoch, c.collected)).collect()
        };
        let seconds = later.taken_us.saturating_sub(earlier.taken_us).max(1) as f64 / 1e6;
        Self {
            finished_per_s: total_increase(&finished(earlier), &finished(later)) as f64 / seconds,
            collected_per_s: total_increase(&collected(earlier), &collected(later)) as f64
                / seconds,
        }
    }
}

/// Returns the total increase in the counts of workers or clients. Each tuple is
/// `(index, epoch, count)`. A worker or client that is missing from `earlier` counts from zero.
fn total_increase(earlier: &[(u16, u64, u64)], later: &[(u16, u64, u64)]) -> u64 {
    let before = |index, epoch| {
        let found = earlier.iter().find(|row| row.0 == index && row.1 == epoch);
        found.map_or(0, |row| row.2)
    };
    let each =
        later.iter().map(|(index, epoch, count)| count.saturating_sub(before(*index, *epoch)));
    each.fold(0, u64::saturating_add)
}

impl PassSnapshot {
    /// Takes a snapshot from a directory's shared memory and lock file.
    ///
    /// # Errors
    ///
    /// Returns an error if the lock file cannot be queried.
    #[doc(hidden)]
    pub fn take(ring: &PassRing, locks: &LockFile) -> io::Result<Self> {
        let taken_us = Clock.now().as_micros();
        let mut workers = worker_rows(ring, locks, taken_us)?;
        let mut clients = client_rows(ring, locks, taken_us)?;
        let mut in_flight = InFlight::default();
        for client in &mut clients {
            for slot in ring.range(client.client) {
                let word = ring.word(slot);
                match word.state() {
                    Some(SlotState::Ready) => client.in_flight.ready += 1,
                    Some(SlotState::Done) => client.in_flight.done += 1,
                    Some(SlotState::Claimed) => {
                        client.in_flight.claimed += 1;
                        let worker = workers.iter_mut().find(|row| row.worker == word.worker());
                        if let Some(worker) = worker {
                            worker.running = Some(running(ring, slot, word, taken_us));
                        }
                    }
                    Some(SlotState::Free) | None => {}
                }
            }
            in_flight.add(client.in_flight);
        }
        let header = ring.header();
        let counters = PassCounters {
            requeued: header.requeued.load(Relaxed),
            poisoned: header.poisoned.load(Relaxed),
            adopted: header.adopted.load(Relaxed),
            orphaned: header.orphaned.load(Relaxed),
        };
        Ok(Self {
            taken_us,
            geometry: ring.layout().geometry,
            workers,
            clients,
            in_flight,
            counters,
        })
    }
}

fn worker_rows(
    ring: &PassRing,
    locks: &LockFile,
    taken_us: u64,
) -> io::Result<Vec<WorkerSnapshot>> {
    let mut rows = Vec::new();
    for (index, row) in ring.workers().iter().enumerate() {
        let Some(epoch) = epoch_if_held(&row.holder) else { continue };
        let worker = WorkerIndex(index as u16);
        let is_held = locks.is_held(worker.lock_byte())?;
        let mut runs = Vec::new();
        for (word, bits) in row.runs.iter().enumerate() {
            let mut bits = bits.load(Acquire);
            while bits != 0 {
                let closure = &ring.closures()[word * 64 + bits.trailing_zeros() as usize];
                runs.extend(closure_name(closure));
                bits &= bits - 1;
            }
        }
        runs.order_by(Ord::cmp);
        rows.push(WorkerSnapshot {
            worker,
            epoch,
            name: row.name.read(),
            pid: row.holder.pid.load(Relaxed),
            state: if is_held { Presence::Alive } else { Presence::Dead },
            up_us: taken_us.saturating_sub(row.holder.joined_us.load(Relaxed)),
            beat: ring.beats()[index].load(Relaxed),
            finished: row.finished().load(Relaxed),
            runs,
            running: None,
        });
    }
    Ok(rows)
}

fn client_rows(
    ring: &PassRing,
    locks: &LockFile,
    taken_us: u64,
) -> io::Result<Vec<ClientSnapshot>> {
    let mut rows = Vec::new();
    for (index, row) in ring.clients().iter().enumerate() {
        let Some(epoch) = epoch_if_held(&row.holder) else { continue };
        let client = ClientIndex(index as u16);
        // Check `left_us` first, because a watchdog may briefly hold the lock of a departed client.
        let state = match row.left_us().load(Relaxed) {
            0 if locks.is_held(client.lock_byte())? => Presence::Alive,
            0 => Presence::Dead,
            _ => Presence::Left,
        };
        let range = ring.range(client);
        rows.push(ClientSnapshot {
            client,
            epoch,
            name: row.name.read(),
            pid: row.holder.pid.load(Relaxed),
            state,
            up_us: taken_us.saturating_sub(row.holder.joined_us.load(Relaxed)),
            first_slot: range.start,
            slots: range.len() as u32,
            in_flight: InFlight::default(),
            collected: row.collected().load(Relaxed),
        });
    }
    Ok(rows)
}

/// Returns the row's epoch if a worker or client, alive or dead, occupies the row.
fn epoch_if_held(holder: &Holder) -> Option<u64> {
    let epoch = holder.epoch.load(Acquire);
    (epoch % 2 == 1).then_some(epoch)
}

fn running(ring: &PassRing, slot: u32, word: SlotWord, taken_us: u64) -> RunningPass {
    let call = ring.call(slot);
    let row = ring.worker(word.worker());
    let deadline_us = row.deadline().time().map_or(0, Instant::as_micros);
    let is_timed = deadline_us != 0 && row.current().load(Relaxed) == u64::from(slot) + 1;
    let pass = PassId { slot, generation: word.generation() };
    RunningPass {
        pass,
        progress: ring.progress_of(pass).map(|report| report.progress),
        closure: name_of(ring, call.closure),
        attempt: word.attempt(),
        left_us: is_timed.then(|| left(deadline_us, taken_us)),
    }
}

fn left(deadline_us: u64, now_us: u64) -> i64 {
    let left = i128::from(deadline_us) - i128::from(now_us);
    i64::try_from(left).unwrap_or(i64::MAX)
}

fn name_of(ring: &PassRing, closure: ClosureId) -> String {
    let row = ring.find_closure(closure).map(|row| &ring.closures()[usize::from(row)]);
    row.and_then(closure_name).unwrap_or_else(|| closure.to_string())
}

fn closure_name(row: &ClosureRow) -> Option<String> {
    let name = row.name.read();
    if name.is_empty() { row.id().map(|id| id.to_string()) } else { Some(name) }
}
