//! Chooses a sample of jobs, from which the census estimates counts that are too large to read in
//! full.
//!
//! The jobs' sequence numbers are divided into cells, and one sampled job represents each cell. The
//! estimate is unbiased for any division, but small cells are more precise. Cells are therefore
//! smallest where the jobs of interest are known to be: a backlog of 30,000 among 10,000,000 jobs
//! gets hundreds of samples instead of a dozen.
//!
//! A cell's size is a power of two, its start is a multiple of its size, and the same job is always
//! sampled from it. Consecutive counts therefore read mostly the same rows, which stay cached, and
//! their estimates do not jitter.

use std::collections::{BTreeMap, BinaryHeap};
use std::ops::RangeInclusive;

use crate::sort::CollectOrdered;

/// The period over which the rate of new jobs is averaged, like the rates that nodes report.
pub const RATE_WINDOW_MS: u64 = 60_000;

/// The maximum number of separate spans of sequence numbers that are sampled densely. Above this
/// number, each span would get too few samples, so all spans are merged into one.
const SPANS_MAX: usize = 16;

/// Sequence numbers to read, each with the number of jobs that it stands for.
pub type Cells = BTreeMap<u64, u64>;

/// Cuts `all` into at most `max` cells, which are smallest within and near `spans`.
pub fn cells(all: &RangeInclusive<u64>, spans: &[RangeInclusive<u64>], max: usize) -> Cells {
    let (first, last) = (*all.start(), *all.end());
    let mut spans: Vec<_> = spans.iter().map(|span| (*span.start(), *span.end())).collect();
    if spans.len() > SPANS_MAX {
        spans = Vec::from_iter(spans.into_iter().reduce(|a, b| (a.0.min(b.0), a.1.max(b.1))));
    }
    let clip = |start: u64, bits: u32| (start.max(first), (start + ((1 << bits) - 1)).min(last));
    // Computes a cell's size relative to its distance from the nearest span. The cell with the
    // highest ratio is split in half next.
    let coarseness = |start: u64, bits: u32| {
        let (from, to) = clip(start, bits);
        let reach = |&(a, z): &(u64, u64)| a.saturating_sub(to) + from.saturating_sub(z) + (z - a);
        let scale = spans.iter().map(reach).fold((last - first) / 4, u64::min);
        (u128::from(to - from) << 32) / (u128::from(scale) + 1)
    };
    let bits = (u64::BITS - last.leading_zeros()).min(63);
    let mut heap = BinaryHeap::from([(coarseness(0, bits), 0, bits)]);
    while heap.len() < max
        && let Some(&(1.., start, bits)) = heap.peek()
    {
        heap.pop();
        for start in [start, start + (1 << (bits - 1))] {
            let (from, to) = clip(start, bits - 1);
            heap.extend((from <= to).then(|| (coarseness(start, bits - 1), start, bits - 1)));
        }
    }
    let cell = |(_, start, bits)| {
        let (from, to) = clip(start, bits);
        (from + scatter(start ^ u64::from(bits) << 57) % (to - from + 1), to - from + 1)
    };
    heap.into_iter().map(cell).collect_ordered()
}

/// Hashes a cell, so that the sample does not correlate with a periodic pattern in the jobs.
fn scatter(cell: u64) -> u64 {
    xxhash_rust::xxh3::xxh3_64(&cell.to_le_bytes())
}

/// Returns sequence numbers at growing distances from the newest job, ending with the oldest job.
/// Their acceptance times show where the last minute's jobs begin.
pub fn landmarks(all: &RangeInclusive<u64>) -> Vec<u64> {
    let distances = std::iter::successors(Some(0_u64), |it| it.checked_add(1 + it / 4));
    let seqs = distances.map_while(|distance| all.end().checked_sub(distance));
    seqs.take_while(|seq| seq > all.start()).chain([*all.start()]).collect()
}

/// Returns a range that contains all recent jobs. `oldest_recent` is the oldest of the
/// [`landmarks`] that still counts as recent.
pub fn recent(all: &RangeInclusive<u64>, oldest_recent: u64) -> RangeInclusive<u64> {
    let before = landmarks(all).into_iter().find(|seq| *seq < oldest_recent);
    before.unwrap_or(oldest_recent)..=*all.end()
}
