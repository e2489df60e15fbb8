//! Checks that this build opens the stores of every release.
//!
//! `tests/released/stores/README.md` describes the fixtures and how to add a store.
#![cfg(all(feature = "cli", target_os = "linux"))]
#![allow(clippy::unwrap_used, reason = "a test that cannot go on panics")]

mod in_flight;
mod one_stop;
mod stores;
