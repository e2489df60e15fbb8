//! Tests that need another program: a PostgreSQL server, Chromium, `promtool`, `kubectl` or `ip`.
//!
//! The test of traces is here too, and so are those of the HTTP API, because their dependencies
//! would slow the default build.
#![cfg(target_os = "linux")]
#![allow(clippy::unwrap_used, reason = "a test that cannot go on panics")]

mod api;
mod browser;
mod kubernetes;
mod namespaces;
mod postgres;
mod promtool;
mod systemd;
mod traces;
