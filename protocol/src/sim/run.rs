//! Runs a scenario with many seeds, and reports a failing seed so that it can be replayed.

/// The value of `MESHWORK_SEEDS` at which every scenario runs its full number of seeds.
/// `./tests/run --full` uses this value.
pub const RUNS: u64 = 1_000;

/// The number of runs if `MESHWORK_SEEDS` is not set, as under a plain `cargo test`.
const QUICK_RUNS: u64 = 20;

/// Runs `scenario` once per seed, starting at seed 1. `default` is the number of seeds if the
/// configured number of runs is [`RUNS`]. Otherwise the number of seeds is scaled in proportion,
/// but is at least one.
///
/// `MESHWORK_SEEDS` sets the number of runs, which defaults to 20. `MESHWORK_SEED=s` runs that seed alone. A seed that
/// fails is printed with the command that replays it.
///
/// # Panics
/// Panics if either variable is not a number, or if `scenario` panics.
pub fn for_seeds(default: u64, mut scenario: impl FnMut(u64)) {
    let number = |name: &str| {
        std::env::var(name).ok().map(|text| {
            text.parse::<u64>().unwrap_or_else(|e| panic!("{name}={text:?} is not a number: {e}"))
        })
    };
    let seeds = match number("MESHWORK_SEED") {
        Some(seed) => seed..=seed,
        None => 1..=seeds(default, number("MESHWORK_SEEDS").unwrap_or(QUICK_RUNS)),
    };
    for seed in seeds {
        let _reporter = SeedReporter(seed);
        scenario(seed);
    }
}

/// Scales the seed count `default` by `runs / RUNS`, with a minimum of 1.
fn seeds(default: u64, runs: u64) -> u64 {
    (default.saturating_mul(runs) / RUNS).max(1)
}

struct SeedReporter(u64);

impl Drop for SeedReporter {
    #[allow(clippy::print_stderr, reason = "it tells the reader of a test what to type")]
    fn drop(&mut self) {
        if std::thread::panicking() {
            let thread = std::thread::current();
            eprintln!(
                "seed {seed} failed; replay it, each step told, with\n  MESHWORK_SEED={seed} MESHWORK_TRACE=1 cargo \
                 test -p meshwork-protocol --features sim {name}",
                seed = self.0,
                name = thread.name().unwrap_or_default(),
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn seed_count_scales_with_the_number_of_runs() {
        assert_eq!(
            [seeds(8, 1_000), seeds(8, 20_000), seeds(200, 100), seeds(8, 1)],
            [8, 160, 20, 1]
        );
    }
}
