//! Compares the simulator's digests with golden files. Each digest is a hash of the content and
//! timing of every message in one run with random faults. There are 200 seeds, for membership alone
//! and for a whole mesh with jobs.
//!
//! A pure refactoring changes no digest. If you change the behaviour of the state machines or the
//! simulator's use of random numbers, regenerate the files and explain why:
//! `MESHWORK_BLESS=1 cargo test -p meshwork-protocol --features sim simulation::digests`.

use std::fmt::Write;
use std::path::Path;
use std::time::Duration;

use meshwork_protocol::sim::World;
use meshwork_test_support::sized;

const SEEDS: u64 = 200;

/// Runs each seed, and compares its digest with the file `golden` in `tests/golden`.
fn assert_golden(golden: &str, mut run: impl FnMut(u64) -> World) {
    let golden = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/golden").join(golden);
    let mut digests = String::new();
    let bless = std::env::var_os("MESHWORK_BLESS").is_some();
    let seeds = if bless { SEEDS } else { sized(50, SEEDS) };
    for seed in 1..=seeds {
        let world = run(seed);
        let (digest, datagrams) = (world.digest(), world.datagrams());
        writeln!(digests, "{seed} {digest:016x} {datagrams}").expect("a string takes all");
    }
    if bless {
        std::fs::write(&golden, &digests).expect("the golden file can be written");
    }
    let golden = std::fs::read_to_string(&golden).expect("the golden file is there");
    let differs = |(was, is): &(&str, &str)| was != is;
    let changed = golden.lines().zip(digests.lines()).filter(differs).count();
    let first = golden.lines().zip(digests.lines()).find(differs);
    assert!(changed == 0, "{changed} of {seeds} runs differ; the first (was, is): {first:?}");
    assert_eq!(golden.lines().count(), SEEDS as usize);
}

#[test]
fn membership_runs_match_golden_file() {
    assert_golden("sim_digests.txt", |seed| {
        let mut world = super::common::chaos(seed);
        world.run_for(Duration::from_secs(5));
        world
    });
}

#[test]
fn job_simulations_match_golden_file() {
    assert_golden("sim_jobs_digests.txt", |seed| {
        let mut world = super::chaos::chaos(seed, |_| ());
        super::jobs_common::settle(&mut world);
        world
    });
}
