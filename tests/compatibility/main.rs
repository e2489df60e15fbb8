//! Checks that this build opens the stores of every release, and has every interface that was released.
//!
//! `tests/released/README.md` describes the fixtures and how to add a release. The tests depend on names
//! only, never on help texts or messages.
#![cfg(all(feature = "cli", target_os = "linux"))]
#![allow(clippy::unwrap_used, reason = "a test that cannot go on panics")]

mod cli;
mod commands;
mod control;
mod features;
mod http;
mod json;
mod metrics;
mod openapi;
mod running;
mod settings;
mod stores;
