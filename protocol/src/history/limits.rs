//! The bounds of a rollup, each with the reason for its value.

/// The most marks in a rollup of each kind, so that a deployment does not displace operators' actions.
pub const MARKS_MAX: usize = 16;

/// The most writers whose last write a rollup remembers. Only a write without a reply is repeated.
pub const WRITERS_MAX: usize = 128;

/// The pairs of names that a table tells apart. Their stored counts take about 30 KB.
pub const PAIRS_MAX: usize = 1_000;

/// The pairs whose histograms a stored rollup tells apart. Each takes up to a kilobyte.
pub const TIMED_PAIRS_MAX: usize = 100;

/// The most interrupted jobs that wait to be charted. That is every slot of many large nodes, in 1 MiB.
pub const INTERRUPTED_MAX: usize = 65_536;

/// The interrupted jobs that one request reads, which job traffic has to wait for.
pub const INTERRUPTED_STEP: usize = 100;
