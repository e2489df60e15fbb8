//! Measures the floors: hardware baselines from the same run, against which results are compared.

use std::hint::{black_box, spin_loop};
use std::sync::Arc;
use std::sync::atomic::Ordering::{Acquire, Relaxed, Release};
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64};
use std::time::Instant;

use rustix::thread::futex::{self, Flags};
use rustix::time::{ClockId, clock_gettime};

use super::pinning::as_worker;
use super::{IDLE, median};

/// The number of cache line round trips in one timed batch.
const LINE_BATCH: u32 = 1_000;
const LINE_WARM_UP: usize = 20;
const LINE_BATCHES: usize = 201;
/// The number of round trips that are each timed after 5 ms of sleep.
const IDLE_TRIPS: usize = 100;
const WAKES_OF_NOBODY: u32 = 100_000;
const WAKES: usize = 50;
const CLOCK_READINGS: u32 = 200_000;

/// The floors of one round.
#[derive(Clone, Copy)]
pub(crate) struct Floors {
    /// The round-trip time of a cache line between two threads.
    pub(crate) line_rtt_ns: f64,
    /// The time of a single such round trip after a 5 ms sleep, including two clock reads.
    pub(crate) line_rtt_idle_ns: f64,
    /// The time of a futex wake with no waiter.
    pub(crate) wake_nobody_ns: f64,
    /// The time from a futex wake until the woken thread runs, after it slept for 5 ms.
    pub(crate) wake_to_run_ns: f64,
    /// The time to read the coarse clock, which a watchdog does before each scan.
    pub(crate) clock_ns: f64,
}

impl Floors {
    /// Measures all floors on this round's pair of CPUs.
    pub(crate) fn measure() -> Self {
        let (line_rtt_idle_ns, line_rtt_ns) = line_round_trips_ns();
        Self {
            line_rtt_ns,
            line_rtt_idle_ns,
            wake_nobody_ns: wake_nobody_ns(),
            wake_to_run_ns: wake_to_run_ns(),
            clock_ns: clock_ns(),
        }
    }

    /// Returns the median of each floor.
    pub(crate) fn medians(rounds: &[Self]) -> Self {
        let of = |each: fn(&Self) -> f64| median(rounds.iter().map(each));
        Self {
            line_rtt_ns: of(|floors| floors.line_rtt_ns),
            line_rtt_idle_ns: of(|floors| floors.line_rtt_idle_ns),
            wake_nobody_ns: of(|floors| floors.wake_nobody_ns),
            wake_to_run_ns: of(|floors| floors.wake_to_run_ns),
            clock_ns: of(|floors| floors.clock_ns),
        }
    }
}

/// A word padded to two cache lines, because the CPU prefetches the adjacent line.
#[repr(align(128))]
#[derive(Default)]
struct Line(AtomicU64);

/// Returns two round-trip times of a cache line: after a sleep, and back to back. Neither thread
/// executes a pause instruction while it spins, because that instruction takes as long as a
/// transfer between nearby cores.
fn line_round_trips_ns() -> (f64, f64) {
    const END: u64 = u64::MAX;
    let (Line(there), Line(back)) = &<(Line, Line)>::default();
    let echo = || {
        let mut last = 0;
        while last != END {
            let turn = there.load(Acquire);
            if turn != last {
                back.store(turn, Release);
                last = turn;
            }
        }
    };
    let mut turn = 0;
    let mut trips_ns = |trips: u32| {
        let begin = Instant::now();
        for _ in 0..trips {
            turn += 1;
            there.store(turn, Release);
            while black_box(back.load(Acquire)) != turn {}
        }
        begin.elapsed().as_nanos() as f64 / f64::from(trips)
    };
    std::thread::scope(|scope| {
        as_worker(|| scope.spawn(echo));
        let idle = median((0..IDLE_TRIPS).map(|_| {
            std::thread::sleep(IDLE);
            trips_ns(1)
        }));
        let batches: Vec<_> =
            (0..LINE_WARM_UP + LINE_BATCHES).map(|_| trips_ns(LINE_BATCH)).collect();
        there.store(END, Release);
        (idle, median(batches.into_iter().skip(LINE_WARM_UP)))
    })
}

fn wake_nobody_ns() -> f64 {
    let word = AtomicU32::new(0);
    let begin = Instant::now();
    for _ in 0..WAKES_OF_NOBODY {
        futex::wake(&word, Flags::empty(), 1).expect("the word is mapped");
    }
    begin.elapsed().as_nanos() as f64 / f64::from(WAKES_OF_NOBODY)
}

/// The state of a thread that sleeps on `word` and records when it woke.
#[derive(Default)]
struct Sleeper {
    word: AtomicU32,
    ran_ns: AtomicU64,
    stop: AtomicBool,
}

impl Sleeper {
    fn wake(&self) {
        self.word.fetch_add(1, Release);
        futex::wake(&self.word, Flags::empty(), 1).expect("the word is mapped");
    }
}

fn wake_to_run_ns() -> f64 {
    let begin = Instant::now();
    let since = move || begin.elapsed().as_nanos() as u64;
    let sleeper = Arc::new(Sleeper::default());
    let other = Arc::clone(&sleeper);
    let sleep = move || {
        let mut seen = 0;
        while !other.stop.load(Acquire) {
            // The check below handles spurious wake-ups and a word that has already changed.
            let _ = futex::wait(&other.word, Flags::empty(), seen, None);
            let word = other.word.load(Acquire);
            if word != seen {
                seen = word;
                other.ran_ns.store(since(), Release);
            }
        }
    };
    let thread = as_worker(|| std::thread::spawn(sleep));
    let times: Vec<f64> = (0..WAKES)
        .map(|_| {
            std::thread::sleep(IDLE);
            sleeper.ran_ns.store(0, Relaxed);
            let called = since();
            sleeper.wake();
            while sleeper.ran_ns.load(Acquire) == 0 {
                spin_loop();
            }
            (sleeper.ran_ns.load(Acquire) - called) as f64
        })
        .collect();
    sleeper.stop.store(true, Release);
    sleeper.wake();
    thread.join().expect("a sleeper does not panic");
    median(times)
}

fn clock_ns() -> f64 {
    let begin = Instant::now();
    for _ in 0..CLOCK_READINGS {
        black_box(clock_gettime(ClockId::MonotonicCoarse));
    }
    begin.elapsed().as_nanos() as f64 / f64::from(CLOCK_READINGS)
}
