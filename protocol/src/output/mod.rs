//! The output of jobs: an append-only log of items, and of resets that replace earlier items.

pub mod bounds;
pub mod budget;
pub mod entry;
pub mod polls;
#[cfg(test)]
mod tests;
mod usage;
pub mod writer;
