//! The figures of the last hour, day and week, which outlast nodes and jobs.
//!
//! Each [`Period`] is a ring of [`Rollup`]s, stored as [versioned states](crate::store::jobs::serial_chunks). A node
//! adds its figures to the current rollup of each ring by compare-and-swap. A new rollup replaces the
//! oldest, so the history has a fixed number of rows and needs no pruning.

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
