//! The bounds of a job's output.

use std::time::Duration;

pub use crate::store::output::limits::{OUTPUT_BYTES_MAX, PAGE_BYTES, PAGE_CHUNKS_MAX};

/// The size of one item as JSON. A chunk with such an item still fits into an announcement.
pub const ITEM_BYTES_MAX: usize = 256 << 10;
/// What an item counts beside its JSON and its step's name. This also bounds the number of items.
pub const ITEM_OVERHEAD: usize = 64;
/// A chunk ends with the entry that fills it. A handler that is this far ahead waits for the store.
pub const CHUNK_BYTES: u64 = 256 << 10;
/// A write ends with the chunk that fills it, so that it does not hold up the starts and ends of jobs.
pub const WRITE_BYTES: usize = 1 << 20;
/// The time between the starts of a node's writes, unless a handler waits for one. It trades the
/// readers' latency for commits, and is shorter than one frame of a display.
pub const WRITE_EVERY: Duration = Duration::from_millis(15);
/// The backoff after a request that the store has failed.
pub const RETRY_AFTER: Duration = Duration::from_millis(100);
/// The jobs of one poll. It bounds the response, whose rows can hold results.
pub const POLLED_JOBS_MAX: usize = 128;
/// The shortest and the longest pause between two polls of active jobs. Idle jobs are checked at the longest.
pub const POLL_PAUSES: (Duration, Duration) =
    (Duration::from_millis(20), Duration::from_millis(500));
/// How long a job stays active after a change. It spans a few writes of its progress.
pub const ACTIVE_FOR: Duration = Duration::from_secs(3);
/// The idle jobs of one check. Their revisions take the store a few milliseconds to read.
pub const CHECKED_JOBS_MAX: usize = 1_024;
/// The progress reports of one attempt that are announced between two writes of its progress. A tight
/// loop would otherwise fill the queue that all announcements share.
pub const ANNOUNCED_REPORTS_MAX: usize = 1_000;
/// How long a reader prefers an announced report to the stored one, which lags by about a second.
pub const REPORT_FRESH_FOR: Duration = Duration::from_secs(3);
