//! The bounds of a rollup, each with the reason for its value.

/// The maximum number of marks of each kind in a rollup. The limit is per kind so that a deployment
/// cannot displace operators' actions.
pub const MARKS_MAX: usize = 16;

/// The maximum number of writers whose last write a rollup remembers, to detect duplicates. A write
/// is repeated only if its reply was lost.
pub const WRITERS_MAX: usize = 128;

/// The number of name pairs that get their own row in a table. Their stored counts take about 30
/// KB.
pub const PAIRS_MAX: usize = 1_000;

/// The number of name pairs that get their own histograms in a stored rollup. Each takes up to 1
/// KB.
pub const TIMED_PAIRS_MAX: usize = 100;

/// The maximum number of interrupted jobs waiting to be added to the history. This covers every
/// slot of many large nodes, and takes 1 MiB.
pub const INTERRUPTED_MAX: usize = 65_536;

/// The number of interrupted jobs read per store request. Kept small because job traffic waits
/// behind that request.
pub const INTERRUPTED_PER_READ: usize = 100;
