//! The scenario code shared by all compared implementations.

use std::time::Instant;

use super::{IDLE, median};

/// The maximum number of passes in flight. This is the default of a meshwork client.
pub(crate) const IN_FLIGHT: u64 = 512;
/// The number of untimed warm-up passes.
const WARM_UP: u64 = 50_000;
/// The number of passes per throughput measurement.
const PASSES: u64 = 2_000_000;
/// The number of passes per measurement of submission cost.
const SUBMITS: u64 = 500_000;
/// The number of submissions between two readings of the clock.
const BURST: u64 = 64;
/// The number of round trips per measurement.
const ROUND_TRIPS: usize = 100;

/// One way to hand passes to a worker and to get their results.
pub(crate) trait Client {
    /// Submits a pass; false if there is no room.
    fn submit(&mut self) -> bool;

    /// Collects and checks the available results, and returns their number.
    fn collect(&mut self) -> u64;

    /// Returns the number of results that differed from the submitted arguments.
    fn wrong(&self) -> u64;
}

/// Returns the passes per second with 512 in flight. Every pass is accepted and completed.
pub(crate) fn throughput_per_s(client: &mut impl Client) -> f64 {
    pump(client, WARM_UP);
    let begin = Instant::now();
    pump(client, PASSES);
    let per_s = PASSES as f64 / begin.elapsed().as_secs_f64();
    assert_all_right(client);
    per_s
}

/// Runs `passes` passes to completion, keeping as many in flight as allowed.
pub(crate) fn pump(client: &mut impl Client, passes: u64) {
    let (mut submitted, mut collected) = (0, 0);
    while collected < passes {
        while submitted < passes && submitted - collected < IN_FLIGHT && client.submit() {
            submitted += 1;
        }
        collected += client.collect();
    }
}

/// The cost of submission, in nanoseconds per accepted pass.
pub(crate) struct SubmitNs {
    /// The cost of submission alone, in bursts of 64 for which room was made beforehand. Includes
    /// retries.
    pub(crate) burst: f64,
    /// The cost of continuous submission, including retries and collecting results to make room.
    pub(crate) sustained: f64,
}

/// Measures burst and sustained submission while the worker runs.
pub(crate) fn submit_ns(client: &mut impl Client) -> SubmitNs {
    pump(client, WARM_UP);
    let burst = burst_ns(client);
    let begin = Instant::now();
    pump_one_by_one(client, SUBMITS);
    let sustained = begin.elapsed().as_nanos() as f64 / SUBMITS as f64;
    assert_all_right(client);
    SubmitNs { burst, sustained }
}

fn burst_ns(client: &mut impl Client) -> f64 {
    let (mut submitted, mut collected, mut ns) = (0, 0, 0);
    while submitted < SUBMITS {
        while submitted - collected > IN_FLIGHT - BURST {
            collected += client.collect();
        }
        let begin = Instant::now();
        for _ in 0..BURST {
            while !client.submit() {
                collected += client.collect();
            }
        }
        ns += begin.elapsed().as_nanos();
        submitted += BURST;
    }
    while collected < submitted {
        collected += client.collect();
    }
    ns as f64 / submitted as f64
}

/// Alternates between one submission and one poll, like the compared library's own benchmark.
/// Unlike that benchmark, this resubmits a rejected pass until it is accepted.
fn pump_one_by_one(client: &mut impl Client, passes: u64) {
    let mut collected = 0;
    for submitted in 0..passes {
        while submitted - collected >= IN_FLIGHT || !client.submit() {
            collected += client.collect();
        }
        collected += client.collect();
    }
    while collected < passes {
        collected += client.collect();
    }
}

/// Returns the median round trip of a pass after the worker was idle for 5 ms.
pub(crate) fn rtt_idle_ns(client: &mut impl Client) -> f64 {
    pump(client, WARM_UP);
    let mut ns = Vec::with_capacity(ROUND_TRIPS);
    for _ in 0..ROUND_TRIPS {
        std::thread::sleep(IDLE);
        let begin = Instant::now();
        pump(client, 1);
        ns.push(begin.elapsed().as_nanos() as f64);
    }
    assert_all_right(client);
    median(ns)
}

fn assert_all_right(client: &impl Client) {
    assert_eq!(client.wrong(), 0, "results were wrong");
}
