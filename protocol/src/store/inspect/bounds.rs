//! The shared bounds of the views for operators, each with the reason for its value.

use crate::store::flows::mailbox::CHILDREN_MAX;
use crate::store::flows::steps::STEPS_MAX;

/// The maximum number of jobs in one page of a listing. With the longest errors, such a page is 4
/// MiB.
pub const LIST_MAX: usize = 1_000;

/// The maximum number of index entries that one scan request reads, which takes about 10 ms.
pub const SCAN_ROWS_MAX: u64 = 2_000;

/// The maximum bytes of errors and arguments that one scan request searches. This takes about as
/// long as reading [`SCAN_ROWS_MAX`] entries.
pub const SCAN_BYTES_MAX: u64 = 1 << 20;

/// The maximum number of mailbox entries in a trace. It covers all children, and the signals and
/// compensations of one run.
pub const TRACED_MAIL_MAX: usize = CHILDREN_MAX + 4 * STEPS_MAX;

/// The maximum number of prerequisites that a listing shows per job. They can add 5 MB to a full page.
pub const LISTED_PREREQUISITES_MAX: usize = 100;
