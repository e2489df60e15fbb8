//! Tests the order in which passes start and their completions are delivered, from `submit` to
//! `poll`.

use std::collections::HashMap;
use std::sync::atomic::AtomicU32;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use meshwork::passes::{ClientOptions, Pass, PassClient, PassHost, PassRegistry};
use meshwork_actors::passes::worker::thread::WorkerOptions;
use meshwork_actors::passes::worker::thread::WorkerThread;

const PASSES: u64 = 100_000;

#[derive(Clone, Copy, Debug)]
struct CompletedPass {
    /// The pass's position in submission order.
    submitted: u64,
    worker: u8,
    /// The pass's position in its worker's execution order.
    run: u32,
}

fn is_low(submitted: u64) -> bool {
    submitted.is_multiple_of(3)
}

/// Starts a worker with its own memory mapping. It replies with `number` and the count of passes
/// that it has run.
fn worker(directory: &std::path::Path, number: u8) -> WorkerThread {
    let (registry, runs) = (PassRegistry::new(), AtomicU32::new(0));
    let registered = registry.register("count", move |_| {
        Ok::<_, String>([&[number][..], &runs.fetch_add(1, Relaxed).to_le_bytes()].concat())
    });
    registered.unwrap();
    let host = PassHost::open(directory, None).unwrap();
    WorkerThread::spawn(&host, registry, &WorkerOptions::default()).unwrap()
}

/// Runs [`PASSES`] passes, and returns their completions in delivery order. The number of passes in
/// flight varies between one and the client's capacity.
fn ends(workers: u8) -> Vec<CompletedPass> {
    let directory = tempfile::tempdir().unwrap();
    let host = PassHost::open(directory.path(), None).unwrap();
    let _workers: Vec<_> = (0..workers).map(|number| worker(directory.path(), number)).collect();
    let client = PassClient::join(&host, ClientOptions::default()).unwrap();
    let (mut ends, mut submitted, begin) = (Vec::new(), 0, Instant::now());
    while (ends.len() as u64) < PASSES {
        assert!(begin.elapsed() < Duration::from_secs(120), "{} have ended", ends.len());
        let depth = [1, 512, 2, 65, 512, 3, 200][ends.len() / 97 % 7];
        while submitted < PASSES.min(ends.len() as u64 + depth) {
            let pass = Pass::named("count", vec![]).tag(submitted);
            client.submit(&if is_low(submitted) { pass.low_priority() } else { pass }).unwrap();
            submitted += 1;
        }
        let told = client.poll(|end| {
            let result = end.outcome.into_result().unwrap();
            let run = u32::from_le_bytes(result[1..].try_into().unwrap());
            ends.push(CompletedPass { submitted: end.tag, worker: result[0], run });
        });
        if told == 0 {
            std::thread::yield_now();
        }
    }
    ends
}

fn assert_each_worker_keeps_the_order_of_each_priority(ends: &[CompletedPass]) {
    let mut last = HashMap::new();
    for end in ends {
        if let Some(before) = last.insert((end.worker, is_low(end.submitted)), end) {
            assert!(before.submitted < end.submitted, "{before:?} was told before {end:?}");
            assert!(before.run < end.run, "{before:?} began after {end:?}");
        }
    }
}

#[test]
fn with_one_worker_each_priority_is_first_in_first_out() {
    assert_each_worker_keeps_the_order_of_each_priority(&ends(1));
}

#[test]
fn each_worker_keeps_order_and_every_pass_completes_once() {
    let mut ends = ends(4);
    assert_each_worker_keeps_the_order_of_each_priority(&ends);
    assert!(ends.iter().any(|end| end.worker != ends[0].worker));
    ends.sort_by_key(|end| end.submitted);
    assert!(ends.iter().map(|end| end.submitted).eq(0..PASSES));
}
