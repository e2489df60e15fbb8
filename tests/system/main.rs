//! Tests that need another program: a PostgreSQL server, Chromium, `promtool`, `kubectl` or `ip`.
//!
//! The tests of distributed tracing and of the HTTP API are here too, because their dependencies
//! would slow the default build.
#![cfg(target_os = "linux")]
#![allow(clippy::unwrap_used, reason = "a test that cannot go on panics")]

mod api;
mod application;
mod browser;
mod kubernetes;
mod namespaces;
mod open_streams;
mod postgres;
mod promtool;
mod recipes;
mod systemd;
mod tenants;
mod traces;
