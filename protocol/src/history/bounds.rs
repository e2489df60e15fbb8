//! The bounds of a rollup, each with the reason for its value.

/// The number of name pairs that get their own row in a table. Their stored counts take about 30
/// KB.
pub const PAIRS_MAX: usize = 1_000;

/// The number of name pairs that get their own histograms in a stored rollup. Each takes up to 1
/// KB.
pub const TIMED_PAIRS_MAX: usize = 100;
