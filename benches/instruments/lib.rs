//! Measuring tools for the benchmarks and for the comparisons in `benches/peers`.
//!
//! This crate does not depend on meshwork, because some of the compared libraries link a different
//! version of SQLite.

pub mod cpu;
pub mod median;
pub mod proxy;
