//! Holds what ARCHITECTURE.md says of the code, and what its readers may rely on: the actor table is
//! the wiring, imports have no circles, retired words do not come back, long files have a reason.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on panics")]

mod actors;
mod circles;
mod docs;
mod flows;
mod imports;
mod lengths;
mod public_api;
mod recipients;
mod runtime;
mod settings;
mod sources;
mod words;

use std::io::Write;

/// Prints a part of the report as a whole, which a passed test shows too: the harness keeps back what
/// macros print, and nothing else.
fn report(text: &str) {
    std::io::stdout().lock().write_all(text.as_bytes()).unwrap();
}
