//! The bounds of a job's output.

use std::time::Duration;

pub use crate::store::jobs::output::{OUTPUT_BYTES_MAX, PAGE_BYTES, PAGE_CHUNKS_MAX};

/// The maximum size of one item as JSON. A chunk with such an item still fits into an announcement.
pub const ITEM_BYTES_MAX: usize = 256 << 10;
/// The overhead counted for each item, besides its JSON and its step's name. This also bounds the
/// number of items.
pub const ITEM_OVERHEAD: usize = 64;
/// The size at which a chunk takes no more entries. A handler with this many unstored bytes waits
/// for the store.
pub const CHUNK_BYTES: u64 = 256 << 10;
/// The size at which a write takes no more chunks, so that it does not delay the starts and
/// completions of jobs.
pub const WRITE_BYTES: usize = 1 << 20;
/// The interval between a node's writes, unless a handler waits for one. It trades some latency for
/// fewer commits, and is shorter than one frame of a display.
pub const WRITE_EVERY: Duration = Duration::from_millis(15);
/// The backoff after a failed store request.
pub const RETRY_AFTER: Duration = Duration::from_millis(100);
/// The maximum number of jobs in one poll. It bounds the response, whose rows can hold results.
pub const POLLED_JOBS_MAX: usize = 128;
/// The minimum and maximum interval between polls of active jobs. Idle jobs are checked at the
/// maximum interval.
pub const POLL_INTERVALS: (Duration, Duration) =
    (Duration::from_millis(20), Duration::from_millis(500));
/// How long a job stays active after a change. It spans a few writes of its progress.
pub const ACTIVE_FOR: Duration = Duration::from_secs(3);
/// The maximum number of idle jobs in one check. The store reads their revisions in a few
/// milliseconds.
pub const CHECKED_JOBS_MAX: usize = 1_024;
/// The maximum number of progress reports that one attempt announces between two writes of its
/// progress. A tight loop would otherwise fill the queue that all announcements share.
pub const ANNOUNCED_REPORTS_MAX: usize = 1_000;
/// How long a reader prefers an announced report to the stored one, which lags by about a second.
pub const REPORT_FRESH_FOR: Duration = Duration::from_secs(3);
