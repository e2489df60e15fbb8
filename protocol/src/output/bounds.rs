//! The bounds of a job's output.

use std::time::Duration;

pub use crate::store::jobs::output::{OUTPUT_BYTES_MAX, PAGE_BYTES, PAGE_CHUNKS_MAX};

/// The backoff after a failed store request.
pub const RETRY_AFTER: Duration = Duration::from_millis(100);
/// The maximum number of progress reports that one attempt announces between two writes of its
/// progress. A tight loop would otherwise fill the queue that all announcements share.
pub const ANNOUNCED_REPORTS_MAX: usize = 1_000;
