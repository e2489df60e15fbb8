//! The shared bounds of the SQLite store, each with the reason for its value.

use std::time::Duration;

/// The initial backoff between attempts to take the write lock. It is short because SQLite's own
/// busy timeout can starve one of several processes for seconds.
pub const BUSY_BACKOFF: Duration = Duration::from_micros(200);

/// A process is overdue once it has waited this long for the write lock. Other processes then yield
/// to it. This is the time of about ten commits.
pub const OVERDUE: Duration = Duration::from_millis(10);

/// The backoff of a process that has waited longer than `OVERDUE` for the write lock.
pub const OVERDUE_BACKOFF: Duration = Duration::from_micros(50);

/// How long the backoff for the write lock keeps its initial value before it grows. A handful of
/// processes can each commit several times in this period.
pub const BUSY_FAIR: Duration = Duration::from_millis(50);

const _: () = assert!(
    OVERDUE.as_micros() < BUSY_FAIR.as_micros()
        && OVERDUE_BACKOFF.as_micros() < BUSY_BACKOFF.as_micros(),
    "the overdue go first before pauses grow, and pause less than others"
);

/// The number of pages in the write-ahead log that triggers a checkpoint. With 2 KiB pages this is
/// 16 MB, and costs two more fsyncs per several hundred commits.
pub const LOG_PAGES_MAX: i64 = 8_000;

/// The number of free pages that one transaction returns to the filesystem. Each may require moving
/// a used page, so this takes about as long as an ordinary full commit.
pub const SHRINK_PAGES: i64 = 512;

/// The largest database that is rewritten on opening to enable shrinking. The rewrite takes a few
/// seconds, well below the [`BUSY_WAIT`](crate::store::bounds::BUSY_WAIT) of a process that starts meanwhile.
pub const REWRITE_BYTES_MAX: u64 = 128 << 20;
