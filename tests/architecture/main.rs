//! Checks the documentation and the structure against the code: actor tables, links, settings, the public API and
//! import cycles.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on panics")]

mod actors;
mod admin;
mod circles;
mod docs;
mod exports;
mod flows;
mod growth;
mod imports;
mod pass_layout;
mod public_api;
mod recipients;
mod runtime;
mod settings;
mod signatures;
mod sources;

use std::io::Write;

/// Prints a part of the report as a whole, which a passed test shows too: the harness keeps back what
/// macros print, and nothing else.
fn report(text: &str) {
    std::io::stdout().lock().write_all(text.as_bytes()).unwrap();
}
