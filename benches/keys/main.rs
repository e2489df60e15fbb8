//! Measures the benefits and costs of affinity keys and limit keys.
//!
//! Run with `cargo bench --bench keys [-- PART.. --quick --json]`. Without a name, every part runs.
//! `--quick` shrinks each part to a smoke test. Progress goes to stderr and the tables to stdout.
//! With `--json`, the last line of stdout is a JSON object with one field per part.

mod affinity;
mod limits;

use std::process::ExitCode;

use meshwork_bench_support::report;
use serde_json::{Map, Value};

/// One part of the benchmark, which prints its table and returns its figures. Its argument is
/// whether `--quick` was given.
type Part = fn(bool) -> Value;

const PARTS: &[(&str, Part)] =
    &[("affinity", affinity::run), ("limits", limits::run), ("limit-memory", limits::run_memory)];

fn main() -> ExitCode {
    let (flags, names): (Vec<_>, Vec<_>) =
        std::env::args().skip(1).partition(|argument| argument.starts_with('-'));
    let known: Vec<&str> = PARTS.iter().map(|(name, _)| *name).collect();
    if let Some(name) = names.iter().find(|name| !known.contains(&name.as_str())) {
        eprintln!("there is no part `{name}`; choose from: {}", known.join(", "));
        return ExitCode::FAILURE;
    }
    let is_quick = flags.iter().any(|flag| flag == "--quick");
    let parts =
        PARTS.iter().filter(|(name, _)| names.is_empty() || names.iter().any(|n| n == name));
    let figures: Map<_, _> = parts.map(|(name, run)| ((*name).to_owned(), run(is_quick))).collect();
    report::print_json(&figures);
    ExitCode::SUCCESS
}
