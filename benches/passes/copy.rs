//! Compares two ways to transfer 64 KiB: as a pass between processes, and with a hand-written copy
//! between threads.
//!
//! The hand-written version shares [`DEPTH`] buffers between two threads, each buffer with a word
//! that marks its current owner. One thread copies in and the other copies out. Both versions make
//! the same two copies on the same two CPUs, so their ratio is the overhead of passes. The
//! hand-written version is also a lower bound for two processes with shared memory, which would add
//! address translation for each process.

use std::hint::{black_box, spin_loop};
use std::sync::atomic::Ordering::{Acquire, Release};
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, Mutex};
use std::time::Instant;

use meshwork::passes::Spin;
use meshwork_actors::passes::client::pass::{Pass, PassOutcome, SubmitError};
use meshwork_actors::passes::client::{ClientOptions, PassClient};
use meshwork_actors::passes::directory::host::PassHost;

use crate::common::shared_directory;
use crate::worker::{KEEP, Role};

/// The number of transfers in flight, in both versions.
pub(crate) const DEPTH: usize = 16;

const BYTES: usize = 64 << 10;
const WARM_UP: usize = 2_000;
const COPIES: usize = 20_000;

/// Transfers per second.
pub(crate) struct Rates {
    /// The rate with passes.
    pub(crate) passes: f64,
    /// The rate of the hand-written copy.
    pub(crate) by_hand: f64,
}

/// Measures both versions once. Their order alternates between rounds.
pub(crate) fn rates_per_s(round: usize) -> Rates {
    if round.is_multiple_of(2) {
        Rates { passes: passes_per_s(), by_hand: by_hand_per_s() }
    } else {
        Rates { by_hand: by_hand_per_s(), passes: passes_per_s() }
    }
}

fn passes_per_s() -> f64 {
    let directory = shared_directory();
    let host = PassHost::open(directory.path(), None).expect("a fresh directory");
    let _worker = Role::Worker(directory.path().to_owned(), Spin::Adaptive).start();
    let options = ClientOptions { name: "bench".to_owned(), ..ClientOptions::default() };
    let client = PassClient::join(&host, options).expect("there is a free row");
    let pass = Pass::named(KEEP, vec![7; BYTES]);
    let pump = |passes: usize| {
        let (mut submitted, mut collected) = (0, 0);
        while collected < passes {
            while submitted < passes && submitted - collected < DEPTH {
                match client.submit(&pass) {
                    Ok(_) => submitted += 1,
                    Err(SubmitError::Busy(_)) => break,
                    Err(error) => panic!("a pass was refused: {error}"),
                }
            }
            collected += client.poll(|completion| {
                let PassOutcome::Returned(_) = completion.outcome else {
                    panic!("the pass ended as {completion:?}");
                };
            });
        }
    };
    per_s(pump)
}

fn by_hand_per_s() -> f64 {
    let buffers: Arc<Vec<Buffer>> = Arc::new((0..DEPTH).map(|_| Buffer::new()).collect());
    let stop = Arc::new(AtomicBool::new(false));
    let (taken, stopped) = (Arc::clone(&buffers), Arc::clone(&stop));
    let copier = std::thread::spawn(move || take_until_stopped(&taken, &stopped));
    let bytes = vec![7; BYTES];
    let per_s = per_s(|copies| {
        for copy in 0..copies {
            buffers[copy % DEPTH].put(black_box(&bytes));
        }
        buffers.iter().for_each(|buffer| buffer.wait_until(EMPTY));
    });
    stop.store(true, Release);
    copier.join().expect("a copier does not panic");
    per_s
}

fn per_s(mut pump: impl FnMut(usize)) -> f64 {
    pump(WARM_UP);
    let begin = Instant::now();
    pump(COPIES);
    COPIES as f64 / begin.elapsed().as_secs_f64()
}

const EMPTY: u64 = 0;
const FULL: u64 = 1;

/// A buffer that belongs to the producer while it is empty, and to the consumer while it is full.
struct Buffer {
    state: Line,
    /// Never contended, because `state` decides which side may lock it.
    bytes: Mutex<Vec<u8>>,
}

/// A word padded to two cache lines, because the CPU prefetches the adjacent line.
#[repr(align(128))]
struct Line(AtomicU64);

impl Buffer {
    fn new() -> Self {
        Self { state: Line(AtomicU64::new(EMPTY)), bytes: Mutex::new(vec![0; BYTES]) }
    }

    fn put(&self, from: &[u8]) {
        self.wait_until(EMPTY);
        self.bytes.try_lock().expect("it is this one's turn").copy_from_slice(from);
        self.state.0.store(FULL, Release);
    }

    fn take(&self, into: &mut [u8]) {
        into.copy_from_slice(&self.bytes.try_lock().expect("it is this one's turn"));
        self.state.0.store(EMPTY, Release);
    }

    fn is(&self, state: u64) -> bool {
        self.state.0.load(Acquire) == state
    }

    fn wait_until(&self, state: u64) {
        while !self.is(state) {
            spin_loop();
        }
    }
}

/// Cycles through the buffers, and copies out of each as soon as it is full.
fn take_until_stopped(buffers: &[Buffer], stop: &AtomicBool) {
    let mut bytes = vec![0; BYTES];
    for buffer in buffers.iter().cycle() {
        while !buffer.is(FULL) {
            if stop.load(Acquire) {
                return;
            }
            spin_loop();
        }
        buffer.take(black_box(&mut bytes));
    }
}
