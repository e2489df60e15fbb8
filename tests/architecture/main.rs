//! Checks the documentation and the structure against the code: actor tables, links, settings, the public API and
//! import cycles.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on panics")]

mod actors;
mod admin;
mod citations;
mod cycles;
mod derives;
mod docs;
mod encodings;
mod exports;
mod features;
mod growth;
mod imports;
mod public_api;
mod recipients;
mod runtime;
mod settings;
mod signatures;
mod sources;
mod store_layout;

use std::io::Write;

/// Writes `text` directly to stdout, so that it is shown even if the test passes. The test harness
/// only captures the output of the print macros.
fn report(text: &str) {
    std::io::stdout().lock().write_all(text.as_bytes()).unwrap();
}
