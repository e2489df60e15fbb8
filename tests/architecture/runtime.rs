//! Checks that arbiters, systems, spawning, timers and signals are all imported from `actix_rt`, so
//! that readers can tell which thread runs what.

use crate::sources::texts;

/// Paths that the libraries and the binary must not use, each with its replacement.
const REPLACEMENTS: [(&str, &str); 9] = [
    ("actix::spawn", "actix_rt::spawn"),
    ("actix::clock", "actix_rt::time"),
    ("actix::System", "actix_rt::System"),
    ("actix::Arbiter", "actix_rt::Arbiter"),
    ("tokio::spawn", "actix_rt::spawn"),
    ("tokio::task::spawn", "actix_rt::task or actix_rt::spawn"),
    ("tokio::time", "actix_rt::time"),
    ("tokio::signal", "actix_rt::signal"),
    ("tokio::runtime", "actix_rt::System"),
];

/// Tokio paths that are allowed, either because `actix_rt` has no equivalent, or because
/// `meshwork status` runs without an actix system.
const EXEMPT: [&str; 7] = [
    "tokio::signal::windows",
    "tokio::time::timeout_at",
    "tokio::time::MissedTickBehavior",
    "tokio::time::pause",
    "tokio::time::advance",
    "tokio::runtime::Builder",
    "tokio::runtime::Handle",
];

#[test]
fn runtime_items_are_imported_from_actix_rt() {
    let (mut wrong, mut named) = (String::new(), 0);
    for (path, text) in texts(&["rs"]) {
        if !(path.starts_with("src/") || path.starts_with("actors/src/")) {
            continue;
        }
        for (at, line) in text.lines().enumerate() {
            named += usize::from(line.contains("actix_rt::"));
            let is_code = !line.trim_start().starts_with("//");
            let is_missing = EXEMPT.iter().any(|missing| line.contains(missing));
            for (name, instead) in REPLACEMENTS {
                if is_code && !is_missing && line.contains(name) {
                    wrong.push_str(&format!("{path}:{}: {name}; write {instead}\n", at + 1));
                }
            }
        }
    }
    assert!(wrong.is_empty(), "\n{wrong}");
    assert!(named > 40, "only {named} lines name it: this test looks in the wrong place");
}
