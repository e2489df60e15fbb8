//! The live page in a real browser, HTTP by hand, and metrics as Prometheus reads them.
//!
//! Needs `chromium` and `promtool`. Screenshots are kept in `target/tmp/screenshots`.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on panics")]

mod browser;
mod common;
mod crowd;
mod health;
mod http;
mod metrics;
mod page;
