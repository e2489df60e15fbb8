//! Compares lookups and membership changes on the two hash rings, in interleaved rounds of one run.

use std::time::Instant;

/// The number of ring points per node, which is the default in both libraries.
pub(crate) const VIRTUAL_NODES: u32 = 150;

/// The number of rounds per library. It is odd, so that the median is an actual measurement.
const ROUNDS: usize = 31;
/// The number of keys per lookup round. Both libraries look up the same keys in the same order.
const KEYS: usize = 8_192;
/// The number of times that a round looks up each key.
const PASSES: u32 = 8;
/// The number of times that a node joins and leaves in one timed round of membership changes.
const CHANGES: u32 = 8;

/// The hash ring operations that are timed. Each call runs a whole batch, so the cost of dynamic
/// dispatch is negligible.
pub(crate) trait Ring {
    /// Looks up the owner of every key.
    fn look_up(&self, keys: &[String]);

    /// Adds a node and removes it again. Each change becomes visible to readers before the next one
    /// starts.
    fn join_and_leave(&mut self, newcomer: &str);
}

/// Returns `nodes` node names, which both libraries use.
pub(crate) fn names(nodes: usize) -> Vec<String> {
    (0..nodes).map(|index| format!("node-{index:04}")).collect()
}

/// Returns the median time of one lookup on each ring, in nanoseconds.
pub(crate) fn lookup_ns(rings: &mut [Box<dyn Ring>]) -> Vec<f64> {
    let keys: Vec<String> = (0..KEYS).map(|i| format!("tenant-{}/object-{i}", i % 97)).collect();
    interleaved(rings, |ring| {
        for _ in 0..PASSES {
            ring.look_up(&keys);
        }
    })
    .into_iter()
    .map(|batch_ns| batch_ns / (KEYS as f64 * f64::from(PASSES)))
    .collect()
}

/// Returns the median time of one join and leave on each ring, in nanoseconds.
pub(crate) fn change_ns(rings: &mut [Box<dyn Ring>]) -> Vec<f64> {
    interleaved(rings, |ring| {
        for _ in 0..CHANGES {
            ring.join_and_leave("newcomer");
        }
    })
    .into_iter()
    .map(|batch_ns| batch_ns / f64::from(CHANGES))
    .collect()
}

/// Returns the median time of `batch` on each ring, in nanoseconds.
///
/// Every round runs all rings, in alternating order, so that a temporary slowdown favours none. An
/// untimed batch warms the CPU caches before each timed one.
fn interleaved(rings: &mut [Box<dyn Ring>], batch: impl Fn(&mut dyn Ring)) -> Vec<f64> {
    let mut times = vec![Vec::with_capacity(ROUNDS); rings.len()];
    for round in 0..ROUNDS {
        let order: Vec<usize> = if round % 2 == 0 {
            (0..rings.len()).collect()
        } else {
            (0..rings.len()).rev().collect()
        };
        for side in order {
            batch(rings[side].as_mut());
            let started = Instant::now();
            batch(rings[side].as_mut());
            times[side].push(started.elapsed());
        }
    }
    times
        .into_iter()
        .map(|mut times| {
            times.sort_unstable();
            times[ROUNDS / 2].as_nanos() as f64
        })
        .collect()
}
