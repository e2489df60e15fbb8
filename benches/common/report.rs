//! Prints a benchmark's results as a table and, with `--json`, as a final line of JSON.

use serde::Serialize;

/// With `--json` among the arguments, prints the report as the last line of stdout.
pub fn print_json<T: Serialize>(report: &T) {
    if std::env::args().any(|arg| arg == "--json") {
        println!("{}", serde_json::to_string(report).expect("numbers are JSON"));
    }
}
