//! Pins the client and the worker to separate CPUs. Otherwise the scheduler sometimes puts both on
//! one CPU. A hardware baseline could then be slower than the measured result, although it should
//! be a lower bound.

use std::sync::LazyLock;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;

use rustix::thread::{CpuSet, sched_getaffinity, sched_setaffinity};

/// The CPUs that this program is allowed to use. Choose them with `taskset`.
pub(crate) static ALLOWED: LazyLock<Vec<usize>> = LazyLock::new(|| {
    let set = sched_getaffinity(None).expect("a thread knows its processors");
    (0..CpuSet::MAX_CPU).filter(|cpu| set.is_set(*cpu)).collect()
});

static IS_SWAPPED: AtomicBool = AtomicBool::new(false);

/// Pins this thread to the client's CPU for `round`. Client and worker swap CPUs every two rounds.
/// Exits if only one CPU is available.
pub(crate) fn pin_client(round: usize) {
    IS_SWAPPED.store(is_swapped(round), Relaxed);
    pin(&pair()[..1]);
}

/// Returns `true` if the client uses the second CPU in `round`.
pub(crate) fn is_swapped(round: usize) -> bool {
    round / 2 % 2 == 1
}

/// Calls `start` on the worker's CPU, so that the threads and processes it spawns run there.
pub(crate) fn as_worker<T>(start: impl FnOnce() -> T) -> T {
    on(&pair()[1..], start)
}

/// Calls `run` pinned to `cpus`. Any threads and processes that it spawns inherit the affinity.
pub(crate) fn on<T>(cpus: &[usize], run: impl FnOnce() -> T) -> T {
    let before = sched_getaffinity(None).expect("a thread knows its processors");
    pin(cpus);
    let result = run();
    sched_setaffinity(None, &before).expect("it had them");
    result
}

/// Returns the client's CPU and the worker's CPU.
fn pair() -> [usize; 2] {
    let [first, second, ..] = ALLOWED[..] else {
        eprintln!(
            "error: this needs two processors, and may run on processor {} alone: sides that take turns on one \
             measure the scheduler",
            ALLOWED[0]
        );
        std::process::exit(2);
    };
    if IS_SWAPPED.load(Relaxed) { [second, first] } else { [first, second] }
}

fn pin(cpus: &[usize]) {
    let mut set = CpuSet::new();
    cpus.iter().for_each(|cpu| set.set(*cpu));
    sched_setaffinity(None, &set).expect("they are among those allowed");
}

/// Describes the CPU model and the two CPUs in use.
pub(crate) fn description() -> String {
    let info = std::fs::read_to_string("/proc/cpuinfo").unwrap_or_default();
    let field = |name: &str| {
        let mut fields = info.lines().filter_map(|line| line.split_once(':'));
        fields.find(|(key, _)| key.trim() == name).map_or("unknown", |(_, value)| value.trim())
    };
    let [name, family, model] = ["model name", "cpu family", "model"].map(field);
    format!("{name} (family {family}, model {model}), processors {} and {}", ALLOWED[0], ALLOWED[1])
}
