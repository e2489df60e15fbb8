//! Measures back-to-back round trips and the CPU use of an idle worker.

use std::time::{Duration, Instant};

use meshwork::passes::Spin;
use tempfile::TempDir;

use crate::common::echo::Echoes;
use crate::common::pinning::as_worker;
use crate::common::process::Process;
use crate::common::scenario::pump;
use crate::common::{median, shared_directory};
use crate::worker::Role;

/// The number of timed batches of back-to-back round trips.
const BATCHES: usize = 100;
const BATCH: u64 = 1_000;
/// How long the CPU use of an idle worker is measured.
const WATCHED: Duration = Duration::from_secs(5);
/// The number of passes that the worker runs before it goes idle.
const WARM_UP: u64 = 50_000;

/// A client and a worker process. Fields are dropped in this order: the worker before its files.
pub(crate) struct Bench {
    pub(crate) echoes: Echoes,
    worker: Process,
    _directory: TempDir,
}

impl Bench {
    /// Creates a new directory with one client and one worker.
    pub(crate) fn open(spin: Spin) -> Self {
        let directory = shared_directory();
        let echoes = Echoes::join(directory.path());
        let worker = as_worker(|| Role::Worker(directory.path().to_owned(), spin).start());
        Self { echoes, worker, _directory: directory }
    }

    /// Returns the round-trip time with one pass in flight, as the median over batches.
    pub(crate) fn rtt_depth1_ns(&mut self) -> f64 {
        let times = (0..BATCHES).map(|_| {
            let begin = Instant::now();
            for _ in 0..BATCH {
                pump(&mut self.echoes, 1);
            }
            begin.elapsed().as_nanos() as f64 / BATCH as f64
        });
        median(times)
    }
}

/// Returns the percentage of a core that an idle worker process uses.
pub(crate) fn idle_cpu_percent() -> f64 {
    let mut bench = Bench::open(Spin::Adaptive);
    pump(&mut bench.echoes, WARM_UP);
    // The worker spins for a while after its last pass.
    std::thread::sleep(Duration::from_millis(200));
    let pid = bench.worker.0.id();
    let (begin, before) = (Instant::now(), cpu_time(pid));
    std::thread::sleep(WATCHED);
    let spent = cpu_time(pid) - before;
    100.0 * spent.as_secs_f64() / begin.elapsed().as_secs_f64()
}

/// Returns the CPU time of all threads of a process. The resolution is 1 ns if the kernel has
/// `schedstat`, and otherwise 10 ms.
fn cpu_time(pid: u32) -> Duration {
    let threads = std::fs::read_dir(format!("/proc/{pid}/task")).expect("the process is there");
    let ns: Option<u64> = threads
        .map(|thread| {
            let text = std::fs::read_to_string(thread.ok()?.path().join("schedstat")).ok()?;
            text.split_whitespace().next()?.parse::<u64>().ok()
        })
        .sum();
    match ns {
        Some(ns) if ns > 0 => Duration::from_nanos(ns),
        _ => {
            let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).expect("it is there");
            let after_name = stat.rsplit_once(')').map_or("", |(_, rest)| rest);
            let fields = after_name.split_whitespace().skip(11).take(2);
            let ticks = fields.map(|ticks| ticks.parse::<u64>().expect("a number")).sum::<u64>();
            Duration::from_millis(10 * ticks)
        }
    }
}
