//! Job statistics of the last hour, day and week, which are kept after the nodes and jobs are gone.
//!
//! Each [`Period`] is a ring buffer of [`Rollup`]s, each of which sums up one time interval. They
//! are stored as [versioned states](crate::store::jobs::serial_chunks). A node adds its figures to
//! the current rollup of each period by compare-and-swap. A new rollup replaces the oldest, so the
//! history has a fixed number of rows and needs no pruning.

mod handlers;
mod period;
mod rollup;
mod selection;
mod slowdown;
#[cfg(test)]
mod tests;
mod view;

pub use self::period::{Period, WRITE_EVERY_MS};
pub use self::rollup::{Figures, HandlerTable, Mark, MarkKind, Rollup};
pub use self::selection::HistoryFilter;
pub use self::view::History;
